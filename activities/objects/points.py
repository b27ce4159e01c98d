"""Chooses the point in time that a sandbox opens: the requested one, or the one just before a deletion."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from time import monotonic

from temporalio import activity

from activities.objects.live import open_cluster
from activities.store.index import parse_uid
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.waiting import pause, raise_if_cancelled
from wdrip import names
from wdrip.clients.kubernetes.any_objects import ObjectsApi
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import HEARTBEAT_SECONDS, UPLOAD_SECONDS, DeltaEvent
from wdrip.models.backup.index import BackupIndex
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.objects.requests import FindRequest
from wdrip.models.objects.tasks import BackupSearch, PointTask
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.backup.timeline import Chain
from wdrip.planning.objects import kinds
from wdrip.planning.objects.changes import (
    BEFORE_DELETION,
    BEFORE_RELATED,
    LOOKBACK,
    Deletion,
    Pattern,
    add_undo_point,
    find_deletion,
    find_deletion_after,
    list_changes,
)
from wdrip.planning.objects.selection import UnknownKindError, resolve_kind
from wdrip.store.backups import BackupStore
from wdrip.store.timeline import TimelineStore

UPLOAD_WAIT = timedelta(seconds=3 * UPLOAD_SECONDS)
"""How long a change that was just made may take to reach the bucket."""

_IDLE_WAIT = timedelta(seconds=HEARTBEAT_SECONDS) + UPLOAD_WAIT
"""The longest time between two deltas of a working recorder."""

_WINDOWS = (2 * LOOKBACK, timedelta(hours=3), None)
"""The periods that are searched in turn; None is all. Most deletions are undone within minutes."""

SEARCH_SECONDS = 600
"""How long one search reads deltas. Two searches must end before the activity's deadline."""

_CLOCK_WAS_WRONG = (
    "the recording master's clock was wrong, so this is the state just before the deletion that it uploaded "
    "at that time"
)

_NAMESPACES = kinds.core_resource(kinds.NAMESPACES, "Namespace", namespaced=False)


@dataclass(frozen=True)
class _Targets:
    """The objects whose deletion is searched for. See `find_deletion`."""

    missing: list[Pattern]
    existing: list[Pattern]


@dataclass(frozen=True)
class _Found:
    chain: Chain
    deletion: Deletion
    is_partial: bool
    """True if only the chain's newer deltas were read."""


