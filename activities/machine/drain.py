"""Draining a Node by evictions, round by round, as `wdrip/planning/pools/drain.py` decides."""

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache

from pydantic import TypeAdapter, ValidationError
from temporalio import activity

from activities.support.waiting import WaitHeartbeat, pause
from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.fields import get_map
from wdrip.clients.kubernetes.objects.nodes import node_state
from wdrip.clients.kubernetes.objects.pods import budget_state, pod_state
from wdrip.errors import PermanentError, UnreachableError, WdripError
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.refusal import extract_refusal, with_refusal
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.pools import EvictedWorkloads, UnreadyWorkload
from wdrip.models.observation.workload import BudgetState, PodState
from wdrip.planning.pools.drain import (
    DETACH_DEADLINE,
    DrainOutcome,
    DrainRound,
    Rejection,
    count_attached_volumes,
    drain_start_time,
    plan_drain,
)
from wdrip.planning.workloads.copies import find_replicated, why_last_copy
from wdrip.planning.workloads.readiness import find_unready, merge_ready_counts, split_workload
from wdrip.planning.workloads.removal import spares_last_replicas

COPIES_DEADLINE = timedelta(minutes=1)
"""An eviction can disturb the other replicas briefly, for example by starting an election."""
ROUND_SECONDS = 3.0
"""The pause between rounds: most pods take longer to terminate, and budgets are updated within a second."""

_LIST_TRIES = 3

_MAX_NAMED_VOLUMES = 3
_READY_COUNTS = TypeAdapter(dict[str, int])


def drain(
    api: ClusterApi,
    node: str,
    policy: DrainPolicy,
    interrupted: Callable[[], bool] | None = None,
    keep: Collection[str] = (),
    is_safe: Callable[[], bool] = lambda: True,
    find_end: Callable[[], datetime | None] | None = None,
) -> DrainRound:
    """Cordon the Node and evict its pods in rounds; return the last round.

    A missing Node counts as empty. An emptied Node gets some time for its volumes to be detached. The
    policy's timeout counts from when the activity was first scheduled, so a retry does not extend it.

    interrupted: makes the drain resumable. When it returns True, the unfinished round is returned. The
        timeout then counts from the cordon.
    keep: `namespace/name` of the pods that are not evicted.
    is_safe: is called before pods are deleted in spite of their PodDisruptionBudget, and before the evictions
        of each round but the first. If it returns False for evictions, the unfinished round is returned.
    find_end: returns when the machine ends, which shortens the timeout. It is called once a pod is blocked.
    """
    since = activity.info().scheduled_time
    if interrupted is not None:
        since = drain_start_time(api.node(node), policy, since)
    until = since + timedelta(seconds=policy.timeout_seconds)
    if not api.set_unschedulable(node, True):
        return DrainRound(DrainOutcome.EMPTY, message=f"there is no Node {node}")
    rejected: dict[str, Rejection] = {}
    refusal_reported, is_first_round = False, True
    while True:
        round_ = _plan_round(api, node, policy, since, rejected, keep)
        if round_.outcome is DrainOutcome.EMPTY:
            attached = _await_detach(api, node)
            return replace(round_, attached=attached) if attached else round_
        if round_.outcome is not DrainOutcome.IN_PROGRESS or (interrupted is not None and interrupted()):
            return round_
        if round_.evict and not is_first_round and not is_safe():
            return round_
        is_first_round = False
        heartbeat = WaitHeartbeat(
            waiting_for=f"{node} to be empty", since=since, until=until, seen=round_.message
        )
        rejected = _evict_pods(api, round_.evict, heartbeat, until)
        if round_.delete and is_safe():
            rejected |= _delete_pods(api, round_.delete, heartbeat)
        if find_end is not None and (round_.blocked or rejected):
            until, find_end = min(until, find_end() or until), None
            since = until - timedelta(seconds=policy.timeout_seconds)
        if not refusal_reported:
            refusal_reported = _report_refusal(api, node, rejected)
        activity.heartbeat(heartbeat)
        pause(ROUND_SECONDS)


def _evict_pods(
    api: ClusterApi, pods: Iterable[PodState], heartbeat: WaitHeartbeat, until: datetime
) -> dict[str, Rejection]:
    """Evict the pods until the deadline. Return the rejections by pod."""
    rejected = {}
    for pod in pods:
        # One eviction can block for as long as a hanging admission webhook.
        activity.heartbeat(heartbeat)
        if error := api.evict(pod.namespace, pod.name):
            rejected[pod.full_name] = Rejection(str(error), extract_refusal(error))
        if datetime.now(UTC) >= until:
            break
    return rejected


