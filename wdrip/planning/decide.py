"""The order of all decisions: from one observation to at most one step.

A decision reads here from top to bottom. What may preempt a running step is decided in `preemption`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from wdrip.models.cluster_config import ClusterConfig
from wdrip.models.decision import Act, Decision, QuorumLost, Settled, Wait, first_of
from wdrip.models.kept_objects import KeptObjects
from wdrip.models.memory import Memory
from wdrip.models.observation import Observed
from wdrip.planning.certificates import plan_certificates, renew_urgent
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.definitions import plan_definitions
from wdrip.planning.evidence import plan_tags, spared
from wdrip.planning.masters.heal import heal_masters
from wdrip.planning.masters.orphans import plan_orphaned_member, plan_orphaned_node
from wdrip.planning.masters.outage import plan_control_plane, plan_corrupt, plan_split
from wdrip.planning.masters.scale import plan_masters
from wdrip.planning.masters.space import plan_defragmentation, plan_full
from wdrip.planning.pools.heal import heal_workers
from wdrip.planning.pools.scale import plan_pools


@dataclass(frozen=True)
class Verdict:
    """The next step, and the decision that the MasterSet's status reports on the masters."""

    chosen: Decision
    masters: Decision


def decide(
    observed: Observed, memory: Memory, config: ClusterConfig, kept: KeptObjects | None = None
) -> Verdict:
    """At most one step for the whole cluster.

    memory: as `refreshed` by this observation. kept: the copy of MasterSet and NodePools, updated from this
    observation.
    """
    plane = ControlPlane(observed.observation, memory, config)
    if (split := plan_split(plane)) is not None:
        return Verdict(split, split)
    if (alarm := plan_corrupt(plane) or plan_full(plane)) is not None:
        chosen = first_of((plan_tags(plane), renew_urgent(plane), plan_control_plane(plane), alarm))
        return Verdict(chosen, chosen)
    growth = plan_masters(plane)
    chosen = first_of(
        (
            # Tags are restored first: a lost quorum would prevent it, and it delays other steps only briefly.
            plan_tags(plane),
            renew_urgent(plane),
            plan_healing(plane),
            plan_definitions(plane, kept),
            growth,
            plan_certificates(plane),
            plan_defragmentation(plane),
            plan_pools(plane, observed.outlooks, _zones(observed, config)),
        )
    )
    # Worker problems do not belong in the MasterSet status.
    masters = first_of((heal_control_plane(plane), growth))
    return Verdict(_after_pause(plane, chosen), masters)


def plan_healing(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """The next healing step: control plane, masters, orphans, workers.

    While the control plane does not answer, nothing else is judged.
    """
    return _heal(plane, *_OF_MASTERS, plan_orphaned_node, heal_workers)


def heal_control_plane(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """The part of `plan_healing` that concerns the masters."""
    return _heal(plane, *_OF_MASTERS)


_Planner = Callable[[ControlPlane], Act | Wait | Settled | None]

_OF_MASTERS: tuple[_Planner, ...] = (plan_orphaned_member, heal_masters)


def _heal(plane: ControlPlane, *planners: _Planner) -> Act | Wait | Settled | QuorumLost:
    decision = plan_control_plane(plane)
    if isinstance(decision, Settled):
        return first_of(spared(plane, plan(plane) or Settled()) for plan in planners)
    return spared(plane, decision)


def _zones(observed: Observed, config: ClusterConfig) -> Sequence[str]:
    zones = tuple(config.iaas.all_zones)
    return tuple(zone for zone in zones if zone in observed.vswitch_ids) if observed.vswitch_ids else zones


def _after_pause(plane: ControlPlane, decision: Decision) -> Decision:
    """The decision, or a wait when the same step on the same subject has just failed.

    Most planners have waits of their own; this one covers steps whose failure no planner handles.
    """
    # The pool planner counts its own failures and retries the first one at once.
    if not isinstance(decision, Act) or decision.target.node_pool or decision.target.launches:
        return decision
    until = plane.pause_until(decision.target.subject, decision.step)
    last = plane.memory.last(decision.target.subject, decision.step)
    if until is None or last is None:
        return decision
    reason = f"{decision.step.value} failed and will be retried: {last.detail or 'no reason given'}"
    return Wait(reason=reason, until=until, condition="StepFailed")
