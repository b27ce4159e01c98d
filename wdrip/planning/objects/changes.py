"""Turns the events of deltas into changes of objects, and finds the moment at which a deletion began."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from wdrip.models.backup.deltas import DeltaEvent
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.text import abbreviate_list
from wdrip.models.objects.tasks import BackupSearch
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.backup.timeline import Chain, format_time
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Ref
from wdrip.planning.objects.selection import ALL
from wdrip.planning.objects.storage import is_stored_as, names_resource, parse_key, read_deletion_timestamp

LOOKBACK = timedelta(minutes=10)
"""How much of the time before a deletion is read: for an earlier beginning, and for related deletions."""

_MAX_RELATED = 10_000

_ROUTINE = frozenset(
    {"pods", "replicasets", "controllerrevisions", "jobs", "endpoints", "endpointslices", "resourceclaims"}
)
"""Resources that controllers delete all the time."""


class Verb(StrEnum):
    """What happened to an object."""

    CREATED = "created"
    CHANGED = "changed"
    TERMINATING = "terminating"
    """Its deletion began, and waits for finalizers or a grace period."""
    DELETED = "deleted"


class ObjectChange(NamedTuple):
    """One change of one object, without its content."""

    revision: int
    time: datetime
    verb: Verb
    ref: Ref
    deletion_timestamp: datetime | None = None


@dataclass(frozen=True)
class Pattern:
    """Selects objects by `KIND[/NAME]` and namespace. An empty field matches everything."""

    kind: ApiResource | str = ""
    """The resource that an API server serves, or else the kind as the user wrote it."""
    namespace: str = ""
    name: str = ""

    def matches(self, ref: Ref) -> bool:
        """True if the pattern selects the object. An empty field of the pattern matches everything."""
        # A Namespace object counts as part of the namespace that it defines.
        namespace = ref.name if ref.resource == kinds.NAMESPACES else ref.namespace
        # As in kubectl, the namespace is ignored if the user asks for a cluster-scoped kind.
        ignores_namespace = bool(self.kind) and not namespace
        if self.namespace not in ("", namespace) and not ignores_namespace:
            return False
        if self.name not in ("", ref.name):
            return False
        if isinstance(self.kind, ApiResource):
            return is_stored_as(self.kind, ref.resource)
        return not self.kind or names_resource(self.kind, ref.resource)


@dataclass(frozen=True)
class Deletion:
    """The beginning of a deletion."""

    first: ObjectChange
    related: tuple[ObjectChange, ...] = ()
    """The deletions of other objects in the namespace within `LOOKBACK` before it, oldest first."""

    def is_certain(self, read_since: datetime) -> bool:
        """True if the changes since `read_since` reach back far enough to show when the deletion began."""
        first = self.first
        if first.ref.resource == kinds.NAMESPACES and first.verb is Verb.DELETED:
            # A namespace is always terminating first, and may stay so for hours without a change.
            return False
        return min(first.time, first.deletion_timestamp or first.time) - read_since >= LOOKBACK


def parse_patterns(namespace: str, arguments: Sequence[str]) -> list[Pattern]:
    """Return a pattern for each kind of the `KIND[/NAME]` arguments, or one for all kinds."""
    patterns = []
    for argument in arguments or ("",):
        written, _, name = argument.partition("/")
        for word in written.split(","):
            patterns += [Pattern(kind, namespace, name) for kind in (ALL if word == "all" else (word,))]
    return patterns


def list_changes(events: Iterable[DeltaEvent]) -> Iterator[ObjectChange]:
    """Yield the change of each event that belongs to an object."""
    terminating = set[Ref]()
    for event in events:
        if (ref := parse_key(event.key)) is None:
            continue
        timestamp = None
        if event.value is None:
            verb = Verb.DELETED
            terminating.discard(ref)
        elif event.create_revision == event.revision:
            verb = Verb.CREATED
        elif ref not in terminating and (timestamp := read_deletion_timestamp(event.value)):
            verb = Verb.TERMINATING
            terminating.add(ref)
        else:
            verb = Verb.CHANGED
        yield ObjectChange(event.revision, event.received_at, verb, ref, timestamp)


def find_deletion(changes: Iterable[ObjectChange], targets: Sequence[Pattern]) -> Deletion | None:
    """Find the last deletion of each target, and return the one that began first.

    Returns None unless every target is deleted or terminating at the end of the changes.
    """
    deletions: dict[Pattern, Deletion] = {}
    recently_deleted = deque[ObjectChange](maxlen=_MAX_RELATED)
    namespaces = {target.namespace for target in targets} - {""}
    for ref, change in _list_creations_and_deletions(changes):
        matching = [target for target in targets if target.matches(ref)]
        if change.verb is Verb.CREATED:
            for target in matching:
                deletions.pop(target, None)
            continue
        for target in matching:
            # For a Namespace, also report the objects that were deleted shortly before it.
            is_namespace = ref.resource == kinds.NAMESPACES
            related = _select_shortly_before(change, recently_deleted) if is_namespace else ()
            deletions[target] = Deletion(change, related)
        if ref.namespace in namespaces and ref.resource not in _ROUTINE:
            recently_deleted.append(change._replace(ref=ref))
    if not deletions or deletions.keys() != set(targets):
        return None
    return min(deletions.values(), key=lambda deletion: deletion.first.revision)


def _list_creations_and_deletions(changes: Iterable[ObjectChange]) -> Iterator[tuple[Ref, ObjectChange]]:
    """Yield each created or deleted object, with the change that created it or began its deletion.

    If the object's namespace or CRD was already terminating, its deletion began with theirs.
    """
    terminating_since: dict[Ref, ObjectChange] = {}
    for change in changes:
        ref = change.ref
        if change.verb is Verb.CREATED:
            yield ref, change
        elif change.verb in (Verb.TERMINATING, Verb.DELETED) and ref not in terminating_since:
            parents = Ref(kinds.NAMESPACES, "", ref.namespace), Ref(kinds.CRDS, "", ref.resource)
            of_parents = [terminating_since[parent] for parent in parents if parent in terminating_since]
            terminating_since[ref] = min([change, *of_parents])  # Changes sort by revision.
            yield ref, terminating_since[ref]
        if change.verb is Verb.DELETED:
            del terminating_since[ref]


def _select_shortly_before(change: ObjectChange, others: Iterable[ObjectChange]) -> tuple[ObjectChange, ...]:
    return tuple(other for other in others if change.time - LOOKBACK <= other.time and other < change)


def add_undo_point(
    search: BackupSearch, chain: Chain, deletion: Deletion, point: PointInTime
) -> BackupSearch:
    """Return the search with `point`, the state just before the deletion, and with notes for the user.

    Later backups in the same chain of deltas are not used. Backups that are newer than the whole chain are
    searched before the point, because the objects may have been created again.
    """
    first = deletion.first
    chain_dates = {base.date for base in chain.bases}
    newer = [date for date in search.dates if date > point.date]
    notes = [
        f"backup {date} is not used: it was taken after the deletion began"
        for date in newer
        if date in chain_dates
    ]
    notes.append(f"this is the state just before the deletion of {first.ref} began")
    if deletion.related:
        # `kubectl delete -f` and `helm uninstall` can delete a namespace's objects before the namespace.
        before = format_time(min(deletion.related).time - timedelta(milliseconds=1))
        listed = abbreviate_list(list(dict.fromkeys(str(change.ref) for change in deletion.related)), 3)
        notes.append(f"for what was deleted shortly before that, add --at {before}: {listed}")
    notes.append(point.warning)
    after_chain = sum(date not in chain_dates for date in newer)
    return search.model_copy(update={"point": point, "dates_before_point": after_chain}).with_notes(*notes)
