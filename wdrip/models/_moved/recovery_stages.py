from wdrip.models.recovery.stages import *
