from wdrip.models.recovery.stages import *

stages_of = list_stages
missing_before = missing_prerequisites
