from wdrip.models.base.workflow_state import *

Carried = WorkflowState
read_carried = read_workflow_state
