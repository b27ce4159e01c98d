"""Reads a cluster's timeline from the bucket, and the verified changes within it.

A day can have over 15,000 deltas. The worker sums them up in one manifest for each backup, so loading the
timeline lists only the manifests, and the deltas that no manifest has yet.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import takewhile
from typing import TypeVar

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import Delta, DeltaEvent, deltas_folder
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.backup.timeline import DeltaManifest, PointInTime, Span, timeline_folder
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.config.provider import Provider
from wdrip.planning.backup.timeline import (
    CLOCK_TOLERANCE,
    Chain,
    Timeline,
    format_time,
    group_consecutive,
    locate_revision,
    locate_time,
    place_deltas,
    resolve_newest,
    with_doubt,
)
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import DamagedDeltaError, decode_delta

PARALLEL_REQUESTS = 8
_READ_AHEAD_DELTAS = 32
_READ_AHEAD_BYTES = 8 << 20
_SMALL_DELTA_BYTES = 1 << 20
"""Larger deltas are not downloaded in parallel, because the allocator keeps each thread's largest buffers."""

_OPEN_GAPS = 2
"""How many of a history's newest gaps are searched for deltas that a master has uploaded late."""
_MAX_OVERLAP = timedelta(minutes=10)
"""How far back a recorder that takes over can begin: the API server compacts older revisions."""
_DAMAGED = ".damaged"

_Object = TypeVar("_Object", Span, Delta)
_Point = TypeVar("_Point", bound=PointInTime | None)


@dataclass(frozen=True)
class Unrecorded:
    """Deltas of one history that no manifest has, with the manifests before and after them."""

    deltas: list[Delta]
    previous: Span | None
    following: Span | None


