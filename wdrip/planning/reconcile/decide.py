"""The order of all decisions: from one observation to at most one step.

Read `decide` from top to bottom. What may preempt a running step is decided in `why_preempted`.

Each planner's step passes a gate, which may turn it into a wait, before it is compared with the others. A
step that has to wait therefore delays nothing else.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, Observed
from wdrip.models.observation.workload import ScalingDecision
from wdrip.models.reconcile.decision import Act, Decision, Gate, QuorumLost, Settled, Target, Wait, first_of
from wdrip.models.reconcile.memory import Memory, Obstacle
from wdrip.models.reconcile.step_kind import Preemption, StepKind
from wdrip.planning.change.rollback import plan_roll_forward
from wdrip.planning.change.sequencer import plan_stage, precedes_healing
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.maintenance_windows import Maintenance
from wdrip.planning.facts.network_check import report_blocked_network
from wdrip.planning.gates.backoff import Pacer
from wdrip.planning.gates.crds import plan_crds
from wdrip.planning.gates.machine_guards import guard_step, plan_tags, require_reads, wait_for_reads
from wdrip.planning.gates.overload import report_overloads
from wdrip.planning.gates.pause import (
    hold_if_paused,
    is_node_pause,
    report_paused_masters,
    spare_paused_nodes,
)
from wdrip.planning.healing.masters import heal_masters
from wdrip.planning.healing.outage import plan_control_plane, plan_corrupt, plan_split
from wdrip.planning.healing.workers import heal_workers
from wdrip.planning.masters.certificates import RENEW_OUTSIDE_WINDOW, plan_certificates, plan_urgent_renewal
from wdrip.planning.masters.leave import plan_orphaned_member, plan_orphaned_node
from wdrip.planning.masters.scale import plan_masters
from wdrip.planning.masters.space import plan_defragmentation, plan_full
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling
from wdrip.planning.pools.scale import plan_pools
from wdrip.planning.rotation.machines import plan_credentials, update_before_harm


@dataclass(frozen=True)
class Plan:
    """The result of `decide`."""

    chosen: Decision
    """The next step, or why there is none."""
    masters: Decision
    """The decision about the masters, for the MasterSet's status."""
    pending: frozenset[str] | None = None
    """See `Pacer.pending`; None if the planners did not run."""
    scaling: Mapping[str, ScalingDecision] = field(default_factory=dict)
    """The autoscaler's decisions by pool name, for the NodePools' status and the memory."""
    deferred: tuple[Obstacle, ...] = ()
    """The work that waits for a maintenance window."""
    waits: tuple[Wait, ...] = ()
    """The waits of all planners, including those that `chosen` does not show."""
    complete: bool = False
    """True if all planners ran, and could read the Nodes and NodePools."""
    stage: Decision = field(default_factory=Settled)
    """The decision about the running change."""
    upkeep: Decision = field(default_factory=Settled)
    """The decision about everything but the masters' number and health, the pools and the change."""

    @property
    def masters_settled(self) -> bool:
        """True if the masters need no step. A wait that only informs the user counts as settled."""
        return isinstance(settle_notice(self.masters), Settled)


def decide(
    observed: Observed,
    memory: Memory,
    config: ClusterConfig,
    stored: StoredObjects | None = None,
    released: str = "",
    *,
    previous: Memory | None = None,
    ignore_specs: bool = False,
    record: ClusterRecord | None = None,
) -> Plan:
    """Choose at most one step for the whole cluster.

    memory: the memory, already updated with this observation.
    stored: the bucket's copy of the MasterSet and NodePools, also updated.
    released: the key of a step whose backoff counts as over, regardless of the time.
    previous: the memory before the update, from which the autoscaler continues.
    ignore_specs: the MasterSet and NodePools still have a backup's values, so no step may depend on them.
    record: provides the running change and the spec of new machines.
    """
    scaling = plan_autoscaling(observed, previous or Memory(), config, record)
    observation = observed.observation
    if ignore_specs:
        observation = observation.model_copy(update={"master_set": None, "node_pools": None, "crds": None})
    plane = ControlPlane(observation, memory, config, record)
    plan = _choose(plane, observed, stored, released, scaling)
    reports = (*report_overloads(plane), *report_blocked_network(memory.network_check))
    plan = replace(plan, waits=(*plan.waits, *reports))
    if memory.pause is None:
        return plan
    # A step that waits for the end of the pause must not hide a lost quorum.
    chosen = plan.masters if isinstance(plan.masters, QuorumLost) else hold_if_paused(memory, plan.chosen)
    return replace(plan, chosen=chosen, masters=hold_if_paused(memory, plan.masters))


