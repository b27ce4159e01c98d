"""The memory of a cluster, as stored in the bucket."""

from dataclasses import dataclass

from activities.store.records import DOCUMENTS
from activities.support.clients import Clients
from wdrip import names
from wdrip.models.base.stored import is_json, read_stored
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory


@dataclass(frozen=True)
class LoadedMemory:
    """The memory as it was read."""

    document: StoredMemory | None
    """None: nothing is remembered."""
    stored: bool = True
    """Whether the bucket has it; otherwise writing it has failed."""
    fresh: bool = True
    """Whether the bucket gave it now; otherwise it is what this worker last knew."""

    @property
    def memory(self) -> Memory:
        """An empty one when nothing is remembered."""
        return self.document.memory if self.document else Memory()


def read_memory(clients: Clients, cluster: ClusterKey) -> LoadedMemory:
    """What is remembered of this very cluster; nothing when the document is damaged.

    Raises TemporaryError when the bucket does not answer, PermanentError when it is not understood.
    """
    key = names.memory_key(cluster.name)
    found = DOCUMENTS.read(clients.bucket(cluster.provider), key)
    if found.content is None or not is_json(found.content):
        # Half a document is none; what a newer version wrote is not touched.
        return LoadedMemory(None, found.stored, found.fresh)
    kept = read_stored(StoredMemory, found.content, key)
    return LoadedMemory(kept if kept.cluster_uid == cluster.uid else None, found.stored, found.fresh)


def write_memory(clients: Clients, cluster: ClusterKey, memory: StoredMemory) -> None:
    """Write the memory. Raises TemporaryError when the bucket does not answer."""
    key, text = names.memory_key(cluster.name), memory.model_dump_json()
    DOCUMENTS.write(clients.bucket(cluster.provider), key, text.encode())
