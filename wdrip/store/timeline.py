"""Finds the state of etcd at a time or a revision, and verifies the deltas that lead to it."""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TypeVar

from wdrip.errors import PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.timeline import PointInTime, Span
from wdrip.planning.backup.lineage import as_base
from wdrip.planning.backup.timeline import (
    Chain,
    Timeline,
    before_base_error,
    find_last_begun,
    format_time,
    locate_revision,
    locate_time,
    resolve_newest,
    with_doubt,
)
from wdrip.store.delta_reader import DeltaReader, follow_lineage, to_delta
from wdrip.store.deltas import DamagedDeltaError

_Point = TypeVar("_Point", bound=PointInTime | None)


class TimelineStore(DeltaReader):
    """The recoverable states of the cluster with this name and uid."""

    def resolve_time(self, at: datetime, now: datetime) -> PointInTime:
        """Return the verified state at a time. Raises InvalidInput with the nearest recoverable times."""

        def choose(timeline: Timeline) -> PointInTime:
            chain = self._prefer_checkpointed(locate_time(timeline, at, now))
            if (point := self._find_time(chain, at)) is not None:
                return point
            start = self._find_revision(chain, chain.first_revision).time
            raise before_base_error(timeline, at, now, start)

        return with_doubt(self._resolve(choose), self.index.entries)

    def resolve_revision(self, history: str, revision: int) -> PointInTime:
        """Return the verified state at a revision. Raises InvalidInput if it cannot be recovered."""

        def choose(timeline: Timeline) -> PointInTime:
            chain = self._prefer_checkpointed(locate_revision(timeline, history, revision))
            return self._find_revision(chain, revision)

        return with_doubt(self._resolve(choose), self.index.entries)

    def resolve_newest(self, base: BackupEntry) -> PointInTime | None:
        """Return the newest verified state after this snapshot; None if no delta is newer than the snapshot.

        If a delta is damaged or missing, this is the state before it, and its warning says what is lost.
        """
        return self._resolve(lambda timeline: resolve_newest(timeline, base))

    def _resolve(self, choose: Callable[[Timeline], _Point]) -> _Point:
        """Choose a point and verify its deltas. After each damaged one, choose again without it."""
        while True:
            try:
                point = choose(self.load())
                if point is not None:
                    self._verify(point)
            except DamagedDeltaError as error:
                self._exclude_or_raise(error)
            else:
                return point

    def _prefer_checkpointed(self, chain: Chain) -> Chain:
        """Return the chain without the later snapshots that its deltas may be unable to continue."""
        first, *later = chain.bases
        return replace(chain, bases=(first, *filter(self.is_checkpointed, later)))

    def _verify(self, point: PointInTime) -> str:
        """Raise unless the point's snapshot is retained, and intact deltas of its branch lead to the point.

        Returns the point's lineage.
        """
        base = self.index.find_entry(point.date)
        if base is None:
            raise PermanentError(f"backup {point.date} is no longer retained")
        deltas = self.list_deltas(point.history, base.revision, point.revision)
        for delta, content in self.download(delta for delta in deltas if delta.key not in self._verified):
            events, lineage = self._decode(delta, content)
            # Parse the events to find damage. A delta that has a hash was parsed when that was recorded.
            if not delta.sha256:
                for _ in events:
                    pass
            self._verified[delta.key] = lineage
        lineage = as_base(self.read_snapshot_lineage(base), base.revision)
        for delta in deltas:
            lineage = follow_lineage(lineage, delta, self._verified[delta.key])
        return lineage

    def _find_time(self, chain: Chain, at: datetime) -> PointInTime | None:
        """Return the state at `at`, or the last state before it if the changes of that time have no times.

        Only the deltas translate the time into a revision, which then selects the snapshot. Returns
        None if the revision is before the chain's first snapshot.
        """
        first = chain.bases[0]
        span = find_last_begun(chain.spans, at)
        delta = span and find_last_begun(self.expand(span), at)
        if delta is not None:
            if at < delta.end:
                revision, warning = self._read_revision_at(chain, delta, at), ""
            else:
                revision, warning = delta.last_revision, self._describe_outage(chain, delta, at)
            if revision >= first.revision:
                point = chain.point_at(revision, min(at, delta.end), warning)
                # The state must be from the same branch as the delta that has dated it.
                follow_lineage(self._verify(point), delta, self.read_lineage(delta))
                return point
        if at < first.uploaded_at or (delta is not None and at <= delta.end):
            return None
        warning = f"no recorder ran at that time, so this is the state of backup {first.date}"
        return chain.point_at(first.revision, first.taken_at, warning)

    def _describe_outage(self, chain: Chain, delta: Span, at: datetime) -> str:
        """Return the warning for a time between the end of this delta and the start of the next one."""
        if at == delta.end:
            return ""
        span = next((span for span in chain.spans if span.last_revision > delta.last_revision), None)
        if span is None:
            return "the recorder's clock was set back at about that time, so this is the newest state"
        following = next(other for other in self.expand(span) if other.last_revision > delta.last_revision)
        period = f"{format_time(delta.end)} to {format_time(following.start)}"
        return f"no recorder ran from {period}, so this is the state before that period"

    def _read_revision_at(self, chain: Chain, delta: Span, at: datetime) -> int:
        """Return etcd's revision at a time within the delta."""
        # Read all of the delta: the revision may be one of those that an earlier delta has too.
        revision, unchanged_until = to_delta(delta).first_revision - 1, delta.last_revision
        for _, content in self.download([delta]):
            for event in self._decode(delta, content)[0]:
                if event.received_at > at or event.revision > delta.last_revision:
                    unchanged_until = min(unchanged_until, event.revision - 1)
                    break
                revision = event.revision
        # A snapshot with the same recorded keys is the better base if it has newer versions or settings.
        bases = (base for base in chain.bases if base.uploaded_at <= at or base is chain.bases[0])
        return max([revision, *(base.revision for base in bases if base.revision <= unchanged_until)])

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
