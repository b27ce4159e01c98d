"""The facts about a pool that one observation passes to the next, through the memory."""

from typing import Self

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import WorkflowState


class AcceptedSpec(WorkflowState):
    """The last spec of a pool that wdrip did not refuse."""

    spec: str
    """As JSON, because another version of wdrip may not be able to parse it."""
    size: int
    """How many machines the pool was to have."""


class Baseline(WorkflowState):
    """Where the requirements for a pool's machines came from; see `wdrip/planning/pools/baseline.py`."""

    found: tuple[str, ...] = ()
    """Those that were in place when wdrip first saw the pool, or that a recovery has brought back."""
    edited: tuple[str, ...] = ()
    """The others. Their rollout continues after a recovery that leaves them in place."""
    request: str = ""
    """The pool's `id` and `strategy`, to notice an edit of them; empty without a `strategy`."""
    is_recovering: bool = False
    """True from a recovery until the pool's final spec has been observed."""

    def after_recovery(self) -> Self:
        return self.model_copy(update={"is_recovering": True})


class SpotVolume(WorkflowState):
    """A local volume on a spot instance."""

    instance_id: str
    name: str
    claim: str
    """`namespace/name` of its PersistentVolumeClaim; empty for a pod's own hostPath, which `name` has."""
    created: AwareDatetime | None = None
    """Tells it from a later volume of the same name."""
    by_mount: bool = False
    """See `LocalVolume.by_mount`."""
    lost: AwareDatetime | None = None
    """When wdrip noticed that the machine is gone; None while it exists."""


class SpotVolumes(WorkflowState):
    """The local volumes that are, or were, on a pool's spot instances."""

    read: AwareDatetime
    volumes: tuple[SpotVolume, ...] = ()