class TimelineStore:
    """The timeline of the cluster with this name and uid. It lists the bucket once, until `refresh`."""

    def __init__(
        self,
        bucket: Bucket,
        cluster: str,
        uid: str,
        index: BackupIndex | None = None,
        password: Callable[[BackupEntry], str] | None = None,
    ) -> None:
        """Open the timeline.

        index: the snapshots that may be bases.
        password: returns a snapshot's `backup_key`.
        By default both are read from the bucket, the password with the key file of the bucket's provider.
        """
        self.bucket = bucket
        self.folder = timeline_folder(cluster, uid)
        self.deltas_folder = deltas_folder(cluster, uid)
        self.index = (BackupStore(bucket, cluster).index() if index is None else index).of_cluster(uid)
        self._read_password = password or (lambda entry: read_backup_key(bucket.provider, bucket, entry))
        self._passwords: dict[str, str] = {}
        self._damaged: dict[str, Span] = {}
        self._verified: set[str] = set()
        self._manifests: list[Span] | None = None
        self._unrecorded: list[Unrecorded] | None = None

    def refresh(self) -> None:
        self._manifests = self._unrecorded = None

    def load(self) -> Timeline:
        """Return the timeline without the deltas that are known to be damaged. It needs no key."""
        if not any(entry.history for entry in self.index.entries):
            return Timeline(self._list_snapshots())
        spans = [span for manifest in self.list_manifests() for span in self._without_damage(manifest)]
        for batch in self.list_unrecorded():
            spans += place_deltas(batch.deltas, batch.previous, batch.following, self.index.entries)
        return Timeline(self._list_snapshots(), tuple(spans), tuple(self._damaged.values()))

    def resolve_time(self, at: datetime, now: datetime) -> PointInTime:
        """Return the verified state at a time. Raises InvalidInput with the nearest recoverable times."""
        point = self._resolve(lambda timeline: self._find_time(locate_time(timeline, at, now), at))
        return with_doubt(point, self.index.entries)

    def resolve_revision(self, history: str, revision: int) -> PointInTime:
        """Return the verified state at a revision. Raises InvalidInput if it cannot be recovered."""
        point = self._resolve(
            lambda timeline: self._find_revision(locate_revision(timeline, history, revision), revision)
        )
        return with_doubt(point, self.index.entries)

    def resolve_newest(self, base: BackupEntry) -> PointInTime | None:
        """Return the newest verified state after this snapshot; None if no delta is newer than the snapshot.

        If a delta is damaged or missing, this is the state before it, and its warning says what is lost.
        """
        return self._resolve(lambda timeline: resolve_newest(timeline, base))

    def events(
        self, history: str, after: int, until: int, since: datetime | None = None
    ) -> Iterator[DeltaEvent]:
        """Yield each change with `after < revision <= until` once, in order, with bounded memory.

        since: skip the deltas that ended earlier. Raises DamagedDeltaError, or PermanentError at a gap.
        """
        return self.read_events(self.list_deltas(history, after, until, since))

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
            for event in self._decode(delta, content):
                if delta.first_revision <= event.revision <= delta.last_revision:
                    yield event

    def list_manifests(self) -> list[Span]:
        """List the manifests. Also exclude each delta that a marker in the same folder reports as damaged."""
        if self._manifests is None:
            manifests = []
            for info in self.bucket.list(self.folder):
                if manifest := Span.parse_manifest_key(info.key):
                    manifests.append(manifest)
                    continue
                # A marker has the name of the damaged delta, followed by a suffix.
                delta_key = self.deltas_folder + info.key.removeprefix(self.folder).removesuffix(_DAMAGED)
                if delta := Delta.parse(delta_key, 0, info.modified):
                    self._exclude(delta)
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
            raise DamagedDeltaError(_to_delta(span), "its manifest cannot be read") from None
        if manifest.key_in(self.folder) != span.key or len(group_consecutive(manifest.deltas)) != 1:
            raise DamagedDeltaError(_to_delta(span), "its manifest has changed")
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

    def password(self, history: str) -> str:
        """Return the key of a history's deltas. Raises PermanentError if none of its snapshots has it."""
        if history in self._passwords:
            return self._passwords[history]
        problem = PermanentError(f"no snapshot of history {history} is retained")
        for entry in self.index.entries:
            if entry.history == history:
                try:
                    self._passwords[history] = self._read_password(entry)
                except PermanentError as error:
                    problem = error
                else:
                    return self._passwords[history]
        raise problem

    def mark_damaged(self, error: DamagedDeltaError) -> None:
        """Record in the bucket that a delta is damaged, so that no recovery is offered from it."""
        self._exclude(error.delta)
        if error.delta.key.startswith(self.deltas_folder):
            self.bucket.put(self.mark_key(error.delta.key), str(error).encode())

    def mark_key(self, delta_key: str) -> str:
        """Return the key of the object that marks a delta as damaged."""
        return f"{self.folder}{delta_key.removeprefix(self.deltas_folder)}{_DAMAGED}"

    def _resolve(self, choose: Callable[[Timeline], _Point]) -> _Point:
        """Choose a point and verify its deltas. After each damaged one, choose again without it."""
        while True:
            try:
                point = choose(self.load())
                if point is not None:
                    self._verify(point)
            except DamagedDeltaError as error:
                # Excluding this delta has not helped, so another attempt would fail in the same way.
                if error.delta.key in self._damaged:
                    raise
                self._exclude(error.delta)
            else:
                return point

    def _verify(self, point: PointInTime) -> None:
        """Raise unless the point's snapshot is retained and all deltas up to the point are intact."""
        base = self.index.find_entry(point.date)
        if base is None:
            raise PermanentError(f"backup {point.date} is no longer retained")
        deltas = self.list_deltas(point.history, base.revision, point.revision)
        for delta, content in self.download(delta for delta in deltas if delta.key not in self._verified):
            events = self._decode(delta, content)
            # Parse the events to find damage. A delta that has a hash was parsed when that was recorded.
            if not delta.sha256:
                for _ in events:
                    pass
            self._verified.add(delta.key)

    def _find_time(self, chain: Chain, at: datetime) -> PointInTime:
        """Return the state at `at`, or the last state before it if no recorder ran at that time."""
        base = next(base for base in reversed(chain.bases) if base.uploaded_at <= at)
        # Start from the last snapshot before `at`, and advance through the deltas. `revision` is the state
        # reached so far, and `known_until` is the time up to which that state is known to be current.
        revision, known_until = base.revision, base.uploaded_at
        for span in chain.spans:
            if span.last_revision <= revision:
                continue
            # A manifest that ends by `at` counts as a whole, and need not be downloaded.
            for delta in [span] if span.end <= at else self.expand(span):
                if delta.end <= at or delta.last_revision <= revision:
                    revision = max(revision, delta.last_revision)
                    known_until = max(known_until, min(delta.end, at))
                elif delta.timed and delta.start <= at:
                    # `at` lies within this delta, whose times can be trusted.
                    return chain.point_at(max(revision, self._read_revision_at(delta, at)), at)
                elif at - known_until <= CLOCK_TOLERANCE:
                    # No delta covers `at`, but the gap is short enough to be clock skew.
                    return chain.point_at(revision, at)
                else:
                    period = f"{format_time(known_until)} to {format_time(delta.start)}"
                    warning = f"no recorder ran from {period}, so this is the state before that period"
                    return chain.point_at(revision, known_until, warning)
        return chain.point_at(revision, at)

    def _read_revision_at(self, delta: Span, at: datetime) -> int:
        """Return the delta's last revision that was received by `at`; 0 if there is none."""
        events = takewhile(lambda event: event.received_at <= at, self.read_events([delta]))
        return max((event.revision for event in events), default=0)

    def _find_revision(self, chain: Chain, revision: int) -> PointInTime:
        """Return the point of a revision, with the last time at which it was the current one."""
        span = next((span for span in chain.spans if span.last_revision > revision), None)
        if span is None:
            return chain.point_at(revision, chain.end)
        delta = next(delta for delta in self.expand(span) if delta.last_revision > revision)
        next_event = next((event for event in self.read_events([delta]) if event.revision > revision), None)
        if next_event and delta.timed:
            return chain.point_at(revision, next_event.received_at - timedelta(milliseconds=1))
        # `timed` is False if the master's clock was wrong. Only `end`, the upload time, is then reliable.
        return chain.point_at(revision, delta.end)

    def _decode(self, span: Span, content: bytes | None) -> Iterator[DeltaEvent]:
        return decode_delta(_to_delta(span), require_unchanged(span, content), self.password(span.history))

    def _list_in_gaps(self, history: str, groups: list[list[Span]]) -> Iterator[Unrecorded]:
        """Yield the deltas in the newest gaps between groups of consecutive manifests, and after the last."""
        oldest = min(entry.revision for entry in self.index.entries if entry.history == history)
        # There is also a gap before the first group, and one after the last group.
        groups_before: list[list[Span]] = [[], *groups]
        manifests_after: list[Span | None] = [*(group[0] for group in groups), None]
        gaps = list(zip(groups_before, manifests_after, strict=True))
        for before, following in gaps[-_OPEN_GAPS - 1 :]:
            # No recovery needs the revisions up to the oldest snapshot.
            if following is None or following.first_revision > oldest + 1:
                yield self._list_between(history, before, following)

    def _list_between(self, history: str, before: list[Span], following: Span | None) -> Unrecorded:
        """List the unrecorded deltas between the manifests `before` and the manifest `following`."""
        next_revision = before[-1].last_revision + 1 if before else 0
        deltas = self._list_from(history, next_revision, following)
        first_revisions = {delta.first_revision for delta in deltas if delta.key not in self._damaged}
        if before and next_revision not in first_revisions:
            # If another master's recorder took over, its first delta overlaps the recorded revisions.
            # List again from the earliest manifest that it can overlap.
            start = next(span for span in before if span.end >= before[-1].end - _MAX_OVERLAP)
            deltas = self._list_from(history, start.first_revision, following)
        new = [delta for delta in deltas if delta.last_revision >= next_revision]
        return Unrecorded(new, before[-1] if before else None, following)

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

    def _exclude(self, delta: Delta) -> None:
        """Record the delta as damaged. Its times end at its upload, as a forged key can name any time."""
        end = min(delta.ended_at, delta.uploaded_at)
        revisions = delta.first_revision, delta.last_revision
        self._damaged[delta.key] = Span(
            delta.key, delta.history, *revisions, min(delta.started_at, end), end, 0
        )

    def _list_snapshots(self) -> tuple[BackupEntry, ...]:
        return tuple(entry for entry in self.index.entries if entry.good)


