"""Lists a cluster's timeline in the bucket, and reads the changes within it.

A day can have over 15,000 deltas. The worker sums them up in one manifest for each backup, so loading the
timeline lists only the manifests, and the deltas that no manifest has yet.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cached_property
from typing import TypeVar

from wdrip import names
from wdrip.clients.oss import Bucket, ObjectInfo
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import Delta, DeltaEvent, deltas_folder
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.backup.timeline import DeltaManifest, Span, timeline_folder
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.planning.backup.lineage import as_base, is_checkpointed, is_same_branch
from wdrip.planning.backup.timeline import (
    Timeline,
    group_consecutive,
    place_deltas,
)
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import DamagedDeltaError, ForkedDeltaError, open_delta

PARALLEL_REQUESTS = 8
_READ_AHEAD_DELTAS = 32
_READ_AHEAD_BYTES = 8 << 20
_SMALL_DELTA_BYTES = 1 << 20
"""Larger deltas are not downloaded in parallel, because the allocator keeps each thread's largest buffers."""

_OPEN_GAPS = 2
"""How many of a history's newest gaps are searched for deltas that a master has uploaded late. So are all
gaps after its newest snapshot."""
_MAX_OVERLAP = timedelta(minutes=10)
"""How far back a recorder that takes over can begin: the API server compacts older revisions."""
_DAMAGED, _FORKED = ".damaged", ".forked"

_Object = TypeVar("_Object", Span, Delta)


@dataclass(frozen=True)
class Unrecorded:
    """Deltas of one history that no manifest has, with the manifests before and after them."""

    deltas: list[Delta]
    previous: Span | None
    following: Span | None


