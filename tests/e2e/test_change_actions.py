"""The actions of a change against a real API server, controller manager, etcd and kubeadm, without Nodes."""

import base64
import json
import subprocess
import sys
import urllib.request
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
import yaml
from temporalio.testing import ActivityEnvironment

from activities.change.actions import addons
from activities.change.steps import ACTIONS
from activities.create.first_master import kubeadm_input
from activities.create.manifests import apply_changed, compare_inherited
from tests.activities.change.actions.changes import AUDIT_POLICY, NEW, NOW, OLD, UPGRADE, during, running
from tests.activities.recovery.recoveries import Recovery, secrets_of
from tests.activities.scripted import ScriptedCloud
from tests.objects.control_plane import run_control_plane
from tests.world.networks import config_with
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.manifests import Inventory
from wdrip.models.change_state.template import Template, Transition
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase, Versions
from wdrip.models.config.manifests import Manifest
from wdrip.nodes.kubeadm import init_config
from wdrip.package import NEWEST_VERSION
from wdrip.planning.change.inherited_objects import Comparison
from wdrip.store.keys.master_key import ensure_key

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(600)]

SYSTEM = ("--namespace", "kube-system")


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    folder, secrets = tmp_path_factory.mktemp("plane"), secrets_of("c1").for_encryption(True)
    (folder / "encryption.yaml").write_text(secrets.encryption_configuration())
    (folder / "ca.key").write_text(secrets.cluster_ca.key)
    build = ("build", "--kubernetes", NEWEST_VERSION, "--extract", "kubeadm", folder / "kubeadm")
    subprocess.run([sys.executable, "-m", "starters", *build], check=True)
    signing = "--cluster-signing-cert-file ca.crt --cluster-signing-key-file ca.key"
    with run_control_plane(folder, secrets, "--encryption-provider-config encryption.yaml", signing) as plane:
        yield plane


@pytest.fixture
def cluster(plane, tmp_path):
    cloud, config = ScriptedCloud(tmp_path), config_with()
    cloud.cluster = lambda *_: plane.open_api()
    ensure_key(cloud.provider(""), cloud.bucket(""))
    environment = ActivityEnvironment()
    limits = {"scheduled_time": datetime.now(UTC), "schedule_to_close_timeout": timedelta(minutes=5)}
    environment.info = replace(environment.info, **limits)
    record = ClusterRecord(
        **{"name": "c1", "uid": "1", "provider": "test", "region": "cn-hangzhou", "phase": Phase.RUNNING},
        **{"config": config, "asked": Versions.of_config(config), "created": NOW, "updated": NOW},
    )
    cluster, key = Recovery(cloud, environment.run, running(record)), names.secrets_key("c1")
    cluster.objects.update({OLD.key: b"", NEW.key: b"", key: cluster.sealed(plane.secrets, key)})
    return cluster


def act(cluster, kind, template=None):
    record = during(cluster.record, (kind, template))
    notes = cluster.run(ACTIONS[kind], cluster.cloud, record)
    cluster.record = record
    return notes


def kubeadm(plane, *arguments, config):
    (plane.folder / "kubeadm.yaml").write_text(config)
    command = [plane.folder / "kubeadm", *arguments, "--config", plane.folder / "kubeadm.yaml"]
    done = subprocess.run(command, cwd=plane.folder, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def etcd(plane, verb, **fields):
    body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
    with urllib.request.urlopen(f"{plane.etcd}/v3/kv/{verb}", json.dumps(body).encode()) as response:
        return json.load(response)


def refuse(plane, resource, expression, probe):
    """Add a policy, and wait until it refuses the kubectl command `probe`."""
    rule = {
        "apiGroups": ["*"],
        "apiVersions": ["*"],
        "operations": ["CREATE", "UPDATE"],
        "resources": [resource],
    }
    specs = {
        "Policy": {
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": expression}],
        },
        "PolicyBinding": {"policyName": resource, "validationActions": ["Deny"]},
    }
    for kind, spec in specs.items():
        head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": f"ValidatingAdmission{kind}"}
        plane.kubectl(
            "create", "-f", "-", stdin=json.dumps({**head, "metadata": {"name": resource}, "spec": spec})
        )
    assert any("denied" in plane.try_kubectl(*probe.split(), "--dry-run=server").stderr for _ in range(300))


def test_kubeadm_accepts_what_is_merged_into_its_own_config_maps(plane, cluster):
    machine = MachineRecord(instance_id="i-1", private_ip="192.168.0.77", zone_id="z", role="master")
    config = init_config(kubeadm_input(cluster.record.config, "v1.36.8", machine, ("192.168.0.75",)))
    kubeconfig = ("--kubeconfig", plane.folder / "kubeconfig")
    kubeadm(plane, "init", "phase", "upload-config", "all", *kubeconfig, config=config)
    kubernetes = {
        "apiServer": {"extraArgs": {"v": "2", "profiling": "false"}},
        "auditPolicy": AUDIT_POLICY,
        "kubelet": {"containerLogMaxSize": "1e9", "logging": {"verbosity": 3}},
    }
    transition = Transition(reads_encrypted=True, accepted_issuers=["https://id.test"])
    template = UPGRADE.model_copy(
        update={"config": config_with(kubernetes=kubernetes), "transition": transition}
    )

    assert act(cluster, StageKind.WRITE_CONFIG, template) == []

    masters = plane.get("configmap", "kubeadm-config", *SYSTEM)["data"]["ClusterConfiguration"]
    kubelets = plane.get("configmap", "kubelet-config", *SYSTEM)["data"]["kubelet"]
    kubeadm(plane, "config", "validate", config=config.split("---")[1] + masters + kubelets)
    images = kubeadm(plane, "config", "images", "list", config=masters)
    assert "/kube-apiserver:v1.37.3" in images
    assert "/coredns:v1.14.6" in images
    assert yaml.safe_load(kubelets)["clusterDomain"] == "cluster.domain"
    assert yaml.safe_load(kubelets)["logging"]["verbosity"] == 3
    plane.kubectl(
        "auth", "can-i", "get", "nodes", "--subresource=proxy", "--as", "kube-apiserver-kubelet-client"
    )


def test_finished_control_plane_reaches_kubelets_and_issues_their_certificates(plane, cluster):
    plane.kubectl("delete", "clusterrolebinding", "kubeadm:apiserver-kubelet-client", "--ignore-not-found")
    assert act(cluster, StageKind.FINISH_CONTROL_PLANE) == []
    plane.get("clusterrolebinding", "kubeadm:apiserver-kubelet-client")
    assert plane.get("certificatesigningrequests")["items"] == []


def test_secrets_are_encrypted_unchanged_and_a_refused_one_is_named(plane, cluster):
    keys = {name: f"/registry/secrets/default/{name}" for name in ("frozen", "immutable", "plain")}
    for name, key in keys.items():
        metadata = {"name": name, "namespace": "default", "uid": name, "creationTimestamp": NOW.isoformat()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"a": "Yg=="}}
        etcd(plane, "put", key=key, value=json.dumps(secret | {"immutable": name == "immutable"}))
    refuse(plane, "secrets", "object.metadata.name != 'frozen'", "label secret frozen a=b")

    with pytest.raises(PermanentError, match=r"^1 of the Secrets may still be unencrypted: .*default/frozen"):
        act(cluster, StageKind.REWRITE_SECRETS)

    stored = {
        name: base64.b64decode(etcd(plane, "range", key=key)["kvs"][0]["value"]) for name, key in keys.items()
    }
    assert [name for name in keys if stored[name].startswith(b"k8s:enc:secretbox:")] == ["immutable", "plain"]
    assert plane.get("secret", "plain")["data"] == {"a": "Yg=="}


