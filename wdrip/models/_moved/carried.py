from wdrip.models.base.workflow_state import *
