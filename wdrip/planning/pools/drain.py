"""Draining a Node before its machine is deleted: which pods to evict now, and when to give up.

* DaemonSet and mirror pods are not evicted: they would come back at once, and they end with the machine. Nor
  are completed pods, or pods that came back onto the cordoned Node because they tolerate the cordon.
* Pods with an `emptyDir` are evicted. Their data is lost, as on any rescheduling; waiting would not save it,
  because the machine is deleted.
* A pod without a controller is evicted too, since the user asked for fewer machines. The message names it,
  because nothing recreates it.
* Only the eviction API is used, so the API server enforces the PodDisruptionBudgets. They are read here only
  to choose a good order and to name the one that blocks. The exceptions are `drain.ignoreBudgets` and
  a machine that ECS reclaims, whose pods would otherwise be killed without their grace period.
* A rejected eviction is retried until the deadline, whoever rejected it: budgets change by the second, and an
  admission webhook may allow later what it denies now.
* After the pods have left, their volumes get some time to be detached.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from types import MappingProxyType
from typing import Self

from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.refusal import Refusal
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.times import format_duration
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.pools import NodeLoad
from wdrip.models.observation.workload import BudgetState, PodState
from wdrip.planning.workloads.scheduling import group_by_node, needs_eviction, selects

MAX_EVICTIONS = 20
"""Evictions per round: enough to be quick, few enough not to flood the scheduler."""

DETACH_DEADLINE = timedelta(minutes=2)
"""How long to wait for the volumes of a drained Node to be detached. If the machine is deleted earlier, the
evicted pods must wait six minutes for Kubernetes' forced detach."""

MIN_RESUMED_DURATION = timedelta(minutes=1)
"""How long evictions are tried when an interrupted drain is resumed after its deadline."""

NOTICE_SECONDS = 300
"""How long a spot instance still runs after its reclaim notice."""

_NOTICE_MARGIN = timedelta(seconds=30)
"""A drain begins some seconds after the notice, and a kubelet needs some more to act on a deletion."""

_IGNORED_BUDGETS_DELAY = timedelta(minutes=1)
"""During a reclaim, how long the pods of ignored budgets wait for the other pods to leave."""

_MAX_REJECTION_LENGTH = 170
"""Enough for a webhook's name and the start of its message."""


class ReclaimPolicy(DrainPolicy):
    """The policy for a machine that ends at the drain's timeout, whatever is left on it."""

    @classmethod
    def of(cls, policy: DrainPolicy) -> Self:
        return cls(timeout_seconds=NOTICE_SECONDS, ignore_budgets=policy.ignore_budgets)


class DrainOutcome(StrEnum):
    """The state of a drain after one round."""

    IN_PROGRESS = "GoesOn"
    EMPTY = "Empty"
    """No pod is left that must be evicted."""
    GAVE_UP = "GaveUp"
    """The deadline has passed: uncordon the Node, do not delete the machine, and retry later."""
    FORCED = "Overruled"
    """The deadline has passed, and the pool's policy is to delete the machine with the remaining pods."""


@dataclass(frozen=True)
class BlockedPod:
    """A pod, and the PodDisruptionBudget that forbids its eviction now; both as `namespace/name`."""

    pod: str
    budget: str


@dataclass(frozen=True)
class Rejection:
    """The error of a pod's eviction or deletion, and the webhook or policy that caused it, if any."""

    message: str
    refusal: Refusal | None


@dataclass(frozen=True)
class DrainRound:
    """What to do in one round, and a message for the user."""

    outcome: DrainOutcome
    evict: tuple[PodState, ...] = ()
    """The pods to evict now, in this order. The API server may still reject each one (429)."""
    blocked: tuple[BlockedPod, ...] = ()
    message: str = ""
    attached: str = ""
    """In the last round: names the volumes that were not detached in time, if any."""
    delete: tuple[PodState, ...] = ()
    """The pods to delete now: only budgets in `drain.ignoreBudgets` block them, or the machine ends soon."""
    remaining: str = ""
    """After a timeout: how many pods are left and what blocks them, without a remedy."""
    refusal: Refusal | None = None
    """In the last round: the webhook or policy that rejected a request, if any."""


