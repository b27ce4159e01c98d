"""Reads the backup, the cluster and the deltas to find what a deletion took with it."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from time import monotonic

from activities.objects.live import LiveMetadata, LiveObjects
from activities.objects.points import SEARCH_SECONDS, read_events
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.text import abbreviate_list
from wdrip.planning.objects.cascade import Cascade, DependencyGraph, find_cascade
from wdrip.planning.objects.selection import Selection
from wdrip.store.dumps import DumpReader
from wdrip.store.timeline import TimelineStore


class CascadeSearch:
    """Looks for the cascade of a deletion that followed one backup."""

    def __init__(self, bucket: Bucket, entry: BackupEntry, point: PointInTime | None) -> None:
        """Prepare the search. `point` is the opened point in time, or None for the snapshot `entry` alone."""
        self._bucket, self._entry = bucket, entry
        self._revision = (point or entry).revision

    def find(
        self, cluster: LiveObjects, dump: DumpReader, selection: Selection, restorable: Collection[str]
    ) -> Cascade:
        """Return the cascade of the objects with the uids `restorable`. Raises PermanentError."""
        graph = DependencyGraph.of(selection, dump.objects())
        live = LiveMetadata(cluster, dump.resources, selection.namespace)
        return find_cascade(graph, restorable, live.find, self._read_events)

    def _read_events(self) -> Iterator[DeltaEvent]:
        """Yield the changes since the backup, up to the first missing or damaged delta."""
        entry = self._entry
        if not entry.history:
            return
        # If the deltas end early, the cluster's present state decides, and `Cascade.is_recorded` says so.
        with suppress(PermanentError):
            store = TimelineStore(self._bucket, entry.name, entry.cluster_uid)
            if chain := store.load().find_chain(entry.history, self._revision):
                events = store.events(entry.history, self._revision, chain.last_revision)
                yield from read_events(events, monotonic() + SEARCH_SECONDS)


def describe_unreadable(cascade: Cascade, dump: DumpReader, *, is_requested: bool) -> list[str]:
    """Return a note if the dump lacks objects of the cascade. is_requested: also if it only may lack them."""
    taken = sorted(cascade.emptied & dump.unreadable.keys())
    resources = taken or (sorted(dump.unreadable) if is_requested else [])
    if not resources:
        return []
    subject = f"{'the' if taken else 'any'} {abbreviate_list(resources)} that the deletion took"
    return [f"{subject} cannot be restored: in the backup, {dump.unreadable[resources[0]]}"]
