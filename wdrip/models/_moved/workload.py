from wdrip.models.observation.workload import *

ATTACHED = ATTACHABLE_VOLUMES_PREFIX
NodeRoom = NodeCapacity
ScaleVerdict = ScalingDecision
PoolOutlook = PoolObservation
