"""A `Reconciling` cluster with workloads, volumes, real drains and healing."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import count
from types import SimpleNamespace

from tests.activities.pools.reconciling import Reconciling
from tests.activities.scripted import merge, pod_item
from tests.activities.step_helpers import indexed
from tests.world.planners import heal_workers, plan_orphaned_node
from wdrip import names
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.observation.workload import HOSTNAME, ZONE
from wdrip.models.reconcile.decision import Settled, first_of

LOCAL = {"local": {"path": "/data"}}
EDIT = {"kubeletArguments": {"max-pods": "64"}}


@dataclass
class App:
    spec: dict
    starts_on: Callable[[str], bool]
    annotations: dict
    fewest: int
    """The fewest Ready pods that it has had."""


@dataclass
class Hosting(Reconciling):
    """Pods are recreated before a pass, and are Ready one pass later."""

    apps: dict[str, App] = field(default_factory=dict)
    old: list[str] = field(default_factory=list)
    """The names of the first Nodes, oldest first."""
    new_allocatable: dict = field(default_factory=dict)
    _numbers: count = field(default_factory=count)

    @property
    def api(self):
        return self.cloud.api

    def install(self, patch):
        """Run drains on the simulated clock."""

        def pause(_seconds):
            self.now += timedelta(seconds=20)

        patch.setattr("activities.machine.drain.pause", pause)
        patch.setattr("activities.machine.drain.datetime", SimpleNamespace(now=lambda _: self.now))

    def start(self, size, **spec):
        self.apply(size, **spec)
        self.run(2)
        self.old = sorted(self.nodes(), key=lambda name: name.rpartition(".")[2])
        self.steps.clear()
        return self.old

    def nodes(self):
        return {node["metadata"]["name"] for node in self.workers()}

    def labels(self, node):
        return self.api.node_items[node]["metadata"]["labels"]

    def cordoned(self):
        return {node["metadata"]["name"] for node in self.workers() if node["spec"].get("unschedulable")}

    def consent(self, node):
        self.api.change_node(
            node, {"metadata": {"annotations": {names.ANNOTATION_DELETE_LOCAL_VOLUMES: "true"}}}
        )

    def set_ready(self, node, status):
        self.api.node_items[node]["status"]["conditions"] = [{"type": "Ready", "status": status}]

    def label_by_hand(self, node, key, value):
        entry = {"manager": "kubectl-label", "fieldsV1": {"f:metadata": {"f:labels": {f"f:{key}": {}}}}}
        merge(self.api.node_items[node]["metadata"], {"labels": {key: value}, "managedFields": [entry]})

    def deploy(self, name, nodes, *, requests=None, starts_on=lambda _: True, annotations=None, **spec):
        spec["containers"] = [{"name": "c", "resources": {"requests": requests or {}}}]
        self.apps[name], self.api.replicas[name] = (
            App(spec, starts_on, annotations or {}, len(nodes)),
            len(nodes),
        )
        for node in nodes:
            self._start(self._create(name, node))

    def add_volume(self, claim, node, source=LOCAL, key=HOSTNAME):
        spec = {**source, "claimRef": {"namespace": "default", "name": claim}}
        if key:
            rule = {"key": key, "operator": "In", "values": [self.labels(node).setdefault(key, node)]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
        metadata = {"name": f"pv-{claim}", "creationTimestamp": self.now.isoformat()}
        self.api.volumes.append({"metadata": metadata, "spec": spec, "status": {"phase": "Bound"}})
        self.api.claims.append({"metadata": spec["claimRef"], "spec": {"volumeName": f"pv-{claim}"}})
        return [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]

    def add_database(self, node, source=LOCAL, key=HOSTNAME, name="db"):
        volumes = self.add_volume(f"data-{name}", node, source, key)
        value = self.labels(node).get(key)
        self.deploy(
            name, [node], volumes=volumes, starts_on=lambda other: self.labels(other).get(key) == value
        )

    def add_replicated_database(self):
        """One replica on each Node. A new one stays without its data."""
        self.deploy("db", self.old, starts_on=lambda node: node in self.old)
        for number, pod in enumerate(self.pods_of("db")):
            pod["spec"]["volumes"] = self.add_volume(f"data-{number}", pod["spec"]["nodeName"])

    def upgrade(self, **fields):
        stage = ChangeStage(
            kind=StageKind.ROLL_POOLS, title="t", template=Template(worker_software=self.record.software)
        )
        record = begin_change(
            self.record, Change(id="c", summary="s", started=self.now, stages=[stage], **fields)
        )
        actual = record.actual.model_copy(update={"kubernetes": "v1.21.0"})
        self.record = indexed(self.cloud, record.model_copy(update={"actual": actual}))

    def stop_change(self):
        change = self.record.change.model_copy(update={"phase": ChangePhase.STOPPED, "ended": self.now})
        self.record = indexed(self.cloud, self.record.model_copy(update={"change": change}))

    def pods_of(self, name):
        return [pod for pod in self.api.pods if pod["metadata"]["labels"].get("app") == name]

    def ready(self, name):
        return sum(pod["status"]["phase"] == "Running" for pod in self.pods_of(name))

    def evictions(self):
        return [
            change[1].split("/")[1].rpartition("-")[0] for change in self.api.changes if change[0] == "evict"
        ]

    def details(self):
        return " ".join(attempt.detail for attempt in self.memory.attempts)

    def join(self, task, instance_id, pool, spec):
        super().join(task, instance_id, pool, spec)
        machine = self.cloud.machines.machines[instance_id]
        name = names.node_name(machine.private_ip, instance_id)
        self.labels(name).update({HOSTNAME: name, ZONE: machine.zone_id, names.TAG_NODE_POOL: pool})
        self.api.node_items[name]["status"]["allocatable"] |= self.new_allocatable

    def _decide(self, plane, pools, scaling):
        return first_of(
            (
                plan_orphaned_node(plane) or Settled(),
                heal_workers(plane),
                super()._decide(plane, pools, scaling),
            )
        )

    def _schedule(self):
        self.api.pods = [pod for pod in self.api.pods if pod["spec"]["nodeName"] in self.nodes()]
        free = self.nodes() - self.cordoned()
        for name, app in self.apps.items():
            app.fewest = min(app.fewest, self.ready(name))
            for pod in self.pods_of(name):
                self._start(pod)
            places = [node for node in free if "volumes" not in app.spec or app.starts_on(node)]
            for _ in range(self.api.replicas[name] - len(self.pods_of(name))):
                self._create(name, max(places, key=lambda node: (node not in self.old, node), default=""))

    def _create(self, name, node):
        pod = pod_item(f"{name}-{next(self._numbers)}", node, app=name)
        pod["metadata"] |= {
            "creationTimestamp": self.now.isoformat(),
            "annotations": self.apps[name].annotations,
        }
        pod["metadata"]["ownerReferences"][0]["name"] = name
        pod["spec"] |= self.apps[name].spec
        pod["status"] = {"phase": "Pending"}
        self.api.pods.append(pod)
        return pod

    def _start(self, pod):
        waiting = {
            "phase": "Pending",
            "containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}],
        }
        starts = self.apps[pod["metadata"]["labels"]["app"]].starts_on(pod["spec"]["nodeName"])
        pod["status"] = {"phase": "Running"} if starts else waiting
