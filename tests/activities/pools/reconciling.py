"""The real observation, pool planner and pool steps in a loop, on a scripted cluster and clock."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial

from temporalio.testing import ActivityEnvironment

from activities.healing.steps import MachineSteps
from activities.observation.cluster import observe
from activities.pools.steps import PoolSteps
from activities.reconcile.status import StatusTask, write_status
from activities.store.memory import write_memory
from activities.tasks import StepTask
from tests.activities.scripted import ScriptedCloud, node_item, pod_item, pool_item
from tests.world.planners import plan_pool, plan_pools, settled_plan
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.api.node_pool import NodePoolStatus
from wdrip.models.change_state.change import RolloutStatus
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.observation.workload import SAFE_TO_EVICT
from wdrip.models.reconcile.decision import Act, Decision
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import record_pauses
from wdrip.planning.healing.holds import record_held
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling, record_scaling
from wdrip.planning.pools.baseline import record_baselines
from wdrip.planning.pools.rollout import pools_rollout
from wdrip.planning.pools.status import pool_status

DENIED = 'admission webhook "guard.example.com" denied the request: not on Fridays'

_IDLE_INTERVAL = timedelta(minutes=1)
"""Between two passes while nothing is to be done."""


@dataclass
class Reconciling:
    """Each pod fills one machine."""

    cloud: ScriptedCloud
    record: ClusterRecord
    now: datetime = field(default_factory=lambda: datetime.now(UTC))
    memory: Memory = field(default_factory=Memory)
    steps: list[Act] = field(default_factory=list)
    new_node_spec: dict = field(default_factory=dict)
    """The spec that Nodes register with."""
    join_failure: str = ""
    is_recovering: bool = False
    """True while the NodePools still have a backup's specs."""
    neighbour: Callable[[], None] = lambda: None
    """Acts before every pass."""
    joined: set[str] = field(default_factory=set)
    """Instance ids of all machines that were asked to join: those that were launched."""

    def apply(self, number, name="p", **spec):
        """`kubectl replace`. number: None leaves it out."""
        wanted = pool_item(name, number, **spec)
        if number is None:
            wanted["spec"]["infra"] = {}
        self.cloud.api.pools.setdefault(name, wanted)["spec"] = wanted["spec"]

    def number(self, name="p"):
        return self.cloud.api.pools[name]["spec"]["infra"].get("desiredCapacity")

    def machines(self, name="p"):
        machines = self.cloud.machines.machines.items()
        return {key for key, machine in machines if machine.tags.get(names.TAG_NODE_POOL) == name}

    def workers(self):
        """Their Nodes, oldest first."""
        return [node for name, node in self.cloud.api.node_items.items() if not name.endswith("i-m1")]

    def add_pods(self, *pods, **spec):
        for name in pods:
            pod = pod_item(name, "")
            pod["metadata"] |= {"uid": name, "annotations": {SAFE_TO_EVICT: "false"}}
            pod["spec"] |= {"containers": [{"name": "c", "resources": {"requests": {"cpu": "3"}}}], **spec}
            self.make_pending(pod)
            self.cloud.api.pods.append(pod)

    def make_pending(self, pod):
        unschedulable = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        unschedulable["lastTransitionTime"] = self.now.isoformat()
        pod["spec"]["nodeName"], pod["status"] = "", {"phase": "Pending", "conditions": [unschedulable]}

    def pending(self):
        return [pod for pod in self.cloud.api.pods if not pod["spec"]["nodeName"]]

    def count(self, step):
        return sum(act.step is step for act in self.steps)

    def run(self, minutes) -> Decision:
        """Reconcile for that long; returns the last decision."""
        until = self.now + timedelta(minutes=minutes)
        while True:
            self.neighbour()
            self._schedule()
            plane, pools, scaling = self._observe()
            decision = self._decide(plane, pools, scaling)
            if isinstance(decision, Act):
                self._run_step(decision)
            self.now += timedelta(seconds=10) if isinstance(decision, Act) else _IDLE_INTERVAL
            if self.now >= until:
                return decision

    def status(self, name="p") -> NodePoolStatus:
        plane, pools, scaling = self._observe()
        pool = next(pool for pool in plane.observation.node_pools if pool.name == name)
        decision = plan_pool(plane, pool, pools[name], self.record.config.iaas.all_zones, scaling.get(name))
        return pool_status(plane, pool, decision, pools[name], scaling=scaling.get(name))

    def stage(self) -> RolloutStatus:
        plane, pools, _ = self._observe()
        return pools_rollout(plane, pools)

    def write_status(self):
        plane, pools, _ = self._observe()
        observed = Observed(observation=plane.observation, pools=pools)
        task = StatusTask(record=self.record, observed=observed, memory=self.memory, plan=settled_plan())
        self._environment().run(partial(write_status, self.cloud.clients(), task))

    def conditions(self, name="p"):
        """The messages of those that are true."""
        return {found.type: found.message for found in self.status(name).conditions if found.status == "True"}

    def join(self, _task, instance_id, _pool, spec):
        """Instead of `MachineSteps.join_and_await`."""
        machines = self.cloud.machines.machines
        if instance_id not in self.joined:
            machines[instance_id] = replace(machines[instance_id], created=self.now)
        self.joined.add(instance_id)
        if self.join_failure:
            raise PermanentError(
                f"join-worker on {instance_id}: failed with exit code 1: {self.join_failure}"
            )
        node = self.register(instance_id)
        node["metadata"]["labels"] = dict(spec.labels)
        if spec.taints:
            node["spec"]["taints"] = [taint.model_dump(exclude_defaults=True) for taint in spec.taints]
        node["spec"] |= self.new_node_spec

    def register(self, instance_id):
        name = names.node_name(self.cloud.machines.machines[instance_id].private_ip, instance_id)
        node = self.cloud.api.node_items[name] = node_item(name)
        node["metadata"]["creationTimestamp"] = self.now.isoformat()
        node["status"]["allocatable"] = {"cpu": "4", "memory": "7Gi", "pods": "110"}
        return node

    def _decide(self, plane, pools, scaling):
        return plan_pools(plane, pools, self.record.config.iaas.all_zones, scaling=scaling)

    def _schedule(self):
        used = {pod["spec"]["nodeName"] for pod in self.cloud.api.pods}
        free = [
            node["metadata"]["name"]
            for node in self.workers()
            if node["metadata"]["name"] not in used
            and not node["spec"].get("taints")
            and not node["spec"].get("unschedulable")
        ]
        for pod, node in zip(self.pending(), free, strict=False):
            pod["spec"]["nodeName"], pod["status"] = node, {"phase": "Running"}

    def _observe(self):
        observed = self._environment().run(partial(observe, self.cloud.clients(), self.record, self.memory))
        scaling = plan_autoscaling(observed, self.memory, self.record.config, self.record)
        memory = refresh_memory(self.memory, observed.observation, observed.pools)
        memory = record_baselines(
            memory, self.memory, observed, self.record, is_recovering=self.is_recovering
        )
        self.memory = record_scaling(memory, scaling)
        self.memory = record_pauses(self.memory, observed.observation, None)
        self.memory = record_held(
            ControlPlane(observed.observation, self.memory, self.record.config, self.record)
        )
        plane = ControlPlane(observed.observation, self.memory, self.record.config, self.record)
        return plane, observed.pools, scaling

    def _run_step(self, act):
        self.steps.append(act)
        stored = StoredMemory(cluster_uid=self.record.uid, version=1, at=self.now, memory=self.memory)
        write_memory(self.cloud.clients(), self.record.key, stored)
        pools, machines = PoolSteps(self.cloud.clients()), MachineSteps(self.cloud.clients())
        activity = {
            StepKind.GROW_POOLS: pools.grow_pools,
            StepKind.SHRINK_POOL: pools.shrink_pool,
            StepKind.SET_DESIRED: pools.set_desired,
            StepKind.RELEASE_POOL: pools.release_pool,
            StepKind.UNCORDON: machines.uncordon,
            StepKind.RESTART_SERVICES: machines.restart_services,
            StepKind.DRAIN: machines.drain,
            StepKind.REBOOT: machines.reboot,
            StepKind.REPLACE_SYSTEM_DISK: machines.replace_system_disk,
            StepKind.JOIN_WORKER: machines.join_worker,
            StepKind.DELETE_MACHINE: machines.delete_machine,
            StepKind.DELETE_NODE: machines.delete_node,
        }[act.step]
        task = StepTask(cluster=self.record.key, act=act, attempt_id=self.now.isoformat())
        environment = self._environment()
        self.now += timedelta(seconds=1)
        for attempt in environment.run(activity, task).attempts:
            self.memory = self.memory.record(attempt)

    def _environment(self):
        environment = ActivityEnvironment()
        environment.info = replace(
            environment.info, scheduled_time=self.now, schedule_to_close_timeout=timedelta(minutes=2)
        )
        return environment