def _delete_pods(api: ClusterApi, pods: Iterable[PodState], heartbeat: WaitHeartbeat) -> dict[str, Rejection]:
    """Delete the pods in spite of their PodDisruptionBudgets. Return the rejections by pod."""
    rejected = {}
    for pod in pods:
        activity.heartbeat(heartbeat)
        try:
            api.delete_pod(pod.namespace, pod.name)
        except PermanentError as error:
            rejected[pod.full_name] = Rejection(str(error), extract_refusal(error))
    return rejected


def _report_refusal(api: ClusterApi, node: str, rejected: Mapping[str, Rejection]) -> bool:
    """Write an Event on the Node if a webhook or policy refuses an eviction; False if none does.

    The step's result reports it too, but that may be hours away.
    """
    for pod, rejection in rejected.items():
        if rejection.refusal is None:
            continue
        now = datetime.now(UTC)
        event = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": f"{node}.{int(now.timestamp()):x}", "namespace": "default"},
            # As in a kubelet's Events, the uid is the Node's name.
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": node, "uid": node},
            "reason": "EvictionRefused",
            "message": rejection.refusal.describe(f"cannot evict {pod}: "),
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
    """Wait until the evicted pods' volumes are detached. Returns a message if some remain at the deadline."""
    since = datetime.now(UTC)
    until = since + DETACH_DEADLINE
    while (state := api.node(node)) is not None and state.volumes_attached:
        pods = read_pods(api, node, cached=True)
        if not count_attached_volumes(state, () if isinstance(pods, WdripError) else pods):
            break
        seen = f"still attached: {abbreviate_list(state.volumes_attached, _MAX_NAMED_VOLUMES)}"
        if datetime.now(UTC) >= until:
            return f"{DETACH_DEADLINE.total_seconds():g} s after the drain, volumes were {seen}"
        what = f"the volumes of {node} to be detached"
        activity.heartbeat(WaitHeartbeat(waiting_for=what, since=since, until=until, seen=seen))
        pause(ROUND_SECONDS)
    return ""


def _plan_round(
    api: ClusterApi,
    node: str,
    policy: DrainPolicy,
    since: datetime,
    rejected: Mapping[str, Rejection],
    keep: Collection[str],
) -> DrainRound:
    """Read the Node's pods and plan the next evictions, except of `keep`. Give up if the listing fails."""
    state = api.node(node)
    pods = read_pods(api, node)
    if isinstance(pods, WdripError):
        return DrainRound(DrainOutcome.GAVE_UP, message=str(pods), refusal=extract_refusal(pods))
    return plan_drain(
        [pod for pod in pods if pod.full_name not in keep],
        _read_budgets(api),
        policy,
        since,
        datetime.now(UTC),
        kubelet_answers=state is not None and state.is_ready,
        rejected=rejected,
    )


def read_pods(api: ClusterApi, node: str, *, cached: bool = False) -> list[PodState] | WdripError:
    """Return the Node's pods, or the error if a healthy API server keeps failing to list them.

    The error is not raised, because all other steps would wait while Temporal retries this one.
    """
    for tries in range(1, _LIST_TRIES + 1):
        try:
            return [pod_state(pod) for pod in api.list_pods(node, cached=cached)]
        except WdripError as error:
            # Raises if the server is down.
            api.check_health()
            failure = error
        if tries < _LIST_TRIES:
            pause(ROUND_SECONDS)
    return with_refusal(PermanentError(f"its pods could not be listed: {failure}"), extract_refusal(failure))


def _read_budgets(api: ClusterApi) -> list[BudgetState]:
    """Return the PodDisruptionBudgets. Raises only if the API server is unreachable."""
    try:
        return [budget_state(budget) for budget in api.list_budgets()]
    except UnreachableError:
        raise
    except WdripError:
        # Draining without the list is safe: the API server checks the budgets on every eviction.
        return []


def write_evicted(api: ClusterApi, pool: str, evicted: EvictedWorkloads | None) -> None:
    """Store the evicted workloads in a NodePool annotation, which survives an interrupted step."""
    text = evicted.model_dump_json() if evicted else None
    with suppress(NotFoundError):
        api.change_node_pool(pool, {"metadata": {"annotations": {names.ANNOTATION_EVICTED: text}}})