def node_load(pods: Iterable[PodState]) -> NodeLoad:
    """Count the pods that a drain would evict, and how many of those have no controller."""
    to_evict = [pod for pod in pods if needs_eviction(pod)]
    return NodeLoad(pods=len(to_evict), bare=sum(not pod.owner for pod in to_evict))


def loads_by_node(pods: Iterable[PodState]) -> Mapping[str, NodeLoad]:
    return {node: node_load(on_node) for node, on_node in group_by_node(pods).items()}


def plan_drain(
    pods: Sequence[PodState],
    budgets: Sequence[BudgetState],
    policy: DrainPolicy,
    cordoned_at: datetime,
    now: datetime,
    kubelet_answers: bool = True,
    rejected: Mapping[str, Rejection] = MappingProxyType({}),
) -> DrainRound:
    """Plan one round of a drain, from all pods of the Node and all budgets of the cluster.

    kubelet_answers: False if the Node is not Ready. Nothing can then confirm that a pod has ended, so an
        evicted pod counts as gone.
    rejected: why the last round's evictions were rejected, by `namespace/name`.
    """
    remaining = [pod for pod in pods if needs_eviction(pod, cordoned_at)]
    terminating = sorted(pod.full_name for pod in remaining if pod.deleting)
    running = [pod for pod in remaining if not pod.deleting]
    awaits_termination = bool(terminating) and kubelet_answers
    if not running and not awaits_termination:
        return DrainRound(DrainOutcome.EMPTY, message="no pods are left to evict")
    allowed, blocked = order_evictions(running, budgets)
    enforced = [budget for budget in budgets if budget.full_name not in policy.ignore_budgets]
    only_ignored_left = not allowed and not any(
        _covers(budget, pod) for pod in running for budget in enforced
    )
    # A pod whose budget the policy ignores is deleted, because its eviction would be rejected. That happens
    # after all other pods have left, because such pods often serve the others' volumes.
    delete = tuple(running[:MAX_EVICTIONS]) if only_ignored_left and not awaits_termination else ()
    until = cordoned_at + timedelta(seconds=policy.timeout_seconds)
    if isinstance(policy, ReclaimPolicy):
        # An eviction is tried first, and is as good as a deletion if it succeeds.
        stuck = [pod for pod in running if pod not in allowed[:MAX_EVICTIONS] or pod.full_name in rejected]
        due = [pod for pod in stuck if now + timedelta(seconds=pod.grace_seconds) + _NOTICE_MARGIN >= until]
        if now >= cordoned_at + _IGNORED_BUDGETS_DELAY:
            due += (pod for pod in order_evictions(running, enforced)[0] if pod not in allowed)
        delete = tuple({pod.full_name: pod for pod in (*delete, *due)}.values())
    denied = [rejected[pod.full_name] for pod in (*allowed, *delete) if pod.full_name in rejected]
    blockers = _describe_blockers(terminating, blocked, denied)
    if now >= until:
        return _plan_timeout(policy, blockers, blocked, len(remaining), denied[0].refusal if denied else None)
    evict = allowed[:MAX_EVICTIONS]
    message = f"{_describe_progress(evict, blockers)}, until {until:%H:%M:%S} UTC"
    return DrainRound(DrainOutcome.IN_PROGRESS, evict, blocked, message, delete=delete)


def describe_timeout(last: DrainRound, remedy: str) -> str:
    """Return the message for a drain that timed out. The remedy differs between pools and masters."""
    if last.refusal is not None and not last.blocked:
        return last.refusal.describe(f"the machine stays; {remedy}: ")
    return f"{last.remaining}; the machine stays; {remedy}"


def drain_start_time(node: NodeState | None, policy: DrainPolicy, scheduled: datetime) -> datetime:
    """Return the time from which the drain's timeout counts. An interrupted drain retains its deadline.

    scheduled: when the running step was first scheduled.
    """
    if node is None or node.cordoned is None:
        return scheduled
    # A resumed drain counts from the cordon, but must have at least MIN_RESUMED_DURATION left.
    earliest_deadline = scheduled + MIN_RESUMED_DURATION
    start = max(node.cordoned, earliest_deadline - timedelta(seconds=policy.timeout_seconds))
    # It never gets more time than a new drain would.
    return min(scheduled, start)


