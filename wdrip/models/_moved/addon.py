from wdrip.models.api.conditions import Reason
from wdrip.models.base.renamed import alias_parameters
from wdrip.models.observation.addon import *

ADMISSION_BLOCKS = Reason.ADMISSION_BLOCKS.value
unknown = alias_parameters(why="error")(addons_unknown)
unfinished = recovery_unfinished
