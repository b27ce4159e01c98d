"""How close the masters or a pool have come to their declared state, and when."""

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import WorkflowState


class Shortfall(WorkflowState):
    """A group of machines that is short of its declared state."""

    since: AwareDatetime
    """When the group fell short, or last made progress."""
    distance: int = 0
    """The fewest changes of machines that have separated it from its declared state since it fell short."""
