from wdrip.models.api.conditions import Reason
from wdrip.models.config.quorum_loss import *

APPROVAL_NEEDED = Reason.APPROVAL_NEEDED.value
