"""A cluster's backups in the bucket: entries, the index of them, and the claimed dates.

The source of truth is each backup's own entry beside its snapshot. The index lists them in one object that
can be read at once, and is rewritten whenever an entry is added or removed; losing it loses nothing. An entry
that this version does not understand is listed by its date, and never counts as missing.
"""

import json
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from logging import getLogger
from typing import Any

from pydantic import ValidationError

from wdrip import names
from wdrip.clients.oss import Bucket, ObjectInfo
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupEntry, BackupIndex, FailedDrills, Verification
from wdrip.models.backup.requests import BackupClaim
from wdrip.models.base.stored import NotUnderstoodError, is_json, read_stored
from wdrip.planning.backup.schedule import next_date

_log = getLogger(__name__)

IN_FLIGHT = timedelta(hours=2)
"""How long a date without an entry, or one that is held, counts as in progress: far longer than a backup or a
drill may take."""

_REWRITES = 5
"""How often the index is rewritten because an entry was added or removed meanwhile, which is rare."""


class BackupStore:
    """Backups of one cluster."""

    def __init__(self, bucket: Bucket, cluster: str, *, indexed: bool = True) -> None:
        """indexed: False for a bucket of second copies, which has no index: nothing there is rewritten."""
        self._bucket = bucket
        self._cluster = cluster
        self.indexed = indexed

    def index(self) -> BackupIndex:
        """The backups, newest first; from their own entries when the index is missing or damaged."""
        return self.inspect_index()[0]

    def inspect_index(self) -> tuple[BackupIndex, str]:
        """`index`, and what is wrong with the one in the bucket; empty when nothing is."""
        written, problem = self._written()
        if written is None or problem:
            index = self._reread(written, (), self._entry_dates())
            return index, "" if written is None and index == BackupIndex() else problem
        # This version may understand what the one that wrote it did not.
        return self._reread(written, written.entries, written.not_understood), ""

    def scan_entries(self) -> BackupIndex:
        """The backups by their own entries, whatever the index says."""
        return self._reread(self._written()[0], (), self._entry_dates())

    def unreadable_dates(self) -> tuple[str, ...]:
        """Dates, newest first, whose own entry this version cannot read, whatever the index says."""
        return tuple(date for date in reversed(self._entry_dates()) if not self._is_read(date))

    def sizes(self) -> dict[str, int]:
        """Every object of the cluster's backups: bytes by key."""
        return {each.key: each.size for each in self._listed()}

    def entry(self, date: str) -> BackupEntry | None:
        """A backup's own entry; None when there is none.

        Raises NotUnderstoodError when there is one that this version cannot read.
        """
        key = names.backup_entry_key(self._cluster, date)
        found = self._bucket.get(key)
        if found is None:
            return None
        try:
            return self._parsed(date, found)
        except NotUnderstoodError:
            # No version writes anything but JSON: it is damaged, and the index may have a copy.
            known = None if is_json(found) or (written := self._written()[0]) is None else written.dated(date)
            if known is None:
                raise
            return known

    def write_entry(self, entry: BackupEntry) -> None:
        """Write a backup's own entry, then the index, if there is one. Its objects must be there."""
        key = names.backup_entry_key(self._cluster, entry.date)
        self._bucket.put(key, entry.model_dump_json(indent=2).encode())
        if self.indexed:
            self.rewrite_index()

    def record_verification(self, date: str, verdict: Verification) -> BackupEntry | None:
        """Write a verdict into a backup's entry and the index; None when the backup is gone."""
        entry = self.entry(date)
        if entry is None:
            return None
        judged = entry.with_verdict(verdict)
        self.write_entry(judged)
        return judged

    def store_drill_log(self, date: str, log: str) -> None:
        """Keep the log of the backup's latest drill beside it."""
        self._bucket.put(names.backup_drill_log_key(self._cluster, date), log.encode())

    def hold(self, date: str, user: str) -> None:
        """Protect the backup from retention for `IN_FLIGHT`. user: several may use it, each until its end."""
        self._bucket.put(names.backup_hold_key(self._cluster, date, user), b"")

    @contextmanager
    def use(self, date: str, user: str = "") -> Iterator[None]:
        """While in use, the backup is protected from retention."""
        self.hold(date, user)
        try:
            yield
        finally:
            self._bucket.delete(names.backup_hold_key(self._cluster, date, user))

    def failed_drills(self, uid: str) -> FailedDrills | None:
        """The drills of this very cluster since its last successful one; None when there are none."""
        key = names.backup_drills_key(self._cluster)
        found = self._bucket.get(key)
        with suppress(NotUnderstoodError):
            failed = None if found is None else read_stored(FailedDrills, found, key)
            return failed if failed is not None and failed.cluster_uid == uid else None
        return None

    def begin_drill(self, uid: str, now: datetime) -> None:
        """Count a drill as failed until it has succeeded: its machine or worker may not live to say so."""
        before = self.failed_drills(uid)
        failed = FailedDrills(cluster_uid=uid, count=before.count + 1 if before else 1, last=now)
        self._bucket.put(names.backup_drills_key(self._cluster), failed.model_dump_json(indent=2).encode())

    def end_drill(self) -> None:
        """A drill has succeeded."""
        self._bucket.delete(names.backup_drills_key(self._cluster))

    def rewrite_index(self) -> BackupIndex:
        """Rebuild the index from the existing entries, and name those that are not understood.

        Of two concurrent writers at least one sees the other's entry, since each checks again after writing.
        Raises PermanentError when entries change faster than that.
        """
        (before, problem), dates = self._written(), self._entry_dates()
        if dates and problem:
            _log.warning("%s; it is written again from the backups' own entries", problem)
        for _ in range(_REWRITES):
            index = self._reread(before, (), dates)
            text = index.model_dump_json(indent=2).encode()
            self._bucket.put(names.backup_index_key(self._cluster), text)
            written, dates = dates, self._entry_dates()
            if written == dates:
                return index
        raise PermanentError(f"backups of {self._cluster} change faster than their index can be written")

    def claim(self, attempt_id: str, now: datetime) -> tuple[str, BackupClaim]:
        """A date for this attempt and how far it got: the same when asked again, never another attempt's."""
        for date in self._dates_of(names.backup_claim_key):
            found = self._claim_at(date)
            if found is not None and found.attempt_id == attempt_id:
                return date, found
        claim = BackupClaim(attempt_id=attempt_id)
        while True:
            date = next_date(now, self._dates())
            if self._bucket.create(names.backup_claim_key(self._cluster, date), _text(claim)):
                return date, claim
            # Another attempt's, or our own whose response was lost.
            found = self._claim_at(date)
            if found is not None and found.attempt_id == attempt_id:
                return date, found

    def claim_copy(self, date: str, uid: str) -> BackupClaim:
        """The claim of a second copy of that date, with its upload: the same when asked again.

        uid: of the cluster; another one's claim has another `attempt_id`.
        """
        found = self._claim_at(date)
        if found is None:
            path = names.backup_key(self._cluster, date)
            found = BackupClaim(attempt_id=uid, upload_id=self._bucket.begin_parts(path))
            if not self._bucket.create(names.backup_claim_key(self._cluster, date), _text(found)):
                self._bucket.abort_parts(path, found.upload_id)
                return self._claim_at(date) or found
        return found

    def update_claim(self, date: str, claim: BackupClaim) -> None:
        """Record how far the backup of that date has got."""
        self._bucket.put(names.backup_claim_key(self._cluster, date), _text(claim))

    def sizes_and_busy_dates(self, now: datetime) -> tuple[dict[str, int], set[str]]:
        """Every object as `sizes` gives them, and the dates that were then being backed up (claimed recently,
        without an entry) or recently held.

        Both are from one list: a backup that begins between two would have objects and not be in use.
        """
        listed = tuple(self._listed())
        sizes = {each.key: each.size for each in listed}

        def is_used(note: ObjectInfo, date: str) -> bool:
            claimed = note.key == names.backup_claim_key(self._cluster, date)
            entered = names.backup_entry_key(self._cluster, date) in sizes
            held = note.key.startswith(names.backup_hold_key(self._cluster, date))
            return held or (claimed and not entered)

        recent = ((each, self._date(each.key)) for each in listed if now - each.modified < IN_FLIGHT)
        return sizes, {date for note, date in recent if is_used(note, date)}

    def finishing_dates(self, now: datetime) -> list[str]:
        """Dates of the backups that may be copying the cluster's secrets: sent, and not entered yet."""
        sizes, dates = self.sizes_and_busy_dates(now)
        open_dates = (
            date for date in sorted(dates) if names.backup_entry_key(self._cluster, date) not in sizes
        )
        return [date for date in open_dates if (claim := self._claim_at(date)) and claim.sent]

    def require_complete(self, keys: Collection[str], index: BackupIndex, in_flight: Collection[str]) -> None:
        """Raise TemporaryError when a list of the bucket lacks an object that exists and without which a
        backup counts as lost, or as none. keys: the list. index: of the backups' own entries."""
        expected = {each.path for each in index.entries if not each.is_copied}
        dates = {self._date(key) for key in keys} - {"", *in_flight}
        expected |= {names.backup_entry_key(self._cluster, date) for date in dates}
        for key in sorted(expected - set(keys)):
            if self._bucket.head(key) is not None:
                raise TemporaryError(
                    f"oss://{self._bucket.name}/{key} exists, and the bucket did not list it"
                )

    def delete(self, key: str) -> None:
        """Delete one object of the cluster's backups; a claim together with the parts that it had
        uploaded."""
        date = self._date(key)
        if key == names.backup_claim_key(self._cluster, date):
            claim = self._claim_at(date)
            if claim is not None and claim.upload_id:
                # A completed upload no longer exists, which is as good.
                self._bucket.abort_parts(names.backup_key(self._cluster, date), claim.upload_id)
        self._bucket.delete(key)

    def _is_read(self, date: str) -> bool:
        """Whether the backup's own entry is understood, or gone."""
        found = self._bucket.get(names.backup_entry_key(self._cluster, date))
        with suppress(NotUnderstoodError):
            return found is None or bool(self._parsed(date, found))
        return False

    def _parsed(self, date: str, content: bytes) -> BackupEntry:
        key = names.backup_entry_key(self._cluster, date)
        entry = read_stored(BackupEntry, content, key)
        if (entry.name, entry.date) != (self._cluster, date):
            raise NotUnderstoodError(f"{key} has the entry of another backup: {entry.date} of {entry.name}")
        if entry.model_extra and self._bucket.head(entry.path) is None:
            # The fields may say where its snapshot is: it must not count as lost.
            newer = ", ".join(sorted(entry.model_extra))[:100]
            raise NotUnderstoodError(
                f"{key} is not understood: it has fields of a newer version of wdrip ({newer}), and there is "
                f"no {entry.path}"
            )
        return entry

    def _claim_at(self, date: str) -> BackupClaim | None:
        """The claim of that date; None when there is none, or it is not understood and so another's."""
        key = names.backup_claim_key(self._cluster, date)
        found = self._bucket.get(key)
        with suppress(NotUnderstoodError):
            return None if found is None else read_stored(BackupClaim, found, key)
        return None

    def _written(self) -> tuple[BackupIndex | None, str]:
        """The index in the bucket as far as it is understood, and what is wrong with it."""
        key = names.backup_index_key(self._cluster)
        found = self._bucket.get(key)
        if found is None:
            return None, f"{key} is missing"
        try:
            index = BackupIndex.model_validate_json(found)
        except ValidationError:
            return _salvaged(found, self._cluster), f"{key} is damaged"
        own = all(each.name == self._cluster for each in index.entries)
        # Without the list it would count as an index of no backups.
        if not own or "entries" not in index.model_fields_set:
            return _salvaged(found, self._cluster), f"{key} is damaged"
        return index, ""

    def _reread(
        self, index: BackupIndex | None, known: Iterable[BackupEntry], dates: Collection[str]
    ) -> BackupIndex:
        """The index with those known entries, and the entries at these dates as they are now."""
        entries, not_understood = [each for each in known if each.date not in dates], []
        for date in dates:
            try:
                entry = self.entry(date)
            except NotUnderstoodError:
                not_understood.append(date)
                continue
            if entry is not None:
                entries.append(entry)
        return (index or BackupIndex()).with_entries(entries, not_understood)

    def _entry_dates(self) -> tuple[str, ...]:
        return self._dates_of(names.backup_entry_key)

    def _dates_of(self, key_of: Callable[[str, str], str]) -> tuple[str, ...]:
        """Dates that have an object of that name."""
        keys = self.sizes()
        return tuple(date for date in self._dates() if key_of(self._cluster, date) in keys)

    def _dates(self) -> list[str]:
        """Every date that has an object, oldest first."""
        return sorted({self._date(each.key) for each in self._listed()} - {""})

    def _date(self, key: str) -> str:
        return names.backup_date(self._cluster, key)

    def _listed(self) -> Iterator[ObjectInfo]:
        return self._bucket.list(names.backup_folder(self._cluster))


def _salvaged(text: bytes, cluster: str) -> BackupIndex:
    """The readable part of an index that is not understood as a whole."""
    document: Any = json.loads(text) if is_json(text) else None
    written = document.pop("entries", ()) if isinstance(document, dict) else None
    if not isinstance(written, list | tuple):
        return BackupIndex()
    entries = {}
    for each in written:
        with suppress(ValidationError):
            entry = BackupEntry.model_validate_json(json.dumps(each))
            entries[entry.date] = entry
    document.pop("not_understood", None)
    own = [each for each in entries.values() if each.name == cluster]
    return BackupIndex.model_validate({**document, "entries": BackupIndex.of(own).entries})


def _text(claim: BackupClaim) -> bytes:
    return claim.model_dump_json(indent=2).encode()