def read_backup_key(provider: Provider, bucket: Bucket, entry: BackupEntry) -> str:
    """Return the key of a snapshot and of its history's deltas. Raises PermanentError."""
    key = names.backup_secrets_key(entry.name, entry.date)
    encrypted = bucket.get(key)
    if encrypted is None:
        raise PermanentError(f"{key} is missing from the bucket")
    secrets = decrypt_object(encrypted, load_key(provider), names.secrets_key(entry.name))
    return SecretsBundle.from_bytes(secrets).backup_key


def require_unchanged(delta: Span, content: bytes | None) -> bytes:
    """Return a delta's content. Raises DamagedDeltaError if it is missing or lacks its recorded hash."""
    if content is None:
        raise DamagedDeltaError(_to_delta(delta), "it is missing from the bucket")
    if delta.sha256 and hashlib.sha256(content).hexdigest() != delta.sha256:
        raise DamagedDeltaError(_to_delta(delta), "it has changed since its hash was recorded")
    return content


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


def _to_delta(span: Span) -> Delta:
    """Return the whole delta of which the span may be a part. A manifest is described as one delta."""
    revisions = span.first_revision, span.last_revision
    whole = Delta.parse(span.key, span.size, span.end)
    return whole or Delta(span.key, span.history, *revisions, span.start, span.end, span.size, span.end)