class DeltaReader:
    """The timeline of the cluster with this name and uid. It lists the bucket once, until `refresh`."""

    def __init__(
        self,
        bucket: Bucket,
        cluster: str,
        uid: str,
        index: BackupIndex | None = None,
        keys: Callable[[Sequence[BackupEntry], Delta], Iterable[str]] | None = None,
    ) -> None:
        """Open the timeline.

        index: the snapshots that may be bases.
        keys: see `BackupSecrets.list_delta_keys`.
        By default both are read from the bucket, the keys with the key file of the bucket's provider.
        """
        self.bucket = bucket
        self.folder = timeline_folder(cluster, uid)
        self.deltas_folder = deltas_folder(cluster, uid)
        self.index = (BackupStore(bucket, cluster).index() if index is None else index).of_cluster(uid)
        self._cluster, self._keys = cluster, keys
        self._damaged: dict[str, Span] = {}
        self._snapshot_lineages: dict[str, str] = {}
        self._forked: set[str] = set()
        self._authentic_marks: set[str] = set()
        self._verified: dict[str, str] = {}
        """The lineage of each delta that was found intact, by key."""
        self._manifests: list[Span] | None = None
        self._unrecorded: list[Unrecorded] | None = None

    @cached_property
    def secrets(self) -> BackupSecrets:
        return BackupSecrets(self.bucket.provider, self.bucket, self._cluster)

    def refresh(self) -> None:
        self._manifests = self._unrecorded = None

    def load(self) -> Timeline:
        """Return the timeline without the deltas that are known to be damaged. It needs no key."""
        if not any(entry.history for entry in self.index.entries):
            return Timeline(self._list_snapshots())
        spans = [span for manifest in self.list_manifests() for span in self._without_damage(manifest)]
        for batch in self.list_unrecorded():
            spans += place_deltas(batch.deltas, batch.previous, batch.following, self.index.entries)
        damaged = tuple(self._damaged.values())
        return Timeline(self._list_snapshots(), tuple(spans), damaged, frozenset(self._forked))

    def events(
        self, history: str, after: int, until: int, since: datetime | None = None
    ) -> Iterator[DeltaEvent]:
        """Yield each change with `after < revision <= until` once, in order, with bounded memory.

        since: skip the deltas that ended earlier. Raises DamagedDeltaError, or PermanentError at a gap.
        """
        deltas = self.list_deltas(history, after, until, since)
        bases = (entry for entry in self.index.entries if (entry.history, entry.revision) == (history, after))
        base = next(bases, None) if since is None else None
        return self._read_branch(deltas, as_base(self.read_snapshot_lineage(base), after) if base else "")

    def list_deltas(self, history: str, after: int, until: int, since: datetime | None = None) -> list[Span]:
        """Return the deltas with `after < revision <= until`, in order, trimmed so that none overlap.

        since: skip the deltas that ended earlier. Raises PermanentError at a gap.
        """
        timeline, deltas = self.load(), []
        spans = (
            span for span in timeline.spans if span.history == history and span.overlaps(after + 1, until)
        )
        before_first_gap: list[Span] = next(iter(group_consecutive(spans)), [])
        for span in before_first_gap:
            if span.first_revision > after + 1:
                break
            if since is None or span.end >= since:
                deltas += [
                    replace(
                        delta,
                        first_revision=max(delta.first_revision, after + 1),
                        last_revision=min(delta.last_revision, until),
                    )
                    for delta in self.expand(span)
                    if delta.overlaps(after + 1, until) and (since is None or delta.end >= since)
                ]
            # Spans can overlap, so raise the lower bound: the next span adds only later revisions.
            after = span.last_revision
        if after < until:
            raise PermanentError(f"the recorded changes have a gap: {timeline.describe_gap(history, after)}")
        return deltas

    def read_events(self, deltas: Iterable[Span]) -> Iterator[DeltaEvent]:
        """Yield the changes of deltas from `list_deltas`. Raises DamagedDeltaError."""
        for delta, content in self.download(deltas):
            yield from _trim(self._decode(delta, content)[0], delta)

    def read_lineage(self, span: Span) -> str:
        """Return the lineage of the span's last delta. Raises DamagedDeltaError."""
        delta = self.expand(span)[-1]
        if delta.key in self._verified:
            return self._verified[delta.key]
        return self._decode(delta, self.bucket.get(delta.key))[1]

    def read_snapshot_lineage(self, entry: BackupEntry) -> str:
        """Return a snapshot's lineage; empty if it has none."""
        key = names.backup_lineage_key(entry.name, entry.date)
        if key not in self._snapshot_lineages:
            self._snapshot_lineages[key] = (self.bucket.get(key) or b"").decode(errors="replace")
        return self._snapshot_lineages[key]

    def is_checkpointed(self, entry: BackupEntry) -> bool:
        """False if etcd accepted no write after the snapshot, so that deltas may be unable to continue it."""
        return is_checkpointed(self.read_snapshot_lineage(entry), entry.revision)

    def list_manifests(self) -> list[Span]:
        """List the manifests. Also exclude each delta that a mark in the same folder reports as damaged."""
        if self._manifests is None:
            manifests, marks = [], []
            for info in self.bucket.list(self.folder):
                if manifest := Span.parse_manifest_key(info.key):
                    manifests.append(manifest)
                elif info.key.endswith((_DAMAGED, _FORKED)):
                    marks.append(info)
            self._exclude_marked(marks)
            self._manifests = manifests
        return self._manifests

    def list_unrecorded(self) -> list[Unrecorded]:
        """List the deltas that are in no manifest yet, for each etcd history that has a snapshot."""
        if self._unrecorded is None:
            recorded, unrecorded = group_consecutive(self.list_manifests()), list[Unrecorded]()
            for history in dict.fromkeys(entry.history for entry in self.index.entries if entry.history):
                groups = [group for group in recorded if group[0].history == history]
                unrecorded += self._list_in_gaps(history, groups)
            self._unrecorded = unrecorded
        return [
            replace(batch, deltas=[delta for delta in batch.deltas if delta.key not in self._damaged])
            for batch in self._unrecorded
        ]

    def expand(self, span: Span) -> Sequence[Span]:
        """Return the deltas of a manifest, or the delta itself. Raises DamagedDeltaError."""
        if not span.is_manifest:
            return [span]
        try:
            manifest = read_stored(DeltaManifest, self.bucket.get(span.key) or b"", span.key)
        except NotUnderstoodError:
            raise DamagedDeltaError(to_delta(span), "its manifest cannot be read") from None
        if manifest.key_in(self.folder) != span.key or len(group_consecutive(manifest.deltas)) != 1:
            raise DamagedDeltaError(to_delta(span), "its manifest has changed")
        return manifest.deltas

    def download(self, deltas: Iterable[_Object]) -> Iterator[tuple[_Object, bytes | None]]:
        """Yield each delta with its content, in order, while reading small ones ahead."""
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            for batch in _read_ahead_batches(deltas):
                small = (delta.key for delta in batch if delta.size <= _SMALL_DELTA_BYTES)
                ahead = {key: pool.submit(self.bucket.get, key) for key in small}
                for delta in batch:
                    request = ahead.get(delta.key)
                    yield delta, request.result() if request else self.bucket.get(delta.key)

    def list_keys(self, delta: Delta) -> Iterator[str]:
        """Yield the keys that the delta may have. Raises PermanentError if no snapshot has its secrets."""
        yield from (self._keys or self.secrets.list_delta_keys)(self.index.entries, delta)

    def mark_damaged(self, error: DamagedDeltaError) -> None:
        """Record in the bucket that a delta is damaged, so that no recovery is offered from it."""
        is_fork = isinstance(error, ForkedDeltaError)
        self._exclude(error.delta, forked=is_fork)
        if error.delta.key.startswith(self.deltas_folder):
            # 0.5.0 knows only the first mark.
            for key in self.mark_keys(error.delta.key)[: 2 if is_fork else 1]:
                self.bucket.put(key, json.dumps({"reason": str(error)}).encode())

    def mark_keys(self, delta_key: str) -> list[str]:
        """Return the keys of the objects that mark a delta as damaged, and as part of another branch."""
        name = delta_key.removeprefix(self.deltas_folder)
        return [f"{self.folder}{name}{suffix}" for suffix in (_DAMAGED, _FORKED)]

    def _exclude_marked(self, marks: Sequence[ObjectInfo]) -> None:
        """Exclude the deltas of the authentic marks. Others could hide deltas that nobody can delete."""
        unread = [mark.key for mark in marks if mark.key not in self._authentic_marks]
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            contents = zip(unread, pool.map(self.bucket.get, unread), strict=True)
            self._authentic_marks.update(key for key, content in contents if content is not None)
        for mark in marks:
            # A mark has the name of the damaged delta, followed by a suffix.
            name = mark.key.removeprefix(self.folder).rpartition(".")[0]
            delta = Delta.parse(self.deltas_folder + name, 0, mark.modified)
            if delta and mark.key in self._authentic_marks:
                self._exclude(delta, forked=mark.key.endswith(_FORKED))

    def _exclude_or_raise(self, error: DamagedDeltaError) -> None:
        # If excluding this delta has not helped, another attempt would fail in the same way.
        if error.delta.key in self._damaged:
            raise error
        self._exclude(error.delta, forked=isinstance(error, ForkedDeltaError))

    def _read_branch(self, deltas: list[Span], lineage: str) -> Iterator[DeltaEvent]:
        """Yield the changes of deltas that continue this lineage. Others may replace a damaged one."""
        while True:
            for delta, content in self.download(deltas):
                try:
                    events, own = self._decode(delta, content)
                    lineage = follow_lineage(lineage, delta, own)
                except DamagedDeltaError as error:
                    deltas = self._list_without(error, delta.first_revision - 1, deltas[-1].last_revision)
                    break
                yield from _trim(events, delta)
            else:
                return

    def _list_without(self, error: DamagedDeltaError, after: int, until: int) -> list[Span]:
        """List the deltas of these revisions without the damaged one. Raises `error` if that leaves a gap."""
        self._exclude_or_raise(error)
        try:
            return self.list_deltas(error.delta.history, after, until)
        except PermanentError:
            raise error from None

    def _decode(self, span: Span, content: bytes | None) -> tuple[Iterator[DeltaEvent], str]:
        """Authenticate a delta, and return all its events and its lineage. Raises DamagedDeltaError."""
        delta = to_delta(span)
        return open_delta(delta, require_unchanged(span, content), self.list_keys(delta))

    def _list_in_gaps(self, history: str, groups: list[list[Span]]) -> Iterator[Unrecorded]:
        """Yield the deltas in the newest gaps between groups of consecutive manifests, and after the last."""
        revisions = [entry.revision for entry in self.index.entries if entry.history == history]
        earlier: list[Span] = []
        for position, group in enumerate(groups):
            start = group[0].first_revision
            is_open = position >= len(groups) - _OPEN_GAPS or start > revisions[0] + 1
            # No recovery needs the revisions up to the oldest snapshot.
            if is_open and start > min(revisions) + 1:
                yield self._list_between(history, earlier, group[0])
            earlier += group
        yield self._list_between(history, earlier, None)

    def _list_between(self, history: str, earlier: list[Span], following: Span | None) -> Unrecorded:
        """List the unrecorded deltas between the manifests `earlier` and the manifest `following`."""
        if not earlier:
            return Unrecorded(self._list_from(history, 0, following), None, following)
        # A recorder that took over has deltas that begin among the recorded revisions, and end after them.
        previous = earlier[-1]
        too_old = (span.last_revision for span in earlier if span.end < previous.end - _MAX_OVERLAP)
        deltas = self._list_from(history, max(too_old, default=0), following)
        new = [delta for delta in deltas if delta.last_revision > previous.last_revision]
        return Unrecorded(new, previous, following)

    def _list_from(self, history: str, revision: int, following: Span | None) -> list[Delta]:
        """List the deltas that begin at or after `revision`, and before the manifest `following`."""
        folder, deltas = f"{self.deltas_folder}{history}/", []
        for info in self.bucket.list_after(folder, f"{folder}{revision:019d}"):
            delta = Delta.parse(info.key, info.size, info.modified)
            if delta is None or "/" in info.key.removeprefix(folder):
                continue
            if following is not None and delta.first_revision >= following.first_revision:
                break
            deltas.append(delta)
        return deltas

    def _without_damage(self, manifest: Span) -> list[Span]:
        """Return the manifest, or only its intact deltas if it may list a damaged delta."""
        if not any(_may_list(manifest, damaged) for damaged in self._damaged.values()):
            return [manifest]
        try:
            return [delta for delta in self.expand(manifest) if delta.key not in self._damaged]
        except DamagedDeltaError as error:
            self._exclude(error.delta)
            return []

    def _exclude(self, delta: Delta, *, forked: bool = False) -> None:
        """Record the delta as damaged. Its times end at its upload, as a forged key can name any time."""
        if forked:
            self._forked.add(delta.key)
        end = min(delta.ended_at, delta.uploaded_at)
        revisions = delta.first_revision, delta.last_revision
        self._damaged[delta.key] = Span(
            delta.key, delta.history, *revisions, min(delta.started_at, end), end, 0
        )

    def _list_snapshots(self) -> tuple[BackupEntry, ...]:
        return tuple(entry for entry in self.index.entries if entry.good)