def test_optional_add_ons_come_and_go_and_a_users_objects_stay(plane, cluster, monkeypatch):
    def switch(**enabled):
        return act(cluster, StageKind.UPDATE_ADDONS, Template(config=config_with(addons=enabled)))

    def list_objects():
        kinds = "serviceaccounts,secrets,services,deployments,daemonsets,clusterroles,clusterrolebindings"
        found = plane.kubectl("get", f"{kinds},rolebindings,apiservices", "-A", "-o", "name").split()
        return {name for name in found if "metrics" in name or "network-policy" in name}

    before = list_objects()
    plane.kubectl("create", "secret", "generic", "metrics-server", *SYSTEM)
    with pytest.raises(PermanentError, match="Secret metrics-server exists, and wdrip did not create it"):
        switch(metricsServer=True)
    assert list_objects() - before == {"secret/metrics-server"}
    plane.kubectl("delete", "secret", "metrics-server", *SYSTEM)

    # No pod can run here.
    monkeypatch.setattr(addons, "STALL_SECONDS", 5)
    with pytest.raises(PermanentError, match=r"^metrics-server was removed again: Deployment metrics-server"):
        switch(metricsServer=True)
    assert list_objects() == before

    monkeypatch.setattr(addons, "await_rollout", lambda *_: "")
    # This cluster has neither machines nor a package.
    monkeypatch.setattr(addons, "distribute_policy_image", lambda *_: [])
    assert switch(metricsServer=True, networkPolicy=True) == []
    assert len(list_objects() - before) == 14
    plane.kubectl("delete", "secret", "metrics-server", *SYSTEM)
    plane.kubectl("create", "secret", "generic", "metrics-server", *SYSTEM)
    assert switch() == ["Secret metrics-server was not deleted, because wdrip did not create it"]
    assert list_objects() - before == {"secret/metrics-server", "serviceaccount/metrics-server"}


def test_an_edit_of_a_manifest_of_an_earlier_release_arrives_and_keeps_the_edits_of_kubectl(cluster, plane):
    def web(image):
        labels, container = (
            {"app": "web"},
            {"name": "web", "image": image, "env": [{"name": "A", "value": "1"}]},
        )
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        spec = {"replicas": 1, "paused": True, "selector": {"matchLabels": labels}, "template": template}
        content = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
        return Manifest(file="web.yaml", content=content)

    with plane.open_api() as api:
        assert compare_inherited(api, web("old")) == Comparison(exists=False)
        api.apply(web("old").content, "wdrip-manifests")
        plane.kubectl("scale", "deployment", "web", "--replicas=3")
        plane.kubectl("set", "env", "deployment/web", "A=2")

        container = "spec.template.spec.containers[0]"
        kept = ("spec.replicas", f"{container}.env[0].value")
        assert compare_inherited(api, web("old")) == Comparison(True, (), kept)
        assert compare_inherited(api, web("new")) == Comparison(True, (f"{container}.image",), kept)
        assert cluster.run(apply_changed, api, {"web": web("new")}, Inventory(), "", ["web"]) == []

    spec = plane.get("deployment", "web")["spec"]
    (found,) = spec["template"]["spec"]["containers"]
    assert (spec["replicas"], found["image"], found["env"][0]["value"]) == (3, "new", "2")
