"""Maintains a continuous backup: records the deltas' hashes, marks base snapshots and exports metrics."""

import hashlib
from collections.abc import Collection
from contextlib import suppress

from temporalio import activity

from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, WdripError
from wdrip.models.backup.index import BackupEntry, BackupIndex, SnapshotFacts
from wdrip.models.backup.requests import UploadedSnapshot
from wdrip.models.backup.timeline import Recording
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.backup.lineage import is_other_branch, list_ends
from wdrip.planning.backup.timeline import Timeline
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import MANIFEST_DELTAS, record_hashes
from wdrip.store.timeline import TimelineStore

_BACKUP_SECONDS = 180
_CHECK_SECONDS = 5
"""How long a backup and a health check may spend on recording hashes. The next one continues."""


def record_new_deltas(clients: Clients, record: ClusterRecord) -> None:
    """Store the hashes of the deltas since the last backup, even if continuous backup is now off."""
    _try_recording(_open(clients, record), _BACKUP_SECONDS)


def has_gone_back(clients: Clients, record: ClusterRecord, date: str, snapshot: UploadedSnapshot) -> bool:
    """True if the new snapshot lacks data that its history already has, because etcd went back to older data.

    False if that cannot be checked. A recovery checks it again, so the two branches are never mixed.
    """
    facts = snapshot.facts
    try:
        store = _open(clients, record)
        earlier = (entry for entry in store.index.entries if entry.date < date and entry.good)
        previous = next((entry for entry in earlier if entry.history == facts.history), None)
        if previous is None or not facts.history:
            return False
        # This marks where the deltas fork, if they do.
        _try_recording(store, _CHECK_SECONDS)
        of_previous = store.read_snapshot_lineage(previous)
        # A snapshot of 0.5.0 has no lineage. Only a member without a quorum can lag behind it.
        is_behind = not of_previous and _had_quorum(facts) and facts.revision < previous.revision
        lineages = [of_previous, *map(store.read_lineage, list_ends(store.load(), previous))]
        has_forked = is_behind or any(is_other_branch(snapshot.lineage, other) for other in lineages)
    except WdripError as error:
        activity.logger.warning("backup %s was not compared with the deltas before it: %s", date, error)
        return False
    if has_forked:
        activity.logger.warning("etcd has gone back to older data, so backup %s begins a new history", date)
    return has_forked


def is_lagging(clients: Clients, record: ClusterRecord, snapshot: UploadedSnapshot, revision: int) -> bool:
    """True if a survivor's snapshot would hide newer data, and not because etcd has gone back since.

    revision: that of the newest backup.
    """
    facts = snapshot.facts
    if _had_quorum(facts):
        return False
    store = _open(clients, record)
    newest = next((entry for entry in store.index.entries if entry.good), None)
    if newest is None:
        return False
    if facts.revision < revision:
        return not is_other_branch(snapshot.lineage, store.read_snapshot_lineage(newest))
    # A history begins only after its first snapshot is uploaded. A member that stopped meanwhile names the
    # abandoned one, so the new deltas would not continue its snapshot. If they are unreadable, it is needed.
    if snapshot.lineage and newest.history not in ("", facts.history):
        with suppress(WdripError):
            if chain := store.load().find_chain(newest.history, facts.revision):
                return not is_other_branch(snapshot.lineage, store.read_lineage(chain.spans[-1]))
    return False


def _had_quorum(facts: SnapshotFacts) -> bool:
    return bool(facts.marker) or facts.live_keys is not None


def has_mixed_deltas(clients: Clients, record: ClusterRecord) -> bool:
    """True if continuous backup is on and etcd is split, so that the deltas of both sides may be mixed."""
    # The backup must not fail just because this version cannot read the stored observations.
    with suppress(PermanentError):
        return bool(record.config.backup.continuous) and read_memory(clients, record.key).memory.split
    return False


def read_timeline(clients: Clients, record: ClusterRecord, index: BackupIndex) -> Timeline:
    """Return the timeline for a health check; it is empty without continuous backup."""
    if not record.config.backup.continuous:
        # Hash any last deltas: the recorders upload for some seconds after they are turned off.
        _try_recording(_open(clients, record, index), _CHECK_SECONDS)
        return Timeline()
    store = _open(clients, record, index)
    # Collect the new deltas in a manifest now. If that waited hours for the next backup, every check and
    # `wdrip status` would list thousands of them.
    deltas = [delta for found in store.list_unrecorded() for delta in found.deltas]
    # A recorder's first delta has no duration. Only reading it shows whether etcd has gone back meanwhile.
    if len(deltas) >= MANIFEST_DELTAS or any(delta.started_at == delta.ended_at for delta in deltas):
        _try_recording(store, _CHECK_SECONDS)
    return store.load()


def digest_settings(bucket: Bucket, source: ClusterRecord, entry: BackupEntry) -> str:
    """Hash the versions, settings and secrets that are needed to open a new backup.

    source: the cluster record that is stored with the backup.
    """
    settings = f"{entry.kubernetes_version} {entry.etcd_version} {source.config.kubernetes.model_dump_json()}"
    # During a change, the transitional settings also determine which data an API server can read.
    settings += source.transition.model_dump_json() if source.transition else ""
    secrets = bucket.get(names.backup_secrets_key(entry.name, entry.date)) or b""
    return hashlib.sha256(settings.encode() + secrets).hexdigest()[:16]


def mark_bases(store: BackupStore, entries: Collection[BackupEntry], bases: Collection[str]) -> None:
    """Mark the backups whose date is in `bases` as kept only for point-in-time recovery; unmark the rest."""
    for known in entries:
        is_outdated = known.base_only != (known.date in bases)
        # The entry is read again, because a drill or a copy may have changed it.
        if is_outdated and (entry := store.entry(known.date)):
            store.write_entry(entry.model_copy(update={"base_only": entry.date in bases}))


def record_range_metrics(cluster: str, recording: Recording) -> None:
    """Export the start of the newest range and the time of the newest delta."""
    start = recording.ranges[-1].start if recording.ranges else None
    for name, description, time in (
        (names.METRIC_RECOVERABLE_SINCE, "When the newest recoverable range begins", start),
        (names.METRIC_NEWEST_DELTA, "When the newest delta ends", recording.newest_delta),
    ):
        if time is not None:
            gauge = activity.metric_meter().create_gauge(name, f"{description}, seconds since 1970", "s")
            gauge.set(int(time.timestamp()), {"cluster": cluster})


def _open(clients: Clients, record: ClusterRecord, index: BackupIndex | None = None) -> TimelineStore:
    bucket = clients.bucket(record.provider)
    secrets = BackupSecrets(clients.provider(record.provider), bucket, record.name)
    return TimelineStore(bucket, record.name, record.uid, index, secrets.list_delta_keys)


def _try_recording(store: TimelineStore, seconds: float) -> None:
    """Record the hashes of new deltas. A failure is only logged, so that the caller can continue."""
    # There are no deltas unless a snapshot was taken with continuous backup, which sets its `history`.
    if not any(entry.history for entry in store.index.entries):
        return
    try:
        record_hashes(store, seconds)
    except WdripError as error:
        activity.logger.warning("the hashes of the newest deltas were not recorded: %s", error)
