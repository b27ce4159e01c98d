"""The state of the check that pods reach each other across Nodes."""

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import WorkflowState


class NetworkCheck(WorkflowState):
    """The latest probe of the pod network, and what the probes have shown."""

    requested: AwareDatetime
    instance_id: str
    """The worker node that runs it."""
    invocation: str = ""
    """Its invocation id in Cloud Assistant, until it has ended."""
    passed: bool = False
    """True once a probe has succeeded. No other follows."""
    failures: int = 0
    """How many probes in a row have failed."""
    between: tuple[str, str] = ("", "")
    """The worker node's instance id and the master's address in the latest failure."""
