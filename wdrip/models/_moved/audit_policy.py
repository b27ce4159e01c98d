from wdrip.models.config.audit_policy import *
