"""Draining a Node by evictions, round by round, as `wdrip/planning/pools/drain.py` decides."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from temporalio import activity

from activities.support.waiting import WaitHeartbeat, pause
from wdrip.clients.kubernetes import objects
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import UnreachableError, WdripError
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.observation.workload import BudgetState, PodState
from wdrip.planning.pools.drain import (
    DETACH_DEADLINE,
    DrainOutcome,
    DrainRound,
    count_attached_volumes,
    drain_start_time,
    plan_drain,
)

ROUND_SECONDS = 3.0
"""Pause between two rounds: pods mostly take longer to end, and budgets are updated within a second."""

_LIST_TRIES = 3

_NAMED = 3
"""Volumes that a message names."""


def drain(
    api: ClusterApi, node: str, policy: DrainPolicy, interrupted: Callable[[], bool] | None = None
) -> DrainRound:
    """Cordon the Node and evict until a round is the last one; returns that round. A missing Node counts as
    empty. An emptied Node gets some time for its volumes to be detached.

    The policy's time counts from when the activity was first scheduled, so that a repetition gives no more.

    interrupted: makes the drain resumable. When it returns True, the round that goes on is returned; the
    policy's time then counts from the cordon.
    """
    since = activity.info().scheduled_time
    if interrupted is not None:
        since = drain_start_time(api.node(node), policy, since)
    until = since + timedelta(seconds=policy.timeout_seconds)
    if not api.set_unschedulable(node, True):
        return DrainRound(DrainOutcome.EMPTY, message=f"there is no Node {node}")
    rejected: dict[str, str] = {}
    reported = False
    while True:
        found = _round(api, node, policy, since, rejected)
        if found.outcome is DrainOutcome.EMPTY:
            attached = _await_detach(api, node)
            return replace(found, attached=attached) if attached else found
        if found.outcome is not DrainOutcome.IN_PROGRESS or (interrupted is not None and interrupted()):
            return found
        waiting = WaitHeartbeat(
            waiting_for=f"{node} to be empty", since=since, until=until, seen=found.message
        )
        rejected = {}
        for pod in found.evict:
            # One eviction may take as long as an admission webhook that does not answer.
            activity.heartbeat(waiting)
            if why := api.evict(pod.namespace, pod.name):
                rejected[pod.full_name] = why
            if datetime.now(UTC) >= until:
                break
        reported = reported or _report_refusal(api, node, rejected)
        activity.heartbeat(waiting)
        pause(ROUND_SECONDS)


def _report_refusal(api: ClusterApi, node: str, rejected: Mapping[str, str]) -> bool:
    """Name a webhook or policy that refuses an eviction in an Event of the Node; False if none does.

    The step's result names it, too, but that may be hours away.
    """
    for pod, why in rejected.items():
        if (refusal := find_refusal(why)) is None:
            continue
        now = datetime.now(UTC)
        event = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": f"{node}.{int(now.timestamp()):x}", "namespace": "default"},
            # As in a kubelet's Events, the uid is the Node's name.
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": node, "uid": node},
            "reason": "EvictionRefused",
            "message": refusal.describe(f"cannot evict {pod}: "),
            "type": "Warning",
            "source": {"component": "wdrip"},
            **dict.fromkeys(("firstTimestamp", "lastTimestamp"), f"{now:%Y-%m-%dT%H:%M:%SZ}"),
            "count": 1,
        }
        # Events may be refused as well.
        with suppress(WdripError):
            api.add_event(event)
        return True
    return False


def _await_detach(api: ClusterApi, node: str) -> str:
    """Wait until the volumes of the evicted pods are detached; returns what is still attached at the
    deadline."""
    since = datetime.now(UTC)
    until = since + DETACH_DEADLINE
    while (state := api.node(node)) is not None and state.volumes_attached:
        pods = read_pods(api, node, cached=True)
        if not count_attached_volumes(state, () if isinstance(pods, str) else pods):
            break
        seen = f"still attached: {abbreviate_list(state.volumes_attached, _NAMED)}"
        if datetime.now(UTC) >= until:
            return f"{DETACH_DEADLINE.total_seconds():g} s after the drain, volumes were {seen}"
        activity.heartbeat(
            WaitHeartbeat(
                waiting_for=f"the volumes of {node} to be detached", since=since, until=until, seen=seen
            )
        )
        pause(ROUND_SECONDS)
    return ""


def _round(
    api: ClusterApi, node: str, policy: DrainPolicy, since: datetime, rejected: Mapping[str, str]
) -> DrainRound:
    state, pods = api.node(node), read_pods(api, node)
    if isinstance(pods, str):
        return DrainRound(DrainOutcome.GAVE_UP, message=pods)
    return plan_drain(
        pods,
        _budgets(api),
        policy,
        since,
        datetime.now(UTC),
        kubelet_answers=state is not None and state.is_ready,
        rejected=rejected,
    )


def read_pods(api: ClusterApi, node: str, *, cached: bool = False) -> list[PodState] | str:
    """The Node's pods, or the error if a healthy API server keeps failing to list them.

    That is not raised: all other steps would wait while Temporal retries this one.
    """
    for tries in range(1, _LIST_TRIES + 1):
        try:
            return [objects.pod_state(pod) for pod in api.list_pods(node, cached=cached)]
        except WdripError as error:
            # Raises if the server is down.
            api.check_health()
            failure = str(error)
        if tries < _LIST_TRIES:
            pause(ROUND_SECONDS)
    return f"its pods are unknown: {failure}"


def _budgets(api: ClusterApi) -> list[BudgetState]:
    """Empty if they cannot be listed: they only order the evictions, and the API server enforces them."""
    try:
        return [objects.budget_state(budget) for budget in api.list_budgets()]
    except UnreachableError:
        raise
    except WdripError:
        return []
