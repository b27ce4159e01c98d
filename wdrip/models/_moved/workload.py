from wdrip.models.base.renamed import alias_members
from wdrip.models.observation.workload import *

ATTACHED = ATTACHABLE_VOLUMES_PREFIX
NodeRoom = NodeCapacity
ScaleVerdict = ScalingDecision

alias_members(NodeCapacity, stays="scale_down_disabled")
alias_members(UnplacedPod, why="message")
alias_members(ScalingDecision, in_vain="unhelped_pods", bound="required_zones")


class PoolOutlook(PoolObservation):
    """A pool's observation together with the autoscaler's decision, which the planners now keep apart."""

    scale: ScalingDecision | None = None


alias_members(PoolOutlook, measured="allocatable", changed="spec_changed")