def _choose(
    plane: ControlPlane,
    observed: Observed,
    stored: StoredObjects | None,
    released: str,
    scaling: Mapping[str, ScalingDecision],
) -> Plan:
    """Run the planners, and choose the first step in the order of `decisions`, or else a wait.

    Each step first passes `gate`, which turns it into a wait for a paused Node, a failed API read or a
    backoff. During a split brain nothing is planned. During an etcd alarm, only the `urgent` steps,
    the repair of an outage and the alarm's remedy are.
    """
    pacer = Pacer(plane, released)
    gated: list[Decision] = []
    admit = _make_gate(pacer)

    def gate(decision: Decision) -> Decision:
        """Apply the gates and record the result, since a planner returns only one of its machines' waits."""
        admitted = admit(decision)
        gated.append(admitted)
        return admitted

    if (split := plan_split(plane)) is not None:
        return Plan(split, split, None, scaling)
    # Restore tags first: a lost quorum would prevent it, and it delays other steps only briefly.
    urgent = [gate(plan_tags(plane)), gate(plan_urgent_renewal(plane))]
    if (alarm := plan_corrupt(plane) or plan_full(plane)) is not None:
        chosen = first_of((*urgent, gate(plan_control_plane(plane)), gate(alarm)))
        return Plan(chosen, chosen, frozenset(pacer.pending), scaling)
    control_plane, workers = _heal(plane, gate)
    master_scaling = plan_masters(plane, gate)
    maintenance = Maintenance(plane.config.maintenance_windows, plane.at)
    stage = gate(guard_step(plane, plan_roll_forward(plane) or plan_stage(plane, observed.pools)))
    reads = wait_for_reads(plane, ApiRead.NODES, ApiRead.MASTER_SET, ApiRead.NODE_POOLS)
    crds = gate(plan_crds(plane, stored))
    credentials = plan_credentials(plane)
    broken_master, cut_off, outdated_credentials, unreachable = (
        gate(guard_step(plane, decision))
        for decision in (
            credentials.broken_master,
            credentials.cut_off,
            credentials.rollout,
            credentials.unreachable,
        )
    )
    planned_work = tuple(
        # A renewal restarts the control plane, and a defragmentation pauses etcd.
        gate(urgent_work if plane.overloaded else maintenance.admit(work, urgent_work))
        for work, urgent_work in (
            (plan_certificates(plane), plan_certificates(plane, RENEW_OUTSIDE_WINDOW)),
            (plan_defragmentation(plane), plan_defragmentation(plane, urgent=True)),
        )
    )
    decisions = (
        *urgent,
        stage if precedes_healing(plane, stage) else Settled(),
        _only_step(broken_master),
        control_plane,
        _only_step(cut_off),
        *workers,
        reads,
        crds,
        master_scaling,
        *planned_work,
        # Gated once more as a whole, because growing several pools is one step.
        gate(plan_pools(plane, observed.pools, _usable_zones(observed, plane.config), gate, scaling)),
        stage,
        outdated_credentials,
        _only_step(unreachable),
    )
    change = plane.record.change if plane.record else None
    is_rotating = change is not None and change.is_active and change.is_rotation

    def goes_last(decision: Decision) -> bool:
        """True for a wait that may last for days, and must hide no other."""
        # A rotation continues without a paused worker node that is switched off.
        is_skipped = is_rotating and is_node_pause(decision) and decision not in (control_plane, stage)
        # For example, a Node cannot be deleted.
        return is_skipped or (decision in workers and _has_failed(decision))

    chosen = first_of(sorted(decisions, key=goes_last))
    # Problems of worker nodes do not belong in the MasterSet's status.
    masters = first_of(
        (control_plane, wait_for_reads(plane, ApiRead.NODES, ApiRead.MASTER_SET), master_scaling)
    )
    waits = tuple(decision for decision in (*decisions, *gated) if isinstance(decision, Wait))
    pending, deferred = frozenset(pacer.pending), tuple(maintenance.deferred)
    complete = plane.nodes_readable and plane.observation.node_pools is not None
    orphaned_nodes = workers[:1]
    upkeep = first_of((*urgent, *orphaned_nodes, reads, crds, *planned_work, outdated_credentials))
    return Plan(settle_notice(chosen), masters, pending, scaling, deferred, waits, complete, stage, upkeep)


