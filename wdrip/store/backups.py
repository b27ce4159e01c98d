"""A cluster's backups in the bucket: their entries, the index, and the claims on dates.

The source of truth is the entry beside each snapshot. The index lists all entries in one object and is
rewritten whenever one is added or removed, so a lost index can be rebuilt. An entry that this version cannot
parse, or that is not signed, is listed by its date, and never counts as missing.
"""

import json
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from logging import getLogger
from typing import Any

from pydantic import ValidationError

from wdrip import names
from wdrip.clients.oss import Bucket, ObjectInfo
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupEntry, BackupIndex, FailedDrills, Verification
from wdrip.models.backup.last_recovery import LastRecovery, last_recovery_key
from wdrip.models.backup.requests import BackupClaim
from wdrip.models.base.stored import NotUnderstoodError, is_json, read_stored
from wdrip.planning.backup.schedule import next_date
from wdrip.store.documents import read_document

_log = getLogger(__name__)

IN_FLIGHT = timedelta(hours=2)
"""How long a hold, or a claim without an entry, counts as in progress: far longer than a backup or drill."""

_PARALLEL_READS = 8
"""Each backup reads all entries several times, and a cluster has about sixty."""

_MAX_REWRITES = 5
"""Limit of index rewrites after concurrent changes of the entries, which are rare."""


