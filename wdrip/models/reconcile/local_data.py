"""The data that exists only on one machine, as a pass observes it and as the memory retains it."""

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState

MAX_NEW_MOUNTS = 100
"""How many mounts wait for the next pass. That pass finds the others if their pods still exist."""


class LocalVolume(WorkflowState):
    """Data that exists only on one Node: a PersistentVolume, or a `hostPath` in a pod's own spec."""

    name: str
    """The name of the PersistentVolume, or the path."""
    claim: str = ""
    """`namespace/name` of the PersistentVolumeClaim; empty for a path."""
    pods: tuple[str, ...] = ()
    """`namespace/name` of the pods that use it on that Node now."""
    by_mount: bool = False
    """True if only a pod's mount ties the volume to the Node, as for a hostPath without node affinity."""
    writer: str = ""
    """For a path, `namespace/name` of the last pod that was seen to mount it."""
    lost: bool = False
    """True if a recovery has restored a state of the cluster that may lack the PersistentVolume."""

    @property
    def is_directory(self) -> bool:
        """True for a `hostPath` in a pod's own spec, which may also be a file or a block device."""
        return not self.claim

    @property
    def is_lasting(self) -> bool:
        """True if no object stands for the data, so that only a user's consent releases its machine."""
        return self.is_directory or self.lost

    def describe(self) -> str:
        """Return e.g. `claim shop/data-db-0 of pod db-0`, or `hostPath /srv/db of pod shop/db-0`."""
        if self.name == FORGOTTEN.name:
            return "whatever pods left before wdrip's memory in the bucket was lost"
        if self.is_directory:
            return f"hostPath {self.name} of pod {self.writer}"
        if self.lost:
            return f"claim {self.claim} from before a recovery"
        pod = f" of pod {self.pods[0].partition('/')[2]}" if self.pods else ""
        return f"claim {self.claim}{pod}"


FORGOTTEN = LocalVolume(name="*")
"""Stands for the directories that a lost memory may have named. Like them, it lasts until a user consents."""


class Mount(WorkflowState):
    """A claim or a directory that a pod was seen to mount on a Node."""

    node: str
    volume: LocalVolume


class NodeData(WorkflowState):
    """What ties workloads to one Node."""

    volumes: tuple[LocalVolume, ...] = ()
    unknown: Text = ""
    """Why the volumes could not be read; empty if they were. `volumes` then has only remembered ones."""
    zonal: bool = False
    """True if a volume can be used only in this Node's zone, such as a cloud disk."""
    unsafe_to_evict: bool = False
    """True if one of its pods has the annotation SAFE_TO_EVICT with the value `false`."""
