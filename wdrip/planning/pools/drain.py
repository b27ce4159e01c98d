"""How a Node is drained before its machine is deleted: which pods to evict now, and when to give up.

* DaemonSet and mirror pods stay: they would come back at once, and they end with the machine. Completed pods
  stay too, and so do those that came back onto the cordoned Node because they tolerate the cordon.
* Pods with an `emptyDir` are evicted like others. Its contents are lost, as they would be at any reschedule;
  the machine is permanently deleted, so waiting would not save them.
* A pod without a controller is evicted too: the person asked for fewer machines. It is named, because nothing
  recreates it.
* Evictions go through the eviction API only, so that the API server enforces the PodDisruptionBudgets.
  Budgets are read here to evict in a good order and to name the one that blocks.
* A rejected eviction is asked for again until the deadline, whoever rejected it: budgets change by the
  second, and what an admission webhook denies now it may allow later.
* When the pods have left, their volumes get some time to be detached.
* Whatever blocks, there is a deadline.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from types import MappingProxyType

from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.observation.workload import BudgetState, NodeLoad, PodState
from wdrip.planning.pools.scheduling import CORDON, selects, tolerates

MAX_EVICTIONS = 20
"""Evictions requested in one round: enough to be quick, few enough not to flood the scheduler."""

DETACH_DEADLINE = timedelta(minutes=2)
"""How long an emptied Node may keep volumes attached. Deleting its machine before they are detached makes the
moved pods wait for Kubernetes' forced detach, six minutes later."""

MIN_RESUMED = timedelta(minutes=1)
"""How long evictions are tried when an interrupted drain is resumed after its deadline."""

_NAMED = 3
"""How many pods a message names."""
_REJECTION = 170
"""Characters of a rejection in a message: enough for a webhook's name and its first words."""


class DrainOutcome(StrEnum):
    """What the round means for the drain as a whole."""

    IN_PROGRESS = "GoesOn"
    EMPTY = "Empty"
    """No pod is left that must be evicted."""
    GAVE_UP = "GaveUp"
    """The deadline has passed: uncordon, keep the machine, retry later."""
    FORCED = "Overruled"
    """The deadline has passed and the pool's policy says to delete the machine with what is left on it."""


@dataclass(frozen=True)
class BlockedPod:
    """A pod that may not be evicted now."""

    pod: str
    """`namespace/name`."""
    budget: str
    """`namespace/name` of the PodDisruptionBudget that forbids it."""


@dataclass(frozen=True)
class DrainRound:
    """What to do in one round, and the message for people."""

    outcome: DrainOutcome
    evict: tuple[PodState, ...] = ()
    """To be evicted now, in this order; the API server may still reject each (429)."""
    blocked: tuple[BlockedPod, ...] = ()
    message: str = ""
    attached: str = ""
    """Of the last round: which volumes were not detached in time; empty if none."""


def must_leave(pod: PodState, cordoned_at: datetime | None = None) -> bool:
    """Whether a drain must wait for this pod. cordoned_at: when the Node was cordoned for it."""
    if pod.mirror or pod.owner == "DaemonSet" or pod.phase in ("Succeeded", "Failed"):
        return False
    came_back = cordoned_at is not None and pod.created > cordoned_at
    return not (came_back and any(tolerates(each, CORDON) for each in pod.tolerations))


def node_load(pods: Iterable[PodState]) -> NodeLoad:
    """The load of the Node whose pods these are."""
    leaving = [pod for pod in pods if must_leave(pod)]
    return NodeLoad(pods=len(leaving), bare=sum(not pod.owner for pod in leaving))


def loads(pods: Iterable[PodState]) -> Mapping[str, NodeLoad]:
    """The load of every Node that has pods, by its name."""
    by_node: dict[str, list[PodState]] = {}
    for pod in pods:
        if pod.node:
            by_node.setdefault(pod.node, []).append(pod)
    return {node: node_load(there) for node, there in by_node.items()}


def plan_drain(
    pods: Sequence[PodState],
    budgets: Sequence[BudgetState],
    policy: DrainPolicy,
    cordoned_at: datetime,
    now: datetime,
    kubelet_answers: bool = True,
    rejected: Mapping[str, str] = MappingProxyType({}),
) -> DrainRound:
    """One round of a drain.

    pods: all of the Node. budgets: all of the cluster. kubelet_answers: False when the Node is not Ready;
    then nothing can confirm that a pod has ended, and an evicted pod counts as gone. rejected: why the last
    round's evictions were rejected, by the pod's full name.
    """
    there = [pod for pod in pods if must_leave(pod, cordoned_at)]
    leaving = tuple(sorted(pod.full_name for pod in there if pod.deleting))
    staying = [pod for pod in there if not pod.deleting]
    if not staying and (not leaving or not kubelet_answers):
        return DrainRound(DrainOutcome.EMPTY, message="no pods are left to evict")
    admitted, blocked = admit(staying, budgets)
    evict = admitted[:MAX_EVICTIONS]
    denied = [rejected[pod.full_name] for pod in admitted if pod.full_name in rejected]
    until = cordoned_at + timedelta(seconds=policy.timeout_seconds)
    if now >= until:
        refusal = find_refusal(denied[0]) if denied and not blocked else None
        if refusal is not None and policy.on_timeout == "Stop":
            message = refusal.describe(
                "the machine stays; make the eviction possible, or set drain.onTimeout to Delete: "
            )
            return DrainRound(DrainOutcome.GAVE_UP, message=message)
        return _ended(policy, _why(leaving, blocked, denied), blocked, len(leaving) + len(staying))
    message = f"{_waits(_why(leaving, blocked, denied), evict)}, until {until:%H:%M:%S} UTC"
    return DrainRound(DrainOutcome.IN_PROGRESS, evict, blocked, message)


