"""Draining and replacing the spot instances that ECS is about to reclaim.

These are two activities, so that a retry of one never delays the other.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine.drain import drain
from activities.machine.local_data import read_node_data, recall_mounts
from activities.machine.lookup import cluster_tags, find_machine, machines_in_service
from activities.machine.node_labels import leave_load_balancers
from activities.machine.pool_spec import read_usable_pool
from activities.machine.run_command import query_machine
from activities.pools.steps import PoolSteps, name_machine
from activities.runtime.step_activity import StepCall
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, wait_for
from activities.tasks import ReclaimTask, StepResult
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.text import truncate
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodePoolState
from wdrip.models.reconcile.decision import Act, Launch, Target
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.nodes.operations import parse_seconds_left, read_notice
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.drain import DrainOutcome, ReclaimPolicy
from wdrip.planning.pools.reclaims import count_replacements, place_replacements
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads.consent import describe_deleted

_QUERY_SECONDS = 10


class ReclaimSteps(ActivityGroup):
    """The activities that respond to a notice. Both are idempotent, and check the notice again."""

    @activity.defn(no_thread_cancel_exception=True)
    def drain_reclaimed(self, task: ReclaimTask) -> dict[str, str]:
        """Drain the machines in parallel, and return what is lost with each, by instance id."""
        record = read_record(self._clients, task.cluster)
        calls = [partial(self._drain, record, instance_id) for instance_id in task.machines]
        losses = [truncate(loss) for loss in run_parallel(calls, len(calls))]
        return dict(zip(task.machines, losses, strict=True))

    @activity.defn(no_thread_cancel_exception=True)
    def replace_reclaimed(self, task: ReclaimTask) -> StepResult:
        """Launch and join a replacement for each machine that its pool still needs."""
        record = read_record(self._clients, task.cluster, fresh=True)
        ecs = self._clients.ecs(record.provider)
        memory = read_memory(self._clients, task.cluster).memory
        machines = machines_in_service(ecs, record)
        observation = ClusterObservation(at=clock.now(), api=Health.HEALTHY, machines=machines)
        plane = ControlPlane(observation, memory, record.config, record)
        requested = [machine for machine in machines if machine.instance_id in task.machines]
        reclaimed = [machine for machine in requested if machine.is_reclaimed]
        # No attempt id is needed: a replacement's name derives from the machine that it replaces.
        step = StepCall(task.cluster, record, _grow_step(()), attempt_id="")
        existing_names = {instance.name for instance in ecs.instances(tags=cluster_tags(record))}
        launches: list[Launch] = []
        with cluster_api(self._clients, record) as api:
            for name in sorted({machine.node_pool for machine in reclaimed}):
                pool = read_usable_pool(self._clients, step, api, name)
                if pool is None:
                    continue
                in_pool = [machine for machine in reclaimed if machine.node_pool == name]
                planned = _plan_launches(api, record, pool, in_pool)
                launches += _limit_launches(planned, step, existing_names, count_replacements(plane, pool))
        if not launches:
            return StepResult(attempts=())
        return PoolSteps(self._clients).add_machines(replace(step, act=_grow_step(launches)))

    def _drain(self, record: ClusterRecord, instance_id: str) -> str:
        """Drain a reclaimed spot instance. Return what is lost with it, or why it was not drained."""

        def try_once() -> str | Pending:
            try:
                ecs = self._clients.ecs(record.provider)
                machine = find_machine(ecs, record, instance_id)
                if machine is None or not machine.is_reclaimed:
                    return "it was not drained, because the machine or its reclaim notice no longer exists"
                with cluster_api(self._clients, record) as api:
                    return _drain_node(api, ecs, machine, recall_mounts(self._clients, record.key))
            except TemporaryError as error:
                # Temporal would retry only after the other drains have ended, which may be too late.
                return Pending.after(error)

        try:
            return wait_for(f"the drain of {instance_id}", try_once, "its pods end with the machine")
        except PermanentError as error:
            return f"it was not drained: {error}"


def _find_end(ecs: EcsClient, instance_id: str) -> datetime | None:
    """Ask the machine when it ends. wdrip may have seen the notice late, for example after a pause."""
    asked = clock.now()
    seconds = parse_seconds_left(query_machine(ecs, instance_id, read_notice(), _QUERY_SECONDS).output or "")
    return None if seconds is None else asked + timedelta(seconds=seconds)


def _drain_node(
    api: ClusterApi, ecs: EcsClient, machine: MachineState, mounts: Mapping[str, Sequence[LocalVolume]]
) -> str:
    """Drain the machine's Node, and return which pods and volumes are lost with it."""
    node = api.node(machine.node_name)
    if node is None:
        return ""
    if node.paused:
        return "it was not drained, because its Node is paused"
    api.set_unschedulable(node.name, True)
    # The machine ends in minutes, so neither of the next two failures may prevent the drain.
    with suppress(WdripError):
        leave_load_balancers(api, node.name)
    policy = DrainPolicy()
    with suppress(WdripError):
        if pool := api.node_pool(machine.node_pool):
            policy = node_pool_state(pool).spec.drain
    lost_volumes = describe_deleted(read_node_data(api, node.name, mounts.get(node.name, ())))
    find_end = partial(_find_end, ecs, machine.instance_id)
    last_round = drain(api, node.name, ReclaimPolicy.of(policy), find_end=find_end)
    lost_pods = "" if last_round.outcome is DrainOutcome.EMPTY else last_round.remaining or last_round.message
    return "; ".join(filter(None, (lost_volumes, lost_pods)))


def _limit_launches(
    planned: Sequence[Launch], step: StepCall, existing_names: set[str], max_new: int
) -> list[Launch]:
    """Return the planned launches whose machines already exist, and at most `max_new` of the others.

    A machine that an earlier try created already counts towards the pool's size, but it must still join.
    """
    launched = [launch for launch in planned if name_machine(step, launch) in existing_names]
    not_launched = [launch for launch in planned if launch not in launched]
    return launched + not_launched[:max_new]


def _plan_launches(
    api: ClusterApi, record: ClusterRecord, pool: NodePoolState, machines: Sequence[MachineState]
) -> list[Launch]:
    """Choose zones for the replacements of reclaimed machines, considering their attached volumes."""
    with_volumes = [
        machine.instance_id
        for machine in machines
        if (node := api.node(machine.node_name)) and node.volumes_attached
    ]
    return place_replacements(machines, zones_for(pool.spec, record.config.iaas.all_zones), with_volumes)


def _grow_step(launches: Sequence[Launch]) -> Act:
    return Act(
        step=StepKind.GROW_POOLS, target=Target(launches=tuple(launches)), reason="ECS reclaims machines"
    )
