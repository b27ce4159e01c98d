from wdrip.models.config.audit_policy import *

MOST_CHARACTERS = MAX_CHARACTERS