class ObjectPoints(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def choose_point_in_time(self, task: PointTask) -> BackupSearch:
        """Add the requested time to the search, or else the state before the selection was deleted.

        Raises InvalidInput if the requested time cannot be recovered.
        """
        request = task.request
        if request.at is not None:
            return self._add_time(task, request.at)
        try:
            return self._add_undo(task)
        except PermanentError as error:
            # The snapshots do not depend on the deltas, and may have the objects too.
            return task.search.with_doubt(f"only snapshots are searched: {error.problem}")

    def _add_time(self, task: PointTask, at: datetime) -> BackupSearch:
        """Add the state at time `at` to the search. If `at` is recent, first wait for its delta."""
        bucket, source = self._clients.bucket(task.request.provider), task.request.source_name
        index = BackupStore(bucket, source).index()
        record = bucket.get(names.cluster_key(source))
        uid = parse_uid(record) if record else _choose_deleted_cluster(index, at)
        store = TimelineStore(bucket, source, uid)
        if at <= clock.now() + UPLOAD_WAIT:
            _await_deltas(store, at, _IDLE_WAIT)
        points, note = list[PointInTime](), ""
        # The time may be valid even if the deltas after it cannot be read.
        with suppress(PermanentError):
            points, note = _find_undo_points(store, at, task.request)
        points = points or [store.resolve_time(at, clock.now())]
        return task.search.with_points(points).with_notes(note, points[0].warning)

    def _add_undo(self, task: PointTask) -> BackupSearch:
        """Add the revision just before the objects' deletion to the search, if a delta records it."""
        request = task.request
        with open_cluster(self._clients, request) as cluster:
            targets = cluster.try_read(lambda: _find_targets(cluster.api, task))
        if isinstance(targets, str):  # The read failed, and this is its error message.
            raise PermanentError(targets)
        if not (targets.missing or targets.existing):
            return task.search
        now = clock.now()
        store = TimelineStore(self._clients.bucket(request.provider), request.cluster, request.uid)
        # Begin with only the most recent deltas.
        found = _search(store, targets, _WINDOWS[-1:] if task.reads_all else _WINDOWS[:1])
        if found is None:
            # The deletion is either older, or so recent that its delta is not uploaded yet.
            _await_deltas(store, now, UPLOAD_WAIT)
            found = _search(store, targets, _WINDOWS)
        if found is None:
            return task.search.with_notes("only snapshots are searched: no delta records the deletion")
        beginnings = found.deletion.first.possible_beginnings
        points = [store.resolve_revision(found.chain.history, revision - 1) for revision in beginnings]
        search = task.search.model_copy(update={"is_partial": found.is_partial})
        related = min(found.deletion.related, default=None)
        before_related = related and store.resolve_revision(found.chain.history, related.revision - 1)
        return add_undo_point(search, found.chain, found.deletion, points, before_related)


def _find_undo_points(
    store: TimelineStore, at: datetime, request: FindRequest
) -> tuple[list[PointInTime], str]:
    """Return the states just before a deletion if an undo prints the time `at` for it, and a note on them.

    The time alone may select another state or none: the deletion may have been received together with other
    changes, late, or by a master whose clock was wrong.
    """
    for chain in reversed(store.load().chains):
        if not min(chain.bases[0].taken_at, chain.spans[0].start) - BEFORE_RELATED <= at <= chain.end:
            continue
        changes = list_changes(_read_events_after(store, chain, at))
        if beginnings := find_deletion_after(at, changes, request):
            states = [store.resolve_revision(chain.history, revision - 1) for revision in beginnings]
            first = beginnings[0]
            is_timed = all(span.timed for span in chain.spans if span.overlaps(first, first))
            note = "" if is_timed else _CLOCK_WAS_WRONG
            return [state.model_copy(update={"time": at}) for state in states], note
        if any(period.start <= at <= period.end for period in chain.ranges):
            # As for any other time, the newer history counts.
            break
    return [], ""


def _read_events_after(store: TimelineStore, chain: Chain, at: datetime) -> Iterator[DeltaEvent]:
    """Yield the events of the deltas that directly follow `at`.

    If a delta's times are wrong, its events count as received just after its upload. That is the time which
    `TimelineStore.resolve_revision` gives the states before them.
    """
    limit = at + BEFORE_RELATED
    later = (span.last_revision for span in chain.spans if span.timed and span.end > limit)
    until = min(later, default=chain.last_revision)
    for delta in store.list_deltas(chain.history, chain.first_revision, until, since=at):
        if delta.timed:
            yield from (event for event in store.read_events([delta]) if event.received_at > at)
            if delta.end > limit:
                return
        elif (time := delta.end + BEFORE_DELETION) <= limit:
            yield from (replace(event, received_at=time) for event in store.read_events([delta]))


def _choose_deleted_cluster(index: BackupIndex, at: datetime) -> str:
    """Return the uid of the cluster with the last backup before `at`, or else with the oldest backup.

    The index may have backups of several deleted clusters with the same name. Returns "" if it has none.
    """
    for entry in index.entries:  # Newest first.
        if entry.uploaded_at <= at:
            return entry.cluster_uid
    return index.entries[-1].cluster_uid if index.entries else ""


def _find_targets(api: ObjectsApi, task: PointTask) -> _Targets:
    """Sort the request's namespace and named objects by whether they exist in the cluster."""
    namespace = task.request.namespace
    named = [argument.split("/") for argument in task.request.named_objects]
    missing, existing = list[Pattern](), list[Pattern]()
    if namespace and not _exists(api, _NAMESPACES, "", namespace):
        missing.append(Pattern(_NAMESPACES, namespace, namespace))
    elif namespace and not named:
        existing.append(Pattern(_NAMESPACES, namespace, namespace))
    served = {resource.name: resource for resource in (api.list_resources() if named else ())}
    for kind, name in named:
        try:
            resource = served[resolve_kind(kind, list(served.values()))]
        except UnknownKindError:
            # Its CRD may have been deleted too.
            missing.append(Pattern(kind, namespace, name))
        else:
            targets = existing if _exists(api, resource, namespace, name) else missing
            targets.append(Pattern(resource, namespace, name))
    return _Targets(missing, existing if task.finds_restored else [])


def _exists(api: ObjectsApi, resource: ApiResource, namespace: str, name: str) -> bool:
    """True if an object of this name exists and is not terminating; without a namespace, in any."""
    if resource.namespaced and not namespace:
        items = api.iterate_metadata(kinds.collection_path(resource), "")
    else:
        items = filter(None, [api.read(kinds.object_path(resource, (namespace, name)))])
    return any(item["metadata"]["name"] == name and not kinds.is_terminating(item) for item in items)


def _await_deltas(store: TimelineStore, time: datetime, longest: timedelta) -> None:
    """Wait until the deltas reach this time, unless the recorder has stopped or `longest` has passed."""
    while True:
        timeline = store.load()
        ends = [span.end for span in timeline.spans] + [snapshot.taken_at for snapshot in timeline.snapshots]
        if not ends or any(span.end >= time for span in timeline.spans):
            return
        # A working recorder uploads its next delta within _IDLE_WAIT.
        if clock.now() >= min(time + longest, max(ends) + _IDLE_WAIT):
            return
        pause(1)
        store.refresh()


def _search(store: TimelineStore, targets: _Targets, windows: Sequence[timedelta | None]) -> _Found | None:
    """Find the targets' deletion in the deltas of the current etcd history.

    A chain is a series of deltas without a gap. Only the newest chain is searched, unless `windows` includes
    None, which means no limit on how far to look back. Raises PermanentError after SEARCH_SECONDS.
    """
    timeline, deadline = store.load(), monotonic() + SEARCH_SECONDS
    for chain in reversed(timeline.chains):
        if chain.history != timeline.snapshots[0].history:
            continue
        if found := _search_chain(store, chain, targets, windows, deadline):
            return found
        if None not in windows:
            break
    return None


def _search_chain(
    store: TimelineStore,
    chain: Chain,
    targets: _Targets,
    windows: Sequence[timedelta | None],
    deadline: float,
) -> _Found | None:
    """Find the targets' deletion in one chain of deltas, looking further back from its end with each window.

    A window of None covers the whole chain.
    """

    def find_since(since: datetime | None) -> Deletion | None:
        events = store.events(chain.history, chain.first_revision, chain.last_revision, since)
        return find_deletion(list_changes(read_events(events, deadline)), targets.missing, targets.existing)

    for window in windows:
        if not window or chain.end - window <= chain.spans[0].end:
            # This window covers the whole chain, so a longer one would find nothing more.
            deletion = find_since(None)
            return _Found(chain, deletion, is_partial=False) if deletion else None
        window_start = chain.end - window
        deletion = find_since(window_start)
        # If the deletion may have begun before this window, try the next one.
        if deletion and deletion.is_certain(window_start):
            return _Found(chain, deletion, is_partial=True)
    return None


def read_events(events: Iterable[DeltaEvent], deadline: float) -> Iterator[DeltaEvent]:
    """Yield the events until the activity is cancelled. Raises PermanentError at the monotonic deadline."""
    for event in events:
        raise_if_cancelled()
        if monotonic() >= deadline:
            raise PermanentError("the deltas take too long to search")
        yield event