def require_unchanged(delta: Span, content: bytes | None) -> bytes:
    """Return a delta's content. Raises DamagedDeltaError if it is missing or lacks its recorded hash."""
    if content is None:
        raise DamagedDeltaError(to_delta(delta), "it is missing from the bucket")
    if delta.sha256 and hashlib.sha256(content).hexdigest() != delta.sha256:
        raise DamagedDeltaError(to_delta(delta), "it has changed since its hash was recorded")
    return content


def follow_lineage(lineage: str, delta: Span, own: str) -> str:
    """Return the lineage after a delta with the lineage `own`. Raises ForkedDeltaError if they disagree."""
    if not is_same_branch(lineage, own):
        raise ForkedDeltaError(to_delta(delta))
    return own or lineage


def _trim(events: Iterable[DeltaEvent], span: Span) -> Iterator[DeltaEvent]:
    return (event for event in events if span.first_revision <= event.revision <= span.last_revision)


def _read_ahead_batches(deltas: Iterable[_Object]) -> Iterator[list[_Object]]:
    """Split deltas into batches that are small enough to hold in memory. The last one may be empty."""
    batch: list[_Object] = []
    for delta in deltas:
        batch.append(delta)
        if len(batch) == _READ_AHEAD_DELTAS or sum(item.size for item in batch) >= _READ_AHEAD_BYTES:
            yield batch
            batch = []
    yield batch


def _may_list(manifest: Span, delta: Span) -> bool:
    """True if the delta may be one of the manifest's, as far as their keys tell."""
    revisions = manifest.first_revision, manifest.last_revision
    if delta.history != manifest.history or not delta.overlaps(*revisions):
        return False
    if delta.last_revision <= manifest.last_revision:
        return True
    # A forged key can claim the revisions of all later manifests, which would then all be downloaded.
    # So rule out the manifests that began long after the delta ended.
    return manifest.start <= delta.end + _MAX_OVERLAP


def to_delta(span: Span) -> Delta:
    """Return the whole delta of which the span may be a part. A manifest is described as one delta."""
    revisions = span.first_revision, span.last_revision
    whole = Delta.parse(span.key, span.size, span.end)
    return whole or Delta(span.key, span.history, *revisions, span.start, span.end, span.size, span.end)
