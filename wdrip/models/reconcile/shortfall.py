"""How close a part of a cluster has come to its declared state, and when."""

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import WorkflowState

IMPAIRED_NODES = "nodes"
"""The subject of the shortfall, and of the stall, of the Nodes that are Ready but reject pods."""


class Shortfall(WorkflowState):
    """The masters, a node pool, or the rest of a cluster, while it is short of its declared state."""

    since: AwareDatetime
    """When it fell short, or last made progress."""
    size: int = 0
    spec: str = ""
    """The declared state: the number of machines, and a value that changes with everything else."""
    distance: int | None = None
    """The fewest changes that have been left to reach that state; None if they could never be counted."""
    leftover: int = 0
    """How much had to go at the last observation, such as outdated machines."""
