"""The order of all decisions: from one observation to at most one step.

A decision reads here from top to bottom. What may preempt a running step is decided in `preemption`.

Each subject's step passes a gate before it is compared with the others. A step that has to wait therefore
holds up nothing but itself.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, Observed
from wdrip.models.reconcile.decision import Act, Decision, Gate, QuorumLost, Settled, Wait, first_of
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.certificates import plan_certificates, plan_urgent_renewal
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.crds import plan_crds
from wdrip.planning.failed_reads import require_reads, wait_for_reads
from wdrip.planning.machine_guards import guard_step, plan_tags
from wdrip.planning.masters.heal import heal_masters
from wdrip.planning.masters.orphans import plan_orphaned_member, plan_orphaned_node
from wdrip.planning.masters.outage import plan_control_plane, plan_corrupt, plan_split
from wdrip.planning.masters.scale import plan_masters
from wdrip.planning.masters.space import plan_defragmentation, plan_full
from wdrip.planning.pacing import STEP_FAILED, Pacer
from wdrip.planning.pools.heal import heal_workers
from wdrip.planning.pools.scale import plan_pools


@dataclass(frozen=True)
class Plan:
    """The next step, and the decision that the MasterSet's status reports on the masters."""

    chosen: Decision
    masters: Decision
    pending: frozenset[str] | None = None
    """See `Pacer.pending`; None: the planners were not asked."""


def decide(
    observed: Observed,
    memory: Memory,
    config: ClusterConfig,
    kept: StoredObjects | None = None,
    released: str = "",
) -> Plan:
    """At most one step for the whole cluster.

    memory: as `refreshed` by this observation. kept: the copy of MasterSet and NodePools, updated from this
    observation. released: see `Pacer.released`.
    """
    plane = ControlPlane(observed.observation, memory, config)
    pacer = Pacer(plane, released)
    gate = _gate(pacer)
    if (split := plan_split(plane)) is not None:
        return Plan(split, split)
    # Tags are restored first: a lost quorum would prevent it, and it delays other steps only briefly.
    urgent = [gate(plan_tags(plane)), gate(plan_urgent_renewal(plane))]
    if (alarm := plan_corrupt(plane) or plan_full(plane)) is not None:
        chosen = first_of((*urgent, gate(plan_control_plane(plane)), gate(alarm)))
        return Plan(chosen, chosen, frozenset(pacer.pending))
    control_plane, workers = _heal(plane, gate)
    growth = plan_masters(plane, gate)
    decisions = (
        *urgent,
        control_plane,
        *workers,
        wait_for_reads(plane, ApiRead.NODES, ApiRead.MASTER_SET, ApiRead.NODE_POOLS),
        gate(plan_crds(plane, kept)),
        growth,
        gate(plan_certificates(plane)),
        gate(plan_defragmentation(plane)),
        # Again for the whole, since the growth of several pools is one step.
        gate(plan_pools(plane, observed.pools, _zones(observed, config), gate)),
    )
    # A Node that cannot be deleted may stay for days, and must not hide what else is waited for.
    chosen = first_of(sorted(decisions, key=lambda decision: decision in workers and _has_failed(decision)))
    # Worker problems do not belong in the MasterSet status.
    masters = first_of((control_plane, wait_for_reads(plane, ApiRead.NODES, ApiRead.MASTER_SET), growth))
    return Plan(chosen, masters, frozenset(pacer.pending))


def plan_healing(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """The next healing step: control plane, masters, orphans, workers.

    While the control plane does not answer, nothing else is judged.
    """
    control_plane, workers = _heal(plane, _gate(Pacer(plane)))
    return first_of((control_plane, *workers))


def heal_control_plane(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """The part of `plan_healing` that concerns the masters."""
    return _heal(plane, _gate(Pacer(plane)))[0]


def _heal(plane: ControlPlane, gate: Gate) -> tuple[Decision, tuple[Decision, ...]]:
    """The decision on the control plane, and those on orphaned Nodes and on workers."""

    def guarded(decision: Decision) -> Decision:
        return gate(guard_step(plane, decision))

    outage = plan_control_plane(plane)
    if not isinstance(outage, Settled):
        return guarded(outage), ()
    masters = first_of([guarded(plan_orphaned_member(plane) or Settled()), heal_masters(plane, gate)])
    return masters, (plan_orphaned_node(plane, guarded) or Settled(), heal_workers(plane, gate))


def _gate(pacer: Pacer) -> Gate:
    return lambda decision: pacer.pace(require_reads(pacer.plane, decision))


def _has_failed(decision: Decision) -> bool:
    return isinstance(decision, Wait) and decision.condition == STEP_FAILED


def _zones(observed: Observed, config: ClusterConfig) -> Sequence[str]:
    zones = tuple(config.iaas.all_zones)
    return tuple(zone for zone in zones if zone in observed.vswitch_ids) if observed.vswitch_ids else zones
