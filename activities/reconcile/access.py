"""What a pass reads and writes, behind one interface: the cloud in production, a simulated world in tests."""

from typing import Protocol

from temporalio import activity
from temporalio.exceptions import CancelledError

from activities.observation.cluster import observe
from activities.reconcile.status import StatusTask, write_status
from activities.store.index import read_stored_objects
from activities.store.memory import LoadedMemory, read_memory, write_memory
from activities.store.records import DOCUMENTS, read_record
from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory


class Access(Protocol):
    """Every method may raise WdripError."""

    def record(self, cluster: ClusterKey) -> ClusterRecord:
        """The cluster's record."""

    def save_record(self, record: ClusterRecord, before: ClusterRecord) -> None:
        """Write the record, if it is still as it was `before`."""

    def memory(self, cluster: ClusterKey) -> LoadedMemory:
        """What is remembered of the cluster."""

    def save_memory(self, cluster: ClusterKey, memory: StoredMemory) -> None:
        """Remember this."""

    def objects(self, record: ClusterRecord) -> tuple[StoredObjects | None, bool]:
        """The kept copy of MasterSet and NodePools, None: there is none; and whether the bucket has it."""

    def save_objects(self, record: ClusterRecord, objects: StoredObjects) -> None:
        """Keep this copy."""

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed:
        """Observe everything."""

    def write_status(self, task: StatusTask) -> None:
        """Write status and Events into the cluster's own objects."""


class CloudAccess:
    """The real one. Methods: see `Access`."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def record(self, cluster: ClusterKey) -> ClusterRecord:
        """From this worker's copy while the bucket does not answer."""
        return read_record(self._clients, cluster)

    def save_record(self, record: ClusterRecord, before: ClusterRecord) -> None:
        """As the index has it."""
        _require_wanted()
        if read_record(self._clients, before.key).updated != before.updated:
            raise TemporaryError(f"the record of {record.name} was changed meanwhile")
        text = record.model_dump_json(by_alias=True, indent=2)
        # What could not be written is observed again: nobody must take it for written.
        self._write(record.provider, names.cluster_key(record.name), text, keep=False)

    def memory(self, cluster: ClusterKey) -> LoadedMemory:
        """From this worker's copy while the bucket does not answer."""
        return read_memory(self._clients, cluster)

    def save_memory(self, cluster: ClusterKey, memory: StoredMemory) -> None:
        """In the bucket."""
        _require_wanted()
        write_memory(self._clients, cluster, memory)

    def objects(self, record: ClusterRecord) -> tuple[StoredObjects | None, bool]:
        """By this worker's copy while the bucket is silent."""
        kept = read_stored_objects(self._clients, record)
        key = names.stored_objects_key(record.name)
        return kept, DOCUMENTS.is_stored(self._clients.bucket(record.provider), key)

    def save_objects(self, record: ClusterRecord, objects: StoredObjects) -> None:
        """In the bucket."""
        _require_wanted()
        self._write(record.provider, names.stored_objects_key(record.name), objects.model_dump_json(indent=2))

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed:
        """From every source that answers."""
        return observe(self._clients, record, memory)

    def write_status(self, task: StatusTask) -> None:
        """Only objects whose status changes."""
        _require_wanted()
        write_status(self._clients, task)

    def _write(self, provider: str, key: str, text: str, *, keep: bool = True) -> None:
        DOCUMENTS.write(self._clients.bucket(provider), key, text.encode(), cache_on_failure=keep)


def _require_wanted() -> None:
    """Raise CancelledError when the workflow no longer waits for this pass.

    It may be deleting the cluster, or another pass may have written what it saw since.
    """
    if activity.in_activity() and activity.is_cancelled():
        raise CancelledError("nobody waits for this pass any more")
