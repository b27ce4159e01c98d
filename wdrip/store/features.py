"""Reads the stored documents that show which features clusters use. This needs no running worker."""

from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError
from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupIndex
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import WdripConfig
from wdrip.models.keys import KeyIndex
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.backup.lineage import follows_abandoned_history
from wdrip.planning.worker_versions.features import StoredCluster
from wdrip.store.backups import BackupStore, list_backed_up_clusters
from wdrip.store.keys.index import read_index

_PARALLEL_READS = 10

_log = getLogger(__name__)


def read_stored_clusters(
    load_config: Callable[[], WdripConfig], clusters: Collection[str]
) -> dict[str, list[StoredCluster | str]]:
    """Return, by cluster name, its documents in each provider's bucket, or why they cannot be read.

    One Temporal namespace may serve several providers, and a workflow's id does not say which.
    """
    documents: dict[str, list[StoredCluster | str]] = {name: [] for name in clusters}
    problems = []
    try:
        config = load_config()
    except WdripError as error:
        return {name: [str(error)] for name in clusters}
    for entry in config.file.providers:
        try:
            bucket = Bucket(config.provider(entry.name))
            indexed = {info.key for info in bucket.list(names.CLUSTERS_PREFIX)}
            keys = read_index(bucket)
        except WdripError as error:
            problems.append(str(error))
            continue
        present = [name for name in clusters if names.cluster_key(name) in indexed]
        with ThreadPoolExecutor(_PARALLEL_READS) as pool:
            results = pool.map(partial(_read_cluster, bucket, keys), present)
            for name, stored in zip(present, results, strict=True):
                documents[name].append(stored)
    missing = problems[0] if problems else f"no bucket of {config.path} has the cluster's index entry"
    return {name: stored or [missing] for name, stored in documents.items()}


def list_deleted_rotated_clusters(load_config: Callable[[], WdripConfig]) -> list[str]:
    """Return the deleted clusters that have left backups from after a rotation. Warn about a failed read."""
    found: list[str] = []
    with _warn_if_unreadable():
        config = load_config()
        for entry in config.file.providers:
            with _warn_if_unreadable():
                bucket = Bucket(config.provider(entry.name))
                indexed = {info.key for info in bucket.list(names.CLUSTERS_PREFIX)}
                for name in list_backed_up_clusters(bucket):
                    with _warn_if_unreadable():
                        if names.cluster_key(name) not in indexed and _read_is_rotated(bucket, name):
                            found.append(name)
    return found


@contextmanager
def _warn_if_unreadable() -> Iterator[None]:
    try:
        yield
    except WdripError as error:
        _log.warning("the backups of deleted clusters were not checked for a rotation: %s", error)


def _read_cluster(bucket: Bucket, keys: KeyIndex | None, name: str) -> StoredCluster | str:
    """Return the cluster's stored documents, or a message that says why they cannot be read."""
    record_key, objects_key = names.cluster_key(name), names.stored_objects_key(name)
    try:
        entry, copy = bucket.get(record_key), bucket.get(objects_key)
        if entry is None:
            return f"{record_key} is gone"
        record = read_stored(ClusterRecord, entry, record_key)
        objects = None if copy is None else read_stored(StoredObjects, copy, objects_key)
    except WdripError as error:
        return str(error)
    # Ignore what an earlier cluster of the same name has left.
    objects = objects if objects and objects.cluster_uid == record.uid else None
    stored = _with_backups(bucket, StoredCluster(record, objects, keys))
    if (memory := _read_memory(bucket, record)) is None:
        return replace(stored, has_paused_nodes=None, has_held_machines=None)
    held = any(action.reason == Reason.MACHINE_HELD for action in memory.actions_needed)
    return replace(stored, has_paused_nodes=bool(memory.paused_machines), has_held_machines=held)


def _with_backups(bucket: Bucket, cluster: StoredCluster) -> StoredCluster:
    try:
        index = BackupStore(bucket, cluster.record.name).index()
    except WdripError:
        return replace(cluster, has_rotated_backups=None, has_abandoned_history=None)
    is_abandoned = follows_abandoned_history(index.of_cluster(cluster.record.uid).entries)
    return replace(cluster, has_rotated_backups=_is_rotated(index), has_abandoned_history=is_abandoned)


def _read_is_rotated(bucket: Bucket, name: str) -> bool:
    return _is_rotated(BackupStore(bucket, name).index())


def _is_rotated(index: BackupIndex) -> bool:
    return any(entry.trust_serial for entry in index.entries)


def _read_memory(bucket: Bucket, record: ClusterRecord) -> Memory | None:
    """Return the cluster's stored memory: an empty one if there is none, and None if it cannot be read."""
    key = names.memory_key(record.name)
    try:
        content = bucket.get(key)
        stored = None if content is None else read_stored(StoredMemory, content, key)
    except WdripError:
        return None
    return stored.memory if stored is not None and stored.cluster_uid == record.uid else Memory()