class BackupStore:
    def __init__(self, bucket: Bucket, cluster: str, *, indexed: bool = True) -> None:
        """indexed: False for the second bucket, which has no index because nothing there is overwritten."""
        self._bucket = bucket
        self._cluster = cluster
        self.indexed = indexed

    @property
    def bucket(self) -> Bucket:
        return self._bucket

    def index(self) -> BackupIndex:
        """Return the backups, newest first; from their entries if the index is missing or damaged."""
        return self.inspect_index()[0]

    def inspect_index(self) -> tuple[BackupIndex, str]:
        """Return the backups, and why the stored index is unusable; "" if it is intact or not needed yet."""
        stored, problem = self._read_index()
        if stored is None or problem:
            index = self._refresh_index(stored, known=(), dates=self._entry_dates())
            has_no_backups = stored is None and index == BackupIndex()
            return index, "" if has_no_backups else problem
        # This version may be able to parse entries that the index's writer could not.
        return self._refresh_index(stored, known=stored.entries, dates=stored.not_understood), ""

    def scan_entries(self) -> BackupIndex:
        """Build the index from the backups' entries, ignoring those in the stored index."""
        stored, _ = self._read_index()
        return self._refresh_index(stored, known=(), dates=self._entry_dates())

    def unreadable_dates(self) -> tuple[str, ...]:
        """Return the dates of the entries that this version cannot parse, newest first. Ignores the index."""
        dates = self._entry_dates()[::-1]
        with ThreadPoolExecutor(_PARALLEL_READS) as pool:
            readable = pool.map(self._is_readable, dates)
            return tuple(date for date, is_readable in zip(dates, readable, strict=True) if not is_readable)

    def sizes(self) -> dict[str, int]:
        """Return the size in bytes of every backup object, by key."""
        return {info.key: info.size for info in self._list_objects()}

    def entry(self, date: str) -> BackupEntry | None:
        """Return a backup's entry, or None. Raises NotUnderstoodError if it cannot be parsed or verified."""
        content = None
        try:
            content = read_document(self._bucket, names.backup_entry_key(self._cluster, date))
            return None if content is None else self._parse_entry(date, content)
        except NotUnderstoodError:
            if content is not None and is_json(content):
                # The entry may be intact, and written by a newer wdrip.
                raise
            # The entry is damaged or forged, so use the index's copy of it.
            index, _ = self._read_index()
            if index is None or (copy := index.find_entry(date)) is None:
                raise
            return copy

    def write_entry(self, entry: BackupEntry) -> None:
        """Write a backup's entry, then the index if there is one. The backup's objects must already exist."""
        key = names.backup_entry_key(self._cluster, entry.date)
        self._bucket.put(key, entry.model_dump_json(indent=2).encode())
        if self.indexed:
            self.rewrite_index()

    def record_verification(self, date: str, result: Verification) -> BackupEntry | None:
        """Record a verification result in a backup's entry and the index. None if the backup is gone."""
        entry = self.entry(date)
        if entry is None:
            return None
        updated = entry.with_verdict(result)
        self.write_entry(updated)
        return updated

    def store_drill_log(self, date: str, log: str) -> None:
        """Store the log of the backup's latest drill (restore test) in the backup's folder."""
        self._bucket.put(names.backup_drill_log_key(self._cluster, date), log.encode())

    def hold(self, date: str, user: str) -> None:
        """Protect the backup from retention for the period `IN_FLIGHT`. user: the holder, e.g. `copy`."""
        self._bucket.put(names.backup_hold_key(self._cluster, date, user), b"")

    @contextmanager
    def use(self, date: str, user: str = "") -> Iterator[None]:
        """Protect the backup from retention until the context ends."""
        self.hold(date, user)
        try:
            yield
        finally:
            self._bucket.delete(names.backup_hold_key(self._cluster, date, user))

    def failed_drills(self, uid: str) -> FailedDrills | None:
        """Return the failed drills of the cluster with this UID since its last successful one, if any."""
        key = names.backup_drills_key(self._cluster)
        content = self._bucket.get(key)
        if content is None:
            return None
        try:
            failed = read_stored(FailedDrills, content, key)
        except NotUnderstoodError:
            return None
        return failed if failed.cluster_uid == uid else None

    def last_recovery(self, uid: str) -> LastRecovery:
        """Return the cluster's last recovery. A damaged document is ignored, so that it prevents nothing."""
        key = last_recovery_key(self._cluster)
        with suppress(NotUnderstoodError):
            last = read_stored(LastRecovery, self._bucket.get(key) or b"", key)
            if last.cluster_uid == uid:
                return last
        return LastRecovery(cluster_uid=uid, restored=None)

    def begin_drill(self, uid: str, now: datetime) -> None:
        """Count a drill as failed until it succeeds: its machine or worker may die without reporting."""
        before = self.failed_drills(uid)
        failed = FailedDrills(cluster_uid=uid, count=before.count + 1 if before else 1, last=now)
        self._bucket.put(names.backup_drills_key(self._cluster), failed.model_dump_json(indent=2).encode())

    def end_drill(self) -> None:
        """Reset the count of failed drills after a successful one."""
        self._bucket.delete(names.backup_drills_key(self._cluster))

    def rewrite_index(self) -> BackupIndex:
        """Rebuild the index from the existing entries, and list those that cannot be parsed.

        Of two concurrent writers at least one sees the other's entry, since each checks again after writing.
        Raises PermanentError when entries change faster than that.
        """
        old_index, problem = self._read_index()
        dates = self._entry_dates()
        if dates and problem:
            _log.warning("%s; rebuilding the index from the backups' own entries", problem)
        for _ in range(_MAX_REWRITES):
            index = self._refresh_index(old_index, known=(), dates=dates)
            text = index.model_dump_json(indent=2).encode()
            self._bucket.put(names.backup_index_key(self._cluster), text)
            indexed_dates, dates = dates, self._entry_dates()
            if indexed_dates == dates:
                return index
        raise PermanentError(f"backups of {self._cluster} change faster than their index can be written")

    def find_claim(self, attempt_id: str) -> tuple[str, BackupClaim] | None:
        """Return the date that this attempt has claimed, with the attempt's progress; None if it has none."""
        for date in self._dates_with(names.backup_claim_key):
            existing = self._read_claim(date)
            if existing is not None and existing.attempt_id == attempt_id:
                return date, existing
        return None

    def claim(self, attempt_id: str, now: datetime) -> tuple[str, BackupClaim]:
        """Claim a date for this attempt and return it with the attempt's progress. Idempotent."""
        if found := self.find_claim(attempt_id):
            return found
        claim = BackupClaim(attempt_id=attempt_id)
        while True:
            date = next_date(now, self._dates(self.sizes()))
            if self._bucket.create(names.backup_claim_key(self._cluster, date), _serialize_claim(claim)):
                return date, claim
            # The claim belongs to another attempt, or to this one if the response was lost.
            existing = self._read_claim(date)
            if existing is not None and existing.attempt_id == attempt_id:
                return date, existing

    def claim_copy(self, date: str, uid: str) -> BackupClaim:
        """Claim the second copy of this date and start its upload. Idempotent.

        The cluster's `uid` serves as the `attempt_id`, so the caller can recognize another cluster's claim.
        """
        claim = self._read_claim(date)
        if claim is None:
            path = names.backup_key(self._cluster, date)
            claim = BackupClaim(attempt_id=uid, upload_id=self._bucket.begin_parts(path))
            if not self._bucket.create(names.backup_claim_key(self._cluster, date), _serialize_claim(claim)):
                # Another writer has claimed the date in the meantime, so its upload counts.
                self._bucket.abort_parts(path, claim.upload_id)
                return self._read_claim(date) or claim
        return claim

    def update_claim(self, date: str, claim: BackupClaim) -> None:
        """Record the progress of the backup of this date."""
        self._bucket.put(names.backup_claim_key(self._cluster, date), _serialize_claim(claim))

    def sizes_and_busy_dates(self, now: datetime) -> tuple[dict[str, int], set[str]]:
        """Return `sizes()`, and the dates of backups that were recently held or are still being taken.

        Both come from one listing: a backup that starts between two listings would look like garbage.
        """
        listed = tuple(self._list_objects())
        sizes = {info.key: info.size for info in listed}

        def is_used(marker: ObjectInfo, date: str) -> bool:
            """True if the marker shows that backup `date` is protected from deletion, or is being taken."""
            claimed = marker.key == names.backup_claim_key(self._cluster, date)
            has_entry = names.backup_entry_key(self._cluster, date) in sizes
            held = marker.key.startswith(names.backup_hold_key(self._cluster, date))
            return held or (claimed and not has_entry)

        recent = ((info, self._date(info.key)) for info in listed if now - info.modified < IN_FLIGHT)
        return sizes, {date for marker, date in recent if is_used(marker, date)}

    def finishing_dates(self, now: datetime) -> list[str]:
        """Return the dates of uploaded backups without an entry yet, which may still be copying secrets."""
        sizes, dates = self.sizes_and_busy_dates(now)
        open_dates = (
            date for date in sorted(dates) if names.backup_entry_key(self._cluster, date) not in sizes
        )
        return [date for date in open_dates if (claim := self._read_claim(date)) and claim.sent]

    def require_complete(self, keys: Collection[str], index: BackupIndex, in_flight: Collection[str]) -> None:
        """Raise TemporaryError if the bucket listing `keys` omits a snapshot or entry that exists.

        Such a backup would wrongly count as lost or incomplete. `index` must come from `scan_entries`.
        """
        expected = {entry.path for entry in index.entries if not entry.is_copied}
        dates = {self._date(key) for key in keys} - {"", *in_flight}
        expected |= {names.backup_entry_key(self._cluster, date) for date in dates}
        for key in sorted(expected - set(keys)):
            if self._bucket.head(key) is not None:
                raise TemporaryError(
                    f"oss://{self._bucket.name}/{key} exists, but the bucket did not list it"
                )

    def delete(self, key: str) -> None:
        """Delete one backup object. Deleting a claim also aborts its multipart upload."""
        date = self._date(key)
        if key == names.backup_claim_key(self._cluster, date):
            claim = self._read_claim(date)
            if claim is not None and claim.upload_id:
                # This has no effect if the upload was completed.
                self._bucket.abort_parts(names.backup_key(self._cluster, date), claim.upload_id)
        self._bucket.delete(key)

    def _is_readable(self, date: str) -> bool:
        """True if the backup's entry can be parsed or does not exist."""
        with suppress(NotUnderstoodError):
            content = read_document(self._bucket, names.backup_entry_key(self._cluster, date))
            return content is None or bool(self._parse_entry(date, content))
        return False

    def _parse_entry(self, date: str, content: bytes) -> BackupEntry:
        key = names.backup_entry_key(self._cluster, date)
        entry = read_stored(BackupEntry, content, key)
        if (entry.name, entry.date) != (self._cluster, date):
            raise NotUnderstoodError(f"{key} has the entry of another backup: {entry.date} of {entry.name}")
        if entry.model_extra and self._bucket.head(entry.path) is None:
            # The unknown fields may point to another location of the snapshot, so it must not count as lost.
            newer = ", ".join(sorted(entry.model_extra))[:100]
            raise NotUnderstoodError(
                f"{key} is not understood: it has fields of a newer version of wdrip ({newer}), and there is "
                f"no {entry.path}"
            )
        return entry

    def _read_claim(self, date: str) -> BackupClaim | None:
        """Return the claim that reserves this date for one backup attempt; None if missing or unreadable."""
        key = names.backup_claim_key(self._cluster, date)
        content = self._bucket.get(key)
        with suppress(NotUnderstoodError):
            return None if content is None else read_stored(BackupClaim, content, key)
        return None

    def _read_index(self) -> tuple[BackupIndex | None, str]:
        """Return the readable part of the stored index, and its problem if it has one."""
        key = names.backup_index_key(self._cluster)
        content = self._bucket.get(key)
        if content is None:
            return None, f"{key} is missing"
        try:
            index = BackupIndex.model_validate_json(content)
        except ValidationError:
            return _salvage_index(content, self._cluster), f"{key} is damaged"
        is_same_cluster = all(entry.name == self._cluster for entry in index.entries)
        # Without `entries` it would look like an index with no backups.
        if not is_same_cluster or "entries" not in index.model_fields_set:
            return _salvage_index(content, self._cluster), f"{key} is damaged"
        return index, ""

    def _refresh_index(
        self, index: BackupIndex | None, known: Iterable[BackupEntry], dates: Collection[str]
    ) -> BackupIndex:
        """Return the index with the `known` entries, and with the entries at `dates` read again."""
        entries, not_understood = [cached for cached in known if cached.date not in dates], []
        with ThreadPoolExecutor(_PARALLEL_READS) as pool:
            reads = {date: pool.submit(self.entry, date) for date in dates}
        for date, read in reads.items():
            try:
                entry = read.result()
            except NotUnderstoodError:
                not_understood.append(date)
                continue
            if entry is not None:
                entries.append(entry)
        return (index or BackupIndex()).with_entries(entries, not_understood)

    def _entry_dates(self) -> tuple[str, ...]:
        return self._dates_with(names.backup_entry_key)

    def _dates_with(self, key_of: Callable[[str, str], str]) -> tuple[str, ...]:
        """Return the dates for which the object `key_of(cluster, date)` exists."""
        keys = self.sizes()
        return tuple(date for date in self._dates(keys) if key_of(self._cluster, date) in keys)

    def _dates(self, keys: Iterable[str]) -> list[str]:
        """Return the dates of the backups that these object keys belong to, oldest first."""
        return sorted({self._date(key) for key in keys} - {""})

    def _date(self, key: str) -> str:
        return names.backup_date(self._cluster, key)

    def _list_objects(self) -> Iterator[ObjectInfo]:
        return self._bucket.list(names.backup_folder(self._cluster))


def _salvage_index(text: bytes, cluster: str) -> BackupIndex:
    """Return the readable part of an index that cannot be parsed as a whole."""
    document: Any = json.loads(text) if is_json(text) else None
    if not isinstance(document, dict):
        return BackupIndex()
    items = document.pop("entries", ())
    if not isinstance(items, list | tuple):
        return BackupIndex()
    entries = {}
    for item in items:
        with suppress(ValidationError):
            entry = BackupEntry.model_validate_json(json.dumps(item))
            entries[entry.date] = entry
    # This list may be the damaged part. The other fields are preserved, since a newer wdrip may need them.
    document.pop("not_understood", None)
    cluster_entries = [entry for entry in entries.values() if entry.name == cluster]
    return BackupIndex.model_validate({**document, "entries": BackupIndex.of(cluster_entries).entries})


def _serialize_claim(claim: BackupClaim) -> bytes:
    return claim.model_dump_json(indent=2).encode()


def list_backed_up_clusters(bucket: Bucket) -> list[str]:
    """Return the names of all clusters that have backups, deleted ones included."""
    folder = f"{names.BACKUP_PREFIX}/"
    return sorted({info.key.removeprefix(folder).partition("/")[0] for info in bucket.list(folder)})
