"""What is urgent enough to preempt the running step."""

from collections.abc import Callable, Mapping

from wdrip.models.change.change import StageKind
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.step_kind import Preemption, StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.healing.outage import plan_control_plane
from wdrip.planning.reconcile.decide import heal_control_plane, plan_healing

_PLANNERS: Mapping[Preemption, Callable[[ControlPlane], Act | Wait | Settled | QuorumLost]] = {
    Preemption.NEVER: lambda _plane: Settled(),
    Preemption.OUTAGE: plan_control_plane,
    Preemption.MASTERS: heal_control_plane,
    Preemption.HEALING: plan_healing,
}

_WHOLE_STAGES = (StageKind.UPDATE_STACK, StageKind.WRITE_CONFIG)
"""A wrong allow-list looks like an outage, and its stage takes it back. After half a configuration, healing
would launch machines that cannot join."""


def why_preempted(plane: ControlPlane, step: Act) -> str:
    """Return why the running step must be preempted; empty if it continues.

    plane: observed while the step runs. The step handles problems of its own machines, unless the quorum is
    lost.
    """
    if step.step is StepKind.RUN_STAGE and plane.record and plane.record.stage_kind in _WHOLE_STAGES:
        return ""
    urgent = _PLANNERS[step.step.traits.preempted_by](plane)
    if isinstance(urgent, QuorumLost):
        return urgent.reason
    if isinstance(urgent, Act) and not _subjects(urgent.target) & _subjects(step.target):
        return urgent.reason
    return ""


def _subjects(target: Target) -> set[str]:
    return {target.instance_id, *target.instance_ids} - {""}
