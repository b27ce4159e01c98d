"""A cluster of Kubernetes 1.36 with three masters and a pool of two, on which the preflight finds nothing."""

import io
import json
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace
from urllib.parse import urlsplit

import yaml

from activities.change.preflight.run import run_preflight
from activities.support import clock
from tests.activities.scripted import pod_item, pool_item
from tests.world.examples import NEW_IMAGE
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.clients.kubernetes.api import NODE_POOLS, NODES, PODS, ClusterApi
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import Versions
from wdrip.models.package import PackageManifest
from wdrip.store.keys.package_hashes import sign_package

COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
FLAGS = ["feature-gates", "runtime-config", "v", "encryption-provider-config"]


def package(version):
    name, versions = f"kubernetes-v{version}", PACKAGE.versions.model_copy(update={"kubernetes": version})
    return PACKAGE.model_copy(update={"name": name, "key": f"{name}.tar.gz", "versions": versions})


def changed(config, **sections):
    """E.g. `changed(config, iaas={"image": …})`, with the keys of the file."""
    document = config.model_dump(by_alias=True, mode="json")
    return config.model_validate(document | {key: document[key] | new for key, new in sections.items()})


def metrics(*lines, age=timedelta(days=2)):
    return "\n".join([*lines, f"process_start_time_seconds {(clock.now() - age).timestamp():e}"])


class JsonServer:
    """Stands in for the Kubernetes client's HTTP layer. A list that nobody has filled is empty."""

    configuration = SimpleNamespace(host="https://api")

    def __init__(self):
        self.lists = {}
        self.objects = {"/readyz/etcd": "ok", "/version": {"minor": "36"}, "/apis": {"groups": []}}
        self.refused = set()
        self.requests = []

    def add(self, path, *items):
        self.lists.setdefault(path, []).extend(items)

    def call_api(self, method, url, header_params, **_):
        path = urlsplit(url).path
        self.requests.append((method, url))
        status, body = 200, self.objects.get(path)
        if path in self.refused:
            status, body = 403, {"message": "refused"}
        elif method == "POST":
            body = {"status": {"allowed": True}}
        elif "limit=" in url:
            body = {"rows": []} if "Table" in header_params["Accept"] else {"items": self.lists.get(path, [])}
        elif body is None:
            status, body = 404, {"message": "not found"}
        text = body if isinstance(body, str) else json.dumps(body)
        headers = {"Content-Type": "application/json"}
        return SimpleNamespace(
            status=status,
            reason="",
            data=text,
            headers=headers,
            getheaders=headers.copy,
            response=io.BytesIO(text.encode()),
        )