def count_attached_volumes(node: NodeState | None, pods: Iterable[PodState]) -> int:
    """Return how many volumes must still be detached from a drained Node. pods: those left on it.

    Volumes of these pods (e.g. a DaemonSet's) do not count, nor do any on a Node that is not Ready.
    """
    if node is None or not node.is_ready:
        return 0
    running = (pod for pod in pods if pod.phase not in ("Succeeded", "Failed"))
    in_use = {(pod.namespace, claim) for pod in running for claim in pod.claims}
    return max(0, len(node.volumes_attached) - len(in_use))


def find_blocked_pods(pods: Sequence[PodState], budgets: Sequence[BudgetState]) -> tuple[BlockedPod, ...]:
    """Return the pods of a draining Node whose eviction a budget forbids now."""
    return order_evictions([pod for pod in pods if needs_eviction(pod) and not pod.deleting], budgets)[1]


def order_evictions(
    pods: Iterable[PodState], budgets: Sequence[BudgetState]
) -> tuple[tuple[PodState, ...], tuple[BlockedPod, ...]]:
    """Return the pods that the budgets allow to be evicted together now, and those that they block.

    The lowest priority comes first, so that pods that others depend on leave last.
    """
    allowed = {budget.full_name: budget.disruptions_allowed for budget in budgets}
    evict: list[PodState] = []
    blocked: list[BlockedPod] = []
    for pod in sorted(pods, key=lambda pod: (pod.priority, pod.full_name)):
        names = sorted(budget.full_name for budget in budgets if _covers(budget, pod))
        # The API server never evicts a pod that two budgets cover, whatever they allow.
        if len(names) > 1 or (names and allowed[names[0]] <= 0):
            blocked.append(BlockedPod(pod.full_name, " and ".join(names)))
            continue
        if names:
            allowed[names[0]] -= 1
        evict.append(pod)
    return tuple(evict), tuple(blocked)


def _covers(budget: BudgetState, pod: PodState) -> bool:
    """True if the PodDisruptionBudget applies to the pod. Budgets never apply to Pending pods."""
    if pod.phase == "Pending" or budget.namespace != pod.namespace:
        return False
    return budget.selector is not None and selects(budget.selector, pod.labels)


def _plan_timeout(
    policy: DrainPolicy, blockers: str, blocked: tuple[BlockedPod, ...], pods: int, refusal: Refusal | None
) -> DrainRound:
    """Return the last round of a timed-out drain. `drain.onTimeout` decides if the machine is deleted."""
    timeout = format_duration(timedelta(seconds=policy.timeout_seconds))
    # The cause comes first and the remedy last, because a long message loses its middle.
    summary = f"{blockers}; {pods} {'pod is' if pods == 1 else 'pods are'} left after {timeout}"
    last = DrainRound(DrainOutcome.GAVE_UP, blocked=blocked, remaining=summary, refusal=refusal)
    if policy.on_timeout == "Delete":
        return replace(
            last, outcome=DrainOutcome.FORCED, message=f"{summary}; they are deleted with the machine"
        )
    fix = "make the eviction possible"
    if blocked:
        fix = "make the budget allow an eviction (if an operator manages it, see drain.ignoreBudgets)"
    return replace(last, message=describe_timeout(last, f"{fix}, or set drain.onTimeout to Delete"))


def _describe_progress(evict: Sequence[PodState], blockers: str) -> str:
    bare = [pod.full_name for pod in evict if not pod.owner]
    verb = "has" if len(bare) == 1 else "have"
    lost = f"; {abbreviate_list(bare)} {verb} no controller and will not come back"
    subject = "1 pod is" if len(evict) == 1 else f"{len(evict)} pods are"
    return f"{subject} being evicted, {blockers}" + (lost if bare else "")


def _describe_blockers(
    terminating: Sequence[str], blocked: Sequence[BlockedPod], denied: Sequence[Rejection]
) -> str:
    parts = []
    for budget in sorted({entry.budget for entry in blocked}):
        pods = [entry.pod for entry in blocked if entry.budget == budget]
        parts.append(f"PodDisruptionBudget {budget} blocks {abbreviate_list(pods)}")
    if denied:
        more = f" (and {len(denied) - 1} more)" if len(denied) > 1 else ""
        parts.append(denied[0].message[:_MAX_REJECTION_LENGTH] + more)
    if terminating:
        parts.append(
            f"{abbreviate_list(terminating)} {'is' if len(terminating) == 1 else 'are'} still terminating"
        )
    return "; ".join(parts) or "nothing blocks the drain"
