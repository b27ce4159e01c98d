"""Reads and writes a cluster's memory: what one reconcile pass stores in the bucket for the next."""

import json
import logging
from contextlib import suppress
from dataclasses import dataclass

from activities.store.records import DOCUMENTS
from activities.support.clients import Clients
from wdrip import names
from wdrip.models.base.stored import NotUnderstoodError, is_json, read_stored
from wdrip.models.cluster.record import ClusterKey, ClusterRecord
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class LoadedMemory:
    """The result of reading the memory. For `stored` and `fresh`, see `Document`."""

    document: StoredMemory | None
    """None if the cluster has no memory yet, or has lost it."""
    stored: bool = True
    fresh: bool = True

    @property
    def memory(self) -> Memory:
        return self.document.memory if self.document else Memory()

    @property
    def version(self) -> int:
        return self.document.version if self.document else 0


def read_memory(clients: Clients, cluster: ClusterKey, *, overwrites: bool = False) -> LoadedMemory:
    """Read the cluster's memory. A truncated document, or another cluster's, counts as none.

    If the bucket has lost it, this worker's last copy is returned, and the next pass stores that again.

    overwrites: the caller writes a new memory, so an unreadable one stops no healing. Only its local
        data is kept, which no observation could bring back.

    Raises TemporaryError if the bucket is unreachable, and PermanentError if the document is not understood.
    """
    key = names.memory_key(cluster.name)
    raw = DOCUMENTS.read(clients.bucket(cluster.provider), key, outlives_object=True)
    if raw.content is None:
        return LoadedMemory(None, raw.stored, raw.fresh)
    try:
        document = read_stored(StoredMemory, raw.content, key)
    except NotUnderstoodError as error:
        if is_json(raw.content) and not overwrites:
            raise
        _log.warning("%s; it is discarded", error)
        salvaged = _keep_local_data(raw.content)
        return LoadedMemory(
            salvaged if salvaged and salvaged.cluster_uid == cluster.uid else None, False, raw.fresh
        )
    return LoadedMemory(document if document.cluster_uid == cluster.uid else None, raw.stored, raw.fresh)


def _keep_local_data(content: bytes) -> StoredMemory | None:
    with suppress(ValueError, LookupError, TypeError):
        stored = json.loads(content)
        return StoredMemory.model_validate(
            {**stored, "memory": {"local_data": stored["memory"]["local_data"]}}
        )
    return None


def read_held_machines(clients: Clients, record: ClusterRecord) -> set[str]:
    """Return the ids of the machines that are kept only for their local data: held and retired ones."""
    tags = {names.TAG_CLUSTER_UID: record.uid, names.TAG_ROLE: names.ROLE_RETIRED}
    retired = clients.ecs(record.provider).instances(tags=tags)
    return {*read_memory(clients, record.key).memory.held, *(machine.instance_id for machine in retired)}


def write_memory(clients: Clients, cluster: ClusterKey, memory: StoredMemory) -> None:
    """Write the cluster's memory. Raises TemporaryError if the bucket is unreachable."""
    key, text = names.memory_key(cluster.name), memory.model_dump_json()
    DOCUMENTS.write(clients.bucket(cluster.provider), key, text.encode())