class PreflightCluster:
    def __init__(self, recovery):
        self._run, self.cloud, self.server = recovery.run, recovery.cloud, JsonServer()
        config = changed(
            recovery.record.config, iaas={"image": NEW_IMAGE, "zones": []}, kubernetes={"version": "1.36.8"}
        )
        config = changed(config, network={"mode": "iptables"})
        actual = Versions(kubernetes="v1.36.8", etcd="v3.6.17", runtime="containerd 2.4.3")
        self.record = recovery.record.model_copy(
            update={"config": config, "actual": actual, "software": package("1.36.8")}
        )
        for entry in map(package, ("1.36.8", "1.37.3")):
            arguments = dict.fromkeys(COMPONENTS, FLAGS)
            manifest = PackageManifest(**entry.model_dump(), arguments=arguments)
            self.cloud.oss.objects[entry.key] = b"software"
            sign_package(self.cloud.provider(""), self.cloud.oss, entry)
            self.cloud.oss.objects[entry.manifest_key] = manifest.model_dump_json().encode()
        machines = self.cloud.machines
        masters = [machines.add(f"i-m{number}", recovery.tags(), names.ROLE_MASTER) for number in range(3)]
        workers = [
            machines.add(f"i-w{number}", recovery.tags(), names.ROLE_WORKER, "p") for number in range(2)
        ]
        self.masters, self.workers = (
            [names.node_name(machine.private_ip, machine.instance_id) for machine in group]
            for group in (masters, workers)
        )
        self.nodes = {name: self.add_node(name) for name in (*self.masters, *self.workers)}
        self.pool = pool_item("p", 2)
        self.server.add(NODE_POOLS, self.pool)
        self.commands = {
            (node, name): self.add_static_pod(node, name) for node in self.masters for name in COMPONENTS
        }
        self.set_config_map("kubeadm-config", "ClusterConfiguration", kind="ClusterConfiguration")
        self.set_config_map("kubelet-config", "kubelet", kind="KubeletConfiguration")
        self.set_members(*(machine.private_ip for machine in masters))
        machines.outputs["read-api-metrics"] = metrics()
        self.cloud.cluster = self._open

    @contextmanager
    def _open(self, server, bundle):
        yield ClusterApi(self.server)

    def add_node(self, name, version="v1.36.8"):
        status = {
            "conditions": [{"type": "Ready", "status": "True"}],
            "allocatable": {"cpu": "4", "memory": "7Gi", "pods": "110"},
            "nodeInfo": {"kubeletVersion": version},
        }
        node = {
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "spec": {},
            "status": status,
        }
        self.server.add(NODES, node)
        return node

    def add_pod(self, name, node, labels=None, **spec):
        pod = pod_item(name, node, **(labels or {}))
        pod["spec"] |= spec
        self.server.add(PODS, pod)
        return pod

    def add_local_volume(self, name, node):
        self.add_volume(name, {"local": {"path": "/data"}}, "kubernetes.io/hostname", node)

    def add_volume(self, name, source, label="", value=""):
        """Add a volume of the claim `data-NAME`, with a node affinity if there is a label."""
        spec = {"claimRef": {"namespace": "default", "name": f"data-{name}"}, **source}
        if label:
            term = {"matchExpressions": [{"key": label, "operator": "In", "values": [value]}]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        self.server.add("/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})

    def add_static_pod(self, node, name):
        """Return its command."""
        command = [name]
        pod = self.add_pod(f"{name}-{node}", node, containers=[{"command": command}])
        pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "1"}
        return command

    def set_config_map(self, name, key, **document):
        self.server.objects[f"{CONFIG_MAPS}/{name}"] = {
            "data": {key: yaml.safe_dump({"apiVersion": "v1", **document})}
        }

    def set_members(self, *addresses, learner=""):
        members, endpoints = [], []
        for number, address in enumerate(addresses, 1):
            url = f"https://{address}:2379"
            name = next((node for node in self.masters if node.startswith(f"{address}.")), "gone")
            peers = [f"https://{address}:2380"]
            members.append(
                {
                    "ID": number,
                    "name": name,
                    "peerURLs": peers,
                    "clientURLs": [url],
                    "isLearner": address == learner,
                }
            )
            status = {"header": {"member_id": number}, "leader": 1, "raftTerm": 2}
            endpoints.append({"url": url, "health": True, "status": [{"Status": status}]})
        report = json.dumps({"members": {"members": members}, "endpoints": endpoints})
        self.cloud.machines.report = f"-----BEGIN ETCD MEMBERS-----\n{report}\n-----END ETCD MEMBERS-----"

    def check(self, template, *kinds):
        stages = [
            ChangeStage(
                kind=kind,
                title="",
                template=None if kind is StageKind.ROLL_POOLS and not template.software else template,
            )
            for kind in (StageKind.WRITE_CONFIG, *kinds)
        ]
        return self._run(run_preflight, self.cloud, self.record, stages)

    def upgrade(self, **sections):
        """Return the findings for an upgrade to 1.37.3."""
        config = changed(changed(self.record.config, kubernetes={"version": "1.37.3"}), **sections)
        template = Template(config=config, software=package("1.37.3"))
        return self.check(template, StageKind.ROLL_MASTERS, StageKind.ROLL_POOLS)

    def apply(self, **sections):
        """Return the findings for a change that replaces machines within the version."""
        template = Template(config=changed(self.record.config, **sections))
        return self.check(template, StageKind.ROLL_MASTERS, StageKind.ROLL_POOLS)


def assert_finds(findings, *expected):
    """Each expected finding is a check, a severity and parts of its text."""
    assert [(found.check, found.severity) for found in findings] == [item[:2] for item in expected], [
        *map(str, findings)
    ]
    for found, (_, _, *parts) in zip(findings, expected, strict=True):
        for part in parts:
            assert part in str(found)
