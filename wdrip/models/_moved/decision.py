from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile import decision
from wdrip.models.reconcile.decision import *

Gate = decision.Gate
REFUSED = Reason.REFUSED.value
REPLICAS_REFUSED = Reason.REPLICAS_REFUSED.value
NO_MASTER_SET = Reason.NO_MASTER_SET.value
STRAY_MACHINES = Reason.STRAY_MACHINES.value
NOT_SEEN_YET = Reason.NOT_SEEN_YET.value
LAUNCH_FAILED = Reason.LAUNCH_FAILED.value
QUOTA_EXCEEDED = Reason.QUOTA_EXCEEDED.value