def drain_start_time(node: NodeState | None, policy: DrainPolicy, scheduled: datetime) -> datetime:
    """From when the policy's time counts: an interrupted drain keeps its deadline.

    scheduled: when the running step was first scheduled.
    """
    if node is None or node.cordoned is None:
        return scheduled
    earliest = scheduled + MIN_RESUMED - timedelta(seconds=policy.timeout_seconds)
    return min(scheduled, max(node.cordoned, earliest))


def count_attached_volumes(node: NodeState | None, pods: Iterable[PodState]) -> int:
    """How many volumes are still to be detached from a drained Node. pods: those left on it.

    None are awaited from a kubelet that does not answer, nor those of pods that stay, such as a DaemonSet's.
    """
    if node is None or not node.is_ready:
        return 0
    running = (pod for pod in pods if pod.phase not in ("Succeeded", "Failed"))
    in_use = {(pod.namespace, claim) for pod in running for claim in pod.claims}
    return max(0, len(node.volumes_attached) - len(in_use))


def held(pods: Sequence[PodState], budgets: Sequence[BudgetState]) -> tuple[BlockedPod, ...]:
    """The pods of a draining Node whose eviction a budget does not allow now."""
    return admit([pod for pod in pods if must_leave(pod) and not pod.deleting], budgets)[1]


def budgets_of(pod: PodState, budgets: Iterable[BudgetState]) -> list[BudgetState]:
    """The budgets that apply to an eviction of this pod. They do not apply to pods that do not run yet."""
    if pod.phase == "Pending":
        return []
    return [
        budget
        for budget in budgets
        if budget.namespace == pod.namespace
        and budget.selector is not None
        and selects(budget.selector, pod.labels)
    ]


def admit(
    pods: Iterable[PodState], budgets: Sequence[BudgetState]
) -> tuple[tuple[PodState, ...], tuple[BlockedPod, ...]]:
    """The pods that may be evicted together now, in order, and those that may not.

    The least important first, so that pods that others depend on leave last. Each eviction uses up its
    budget.
    """
    allowed = {budget.full_name: budget.disruptions_allowed for budget in budgets}
    evict: list[PodState] = []
    blocked: list[BlockedPod] = []
    for pod in sorted(pods, key=lambda each: (each.priority, each.full_name)):
        holding = _holding(budgets_of(pod, budgets), allowed)
        if holding is None:
            evict.append(pod)
        else:
            blocked.append(BlockedPod(pod.full_name, holding))
    return tuple(evict), tuple(blocked)


def _holding(budgets: Sequence[BudgetState], allowed: dict[str, int]) -> str | None:
    """The budget that forbids an eviction; None, and the eviction counted, when there is none.

    The API server evicts no pod that two budgets cover, whatever they allow.
    """
    if len(budgets) > 1:
        return " and ".join(sorted(budget.full_name for budget in budgets))
    for budget in budgets:
        if allowed[budget.full_name] <= 0:
            return budget.full_name
        allowed[budget.full_name] -= 1
    return None


def _ended(policy: DrainPolicy, why: str, blocked: tuple[BlockedPod, ...], pods: int) -> DrainRound:
    minutes = policy.timeout_seconds / 60
    left = f"after {minutes:g} minutes {pods} {'pod is' if pods == 1 else 'pods are'} left; {why}"
    if policy.on_timeout == "Delete":
        return DrainRound(DrainOutcome.FORCED, (), blocked, f"{left}; they are deleted with the machine")
    first = "make the budget allow an eviction" if blocked else "make the eviction possible"
    remedy = f"the machine stays; {first}, or set drain.onTimeout to Delete"
    return DrainRound(DrainOutcome.GAVE_UP, (), blocked, f"{left}; {remedy}")


def _waits(why: str, evict: tuple[PodState, ...]) -> str:
    bare = [pod.full_name for pod in evict if not pod.owner]
    lost = f"; {_some(bare)} {'has' if len(bare) == 1 else 'have'} no controller and will not come back"
    some = "1 pod is" if len(evict) == 1 else f"{len(evict)} pods are"
    return f"{some} being evicted, {why}" + (lost if bare else "")


def _why(leaving: tuple[str, ...], blocked: tuple[BlockedPod, ...], denied: Sequence[str]) -> str:
    parts = []
    if blocked:
        by_budget: dict[str, list[str]] = {}
        for each in blocked:
            by_budget.setdefault(each.budget, []).append(each.pod)
        parts += [
            f"PodDisruptionBudget {budget} blocks {_some(held)}" for budget, held in sorted(by_budget.items())
        ]
    if denied:
        more = f" (and {len(denied) - 1} more)" if len(denied) > 1 else ""
        parts.append(denied[0][:_REJECTION] + more)
    if leaving:
        parts.append(f"{_some(leaving)} {'is' if len(leaving) == 1 else 'are'} still terminating")
    return "; ".join(parts) or "nothing blocks them"


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return ", ".join(names[:_NAMED]) + more