def plan_healing(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """Return the next healing step: control plane, then masters, orphans and worker nodes.

    While the control plane is down, nothing else is considered.
    """
    control_plane, workers = _heal(plane, _make_gate(Pacer(plane)))
    return first_of((control_plane, *workers))


def heal_control_plane(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """Like `plan_healing`, but only for the masters."""
    return _heal(plane, _make_gate(Pacer(plane)))[0]


def _heal(plane: ControlPlane, gate: Gate) -> tuple[Decision, tuple[Decision, ...]]:
    """Return the decision for the control plane, and those for orphaned Nodes and worker nodes."""

    def guard(decision: Decision) -> Decision:
        return gate(guard_step(plane, decision))

    outage = plan_control_plane(plane)
    paused = report_paused_masters(plane.memory, plane.observation)
    if not isinstance(outage, Settled):
        return first_of((paused, guard(outage))), ()
    masters = first_of([guard(plan_orphaned_member(plane) or Settled()), heal_masters(plane, gate), paused])
    return masters, (plan_orphaned_node(plane, guard) or Settled(), heal_workers(plane, gate))


def _make_gate(pacer: Pacer) -> Gate:
    """Return a function that delays a step for new credentials, paused Nodes, failed reads or a backoff."""
    plane = pacer.plane

    def gate(decision: Decision) -> Decision:
        spared = spare_paused_nodes(plane.memory, update_before_harm(plane, decision))
        return pacer.pace(require_reads(plane, spared))

    return gate


def settle_notice(decision: Decision) -> Decision:
    """Return Settled for a wait that only informs the user, so that commands stop waiting."""
    return Settled() if isinstance(decision, Wait) and decision.is_notice else decision


def _only_step(decision: Decision) -> Decision:
    """Return Settled for a wait, where healing explains the machine's state better."""
    return decision if isinstance(decision, Act) else Settled()


def _has_failed(decision: Decision) -> bool:
    return isinstance(decision, Wait) and decision.reason_code == Reason.STEP_FAILED


def _usable_zones(observed: Observed, config: ClusterConfig) -> Sequence[str]:
    """Return the configured zones that have a vSwitch, or all of them if no vSwitch is known."""
    zones = tuple(config.iaas.all_zones)
    return tuple(zone for zone in zones if zone in observed.vswitch_ids) if observed.vswitch_ids else zones


_PLANNERS: Mapping[Preemption, Callable[[ControlPlane], Act | Wait | Settled | QuorumLost]] = {
    Preemption.NEVER: lambda _plane: Settled(),
    Preemption.OUTAGE: plan_control_plane,
    Preemption.MASTERS: heal_control_plane,
    Preemption.HEALING: plan_healing,
}

_ATOMIC_STAGES = (StageKind.UPDATE_STACK, StageKind.WRITE_CONFIG)
"""The stages that are never preempted. A wrong allow-list looks like an outage, but its stage rolls it back.
With a half-written configuration, healing would launch machines that cannot join."""


def why_preempted(plane: ControlPlane, step: Act) -> str:
    """Return why the running step must be preempted; empty if it continues.

    plane: observed while the step runs. An urgent step for the same machines is no reason, because the
    running step handles their problems itself. A lost quorum is a reason whichever machines caused it.
    """
    if step.step is StepKind.RUN_STAGE and plane.record and plane.record.stage_kind in _ATOMIC_STAGES:
        return ""
    urgent = _PLANNERS[step.step.traits.preempted_by](plane)
    if isinstance(urgent, QuorumLost):
        return urgent.reason
    if isinstance(urgent, Act) and not _subjects(urgent.target) & _subjects(step.target):
        return urgent.reason
    return ""


def _subjects(target: Target) -> set[str]:
    return {target.instance_id, *target.instance_ids} - {""}