def record_ready_counts(api: ClusterApi, name: str, expected: Mapping[str, int]) -> Mapping[str, int]:
    """Store each workload's expected number of Ready pods on a master's Node, and return the numbers.

    If the drain is being resumed, they are merged with the numbers that are already stored.
    """
    node = api.node_object(name)
    if node is None:
        return expected
    stored = get_map(node, "metadata", "annotations").get(names.ANNOTATION_READY_BEFORE_DRAIN, "{}")
    if node_state(node).unschedulable:
        # A damaged annotation is overwritten below.
        with suppress(ValidationError):
            expected = merge_ready_counts(expected, _READY_COUNTS.validate_json(stored))
    if (text := json.dumps(expected, sort_keys=True)) != stored:
        api.change_node(name, {"metadata": {"annotations": {names.ANNOTATION_READY_BEFORE_DRAIN: text}}})
    return expected


def check_last_replicas(
    api: ClusterApi, workloads: Collection[str], drained: Collection[str], keep: Collection[str]
) -> bool:
    """True if the drain would still spare the workloads' last Ready replicas. Raises the client's errors.

    Replicas can fail during a drain, so each round reads them again, but only in their namespaces.
    """
    namespaces = sorted({split_workload(workload)[0] for workload in workloads})
    if not namespaces:
        return True
    listed = (pod_state(pod) for namespace in namespaces for pod in api.list_namespace_pods(namespace))
    pods = [pod for pod in listed if pod.workload in workloads]
    ready_nodes = {node.name for node in map(node_state, api.list_node_summaries()) if node.is_ready}
    return spares_last_replicas(pods, ready_nodes, drained, keep)


def await_copies(api: ClusterApi, node: str, claims: Collection[str]) -> str | PermanentError:
    """Wait until the other replicas of the Node's local volumes are Ready. Return why not at the deadline.

    claims: `namespace/name` of the volumes' claims. A Node that is not Ready needs no other replica.
    """
    since = datetime.now(UTC)
    until = since + COPIES_DEADLINE
    while claims and (why := _why_last_copy(api, node, claims)):
        if datetime.now(UTC) >= until:
            return why
        what = f"the other replicas of the local volumes of {node} to be Ready"
        activity.heartbeat(WaitHeartbeat(waiting_for=what, since=since, until=until, seen=str(why)))
        pause(ROUND_SECONDS)
    return ""


def _why_last_copy(api: ClusterApi, node: str, claims: Collection[str]) -> str | PermanentError:
    namespaces = sorted({claim.partition("/")[0] for claim in claims})
    try:
        ready_nodes = {one.name for one in map(node_state, api.list_node_summaries()) if one.is_ready}
        if node not in ready_nodes:
            return ""
        pods = [pod_state(pod) for namespace in namespaces for pod in api.list_namespace_pods(namespace)]
        for workload, own in sorted(find_replicated(claims, pods).items()):
            namespace, kind, name = split_workload(workload)
            # Other controllers replace a missing pod at once.
            desired = api.desired_replicas(namespace, kind, name) if kind == "StatefulSet" else None
            replicas = [pod for pod in pods if pod.workload == workload]
            if why := why_last_copy(node, own, replicas, desired or 0, ready_nodes):
                return why
    except WdripError as error:
        failure = PermanentError(f"cannot check whether its local volumes have other copies: {error}")
        return with_refusal(failure, extract_refusal(error))
    return ""


def read_unready(
    api: ClusterApi, ready: Mapping[str, int], ready_nodes: Collection[str]
) -> UnreadyWorkload | None:
    """Return the first workload that has fewer Ready pods than before or cannot be read; None if none.

    ready: the number of Ready pods that each workload must have again.
    """

    @cache
    def list_pods(namespace: str) -> list[PodState]:
        return [pod_state(pod) for pod in api.list_namespace_pods(namespace)]

    try:
        for workload, before in sorted(ready.items()):
            namespace, kind, name = split_workload(workload)
            unready = find_unready(workload, before, list_pods(namespace), ready_nodes)
            if unready and not unready.pod_created:
                # No pod is starting, so the workload may have been scaled down or deleted meanwhile.
                desired = api.desired_replicas(namespace, kind, name)
                if desired is not None:
                    unready = find_unready(workload, min(before, desired), list_pods(namespace), ready_nodes)
            if unready:
                return unready
    except WdripError as error:
        return UnreadyWorkload(message=f"cannot check whether the evicted workloads are Ready: {error}")
    return None
