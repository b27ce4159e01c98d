"""Decides whether a running step must give way to more urgent work."""

from collections.abc import Collection, Mapping

from wdrip.models.change_state.change import StageKind
from wdrip.models.reconcile.decision import Act, QuorumLost, Target, first_of
from wdrip.models.reconcile.step_kind import Preemption, StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.reconcile.findings import Plan, Work

_URGENT_WORK: Mapping[Preemption, Collection[Work]] = {
    Preemption.NEVER: (),
    Preemption.OUTAGE: (Work.OUTAGE,),
    Preemption.MASTERS: (Work.OUTAGE, Work.HEAL_MASTERS),
    Preemption.HEALING: (Work.OUTAGE, Work.HEAL_MASTERS, Work.ORPHANED_NODES, Work.HEAL_WORKERS),
}

_ATOMIC_STAGES = (StageKind.UPDATE_STACK, StageKind.WRITE_CONFIG)
"""The stages that are never preempted. A wrong allow-list looks like an outage, but its stage rolls it back.
With a half-written configuration, healing would launch machines that cannot join."""


def why_preempted(plane: ControlPlane, plan: Plan, step: Act) -> str:
    """Return why the running step must be preempted; empty if it continues.

    plane, plan: as of an observation during the step. An urgent step for the same machines is no reason,
    because the running step handles their problems itself. A lost quorum is always a reason.
    """
    if step.step is StepKind.RUN_STAGE and plane.record and plane.record.stage_kind in _ATOMIC_STAGES:
        return ""
    work = _URGENT_WORK[step.step.traits.preempted_by]
    urgent = first_of(finding.decision for finding in plan.findings if finding.work in work)
    if isinstance(urgent, QuorumLost):
        return urgent.reason
    if isinstance(urgent, Act) and not _subjects(urgent.target) & _subjects(step.target):
        return urgent.reason
    return ""


def _subjects(target: Target) -> set[str]:
    return {target.instance_id, *target.instance_ids} - {""}
