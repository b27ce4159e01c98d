from wdrip.models.api.conditions import Reason
from wdrip.models.observation.addon import *

ADMISSION_BLOCKS = Reason.ADMISSION_BLOCKS.value
unknown = addons_unknown
unfinished = recovery_unfinished
