"""How far wdrip has got with looking for local data on all Nodes. See `activities/observation/mounts.py`."""

from pydantic import AwareDatetime, Field

from wdrip.models.base.workflow_state import WorkflowState


class Survey(WorkflowState):
    """What was last read, so that the next pass reads only what has changed."""

    digests: dict[str, str] = Field(default_factory=dict)
    """A digest of the names of each Node's pods when these pods were read, the latest read last."""
    listed: AwareDatetime | None = None
    """When the names of all pods were listed; None in a small cluster, in which every pass lists them."""
    located: AwareDatetime | None = None
    """When the periodic read of all PersistentVolumes last succeeded."""
