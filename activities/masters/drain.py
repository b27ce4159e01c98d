"""Draining a working master without taking its workloads down."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

from temporalio import activity

from activities.machine.consent import list_local_claims
from activities.machine.drain import (
    await_copies,
    check_last_replicas,
    drain,
    read_unready,
    record_ready_counts,
)
from activities.machine.local_data import read_workload
from activities.machine.node_labels import carry_over
from activities.support.waiting import WaitHeartbeat, pause
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.refusal import with_refusal
from wdrip.models.observation.cluster import MachineState
from wdrip.models.observation.workload import Workload
from wdrip.models.reconcile.decision import Target
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.planning.masters.rollout import count_required_ready, describe_blocked, plan_master_evictions
from wdrip.planning.pools.drain import DrainOutcome
from wdrip.planning.workloads.removal import list_ready_nodes

POLL_SECONDS = 1.0

_MAX_ROUNDS = 3
"""One round evicts all but the last Ready replicas, the next evicts those, and one allows for stale data."""


def drain_working_master(
    api: ClusterApi,
    machine: MachineState,
    target: Target,
    policy: DrainPolicy,
    mounts: Mapping[str, Sequence[LocalVolume]],
) -> None:
    """Evict the master's pods, and wait until their workloads have as many Ready pods as before.

    The caller has checked that its local volumes may be deleted. mounts: the result of `recall_mounts`.
    Raises PermanentError if the master cannot be drained safely.
    """
    node = machine.node_name
    claims = list_local_claims(api, node, mounts.get(node, ()))
    for replacement in target.heirs:
        carry_over(api, node, replacement)
    for _ in range(_MAX_ROUNDS):
        workload = read_workload(api)
        plan = plan_master_evictions(workload, node, target)
        if plan.blocker and (required_ready := count_required_ready(workload, node)):
            # The blocker may clear once more replicas are Ready, e.g. a CoreDNS pod that has just moved.
            _await_ready(api, workload, required_ready, policy)
            continue
        if plan.blocker:
            break
        _require_copies(api, node, claims)
        expected = record_ready_counts(api, node, plan.ready)
        guarded = {*plan.ready, *plan.delayed, *plan.unready}
        is_safe = partial(check_last_replicas, api, guarded, [node], plan.keep)
        result = drain(api, node, policy, None, plan.keep, is_safe)
        if result.outcome is DrainOutcome.IN_PROGRESS:
            plan = replace(plan, blocker=f"a workload has no Ready replica outside the Node {node}")
            continue
        if result.outcome is not DrainOutcome.EMPTY:
            raise with_refusal(PermanentError(describe_blocked(result)), result.refusal)
        _await_ready(api, workload, expected, policy)
        # `plan.keep` has the pods that had to stay until the others were Ready. They need another round.
        if not plan.keep:
            _require_copies(api, node, claims)
            return
    raise PermanentError(plan.blocker or f"pod {min(plan.keep)} has no Ready replica on another Node")


def _require_copies(api: ClusterApi, node: str, claims: set[str]) -> None:
    if why := await_copies(api, node, claims):
        raise PermanentError(why) if isinstance(why, str) else why


def _await_ready(
    api: ClusterApi, workload: Workload, expected: Mapping[str, int], policy: DrainPolicy
) -> None:
    """Wait until each workload has its expected number of Ready pods. Raises PermanentError on timeout."""
    since = activity.info().scheduled_time
    until = since + timedelta(seconds=policy.timeout_seconds)
    nodes = list_ready_nodes(workload)
    while unready := read_unready(api, expected, nodes):
        if datetime.now(UTC) >= until:
            raise PermanentError(unready.message)
        what = "the master's workloads to be Ready on other Nodes"
        activity.heartbeat(WaitHeartbeat(waiting_for=what, since=since, until=until, seen=unready.message))
        pause(POLL_SECONDS)
