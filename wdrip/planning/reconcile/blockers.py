"""Problems that block wdrip although the API server is healthy, for `wdrip status` and the MasterSet."""

from collections.abc import Iterable, Sequence
from datetime import timedelta

from wdrip.models.api.conditions import Condition, ConditionType, Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.reconcile.memory import Obstacle

_CONDITION_TYPES: dict[str, ConditionType] = {
    Reason.READ_FAILED: ConditionType.API_READABLE,
    Reason.NODE_TERMINATING: ConditionType.NODES_REMOVED,
    Reason.WRITE_REFUSED: ConditionType.WRITES_ACCEPTED,
    Reason.WRITE_FAILED: ConditionType.WRITES_ACCEPTED,
}

FINALIZER_GRACE = timedelta(minutes=1)
"""How long a deleted Node may be terminating before its finalizers are reported."""

MAX_PER_KIND = 5
"""How many failed writes, and how many sets of finalizers, are reported."""


def observed_obstacles(observation: ClusterObservation) -> tuple[Obstacle, ...]:
    """Return the failed reads, and the deleted Nodes that finalizers block."""
    reads = [
        Obstacle(reason=Reason.READ_FAILED, message=error, serious=True)
        for _, error in sorted(observation.unreadable.items())
    ]
    blocked: dict[tuple[str, ...], list[str]] = {}
    for node in observation.nodes or ():
        if node.finalizers and node.deleted is not None and observation.at - node.deleted >= FINALIZER_GRACE:
            blocked.setdefault(node.finalizers, []).append(node.name)
    return (
        *reads,
        *(_finalizer_obstacle(sorted(blocked[key]), key) for key in sorted(blocked)[:MAX_PER_KIND]),
    )


def recovery_obstacles(addons: AddonHealth | None) -> tuple[Obstacle, ...]:
    """Return what is still wrong after the last recovery; serious if it will not resolve itself."""
    if addons is None or addons.ok:
        return ()
    return (
        Obstacle(
            reason=addons.reason, message=addons.message, serious=addons.reason == Reason.ADMISSION_BLOCKS
        ),
    )


def write_obstacles(errors: Iterable[str]) -> tuple[Obstacle, ...]:
    """Return one obstacle per refusing webhook or policy, and per other error. Only refusals are serious."""
    found: dict[str, Obstacle] = {}
    for error in errors:
        refusal = find_refusal(error)
        reason = Reason.WRITE_REFUSED if refusal else Reason.WRITE_FAILED
        denied = refusal is not None and not refusal.unreachable
        obstacle = Obstacle(reason=reason, message=error, serious=refusal is not None, denied=denied)
        found.setdefault(refusal.refuser if refusal else error, obstacle)
    return tuple(found.values())[:MAX_PER_KIND]


def select_write_obstacles(obstacles: Iterable[Obstacle]) -> tuple[Obstacle, ...]:
    return tuple(
        obstacle for obstacle in obstacles if obstacle.reason in (Reason.WRITE_REFUSED, Reason.WRITE_FAILED)
    )


def may_have_been_slow(obstacle: Obstacle) -> bool:
    """True if the failed write may have been slow, because it was not simply denied."""
    return not obstacle.denied


def obstacle_conditions(obstacles: Iterable[Obstacle]) -> list[Condition]:
    """Return the MasterSet's conditions for the obstacles, each with its first message. All are False."""
    found: dict[str, Condition] = {}
    for obstacle in obstacles:
        if kind := _CONDITION_TYPES.get(obstacle.reason):
            condition = Condition(type=kind, status="False", reason=obstacle.reason, message=obstacle.message)
            found.setdefault(kind, condition)
    return list(found.values())


def _finalizer_obstacle(nodes: Sequence[str], finalizers: Sequence[str]) -> Obstacle:
    patch = '{"metadata":{"finalizers":null}}'
    message = (
        f"finalizer {abbreviate_list(finalizers)} blocks the deletion of Node {abbreviate_list(nodes, 1)}; "
        f"check its controller, or run `kubectl patch node {nodes[0]} --type merge -p '{patch}'`"
    )
    return Obstacle(reason=Reason.NODE_TERMINATING, message=message)
