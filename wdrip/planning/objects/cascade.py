"""Finds the objects that were deleted because the selected objects were: the cascade of a deletion.

The backup shows what depended on each object. The deltas show which of those dependents were orphaned or
deleted earlier, and the running cluster shows which of them are gone.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from wdrip.models.backup.deltas import DeltaEvent
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Ref
from wdrip.planning.objects.selection import NEVER, Selection
from wdrip.planning.objects.storage import is_stored_as, parse_key, read_deletion_timestamp, read_ownership

FindLive = Callable[[Ref], Json | None]
"""Returns an object of the running cluster, or at least its metadata; None if it does not exist."""


class BackedUpObject(NamedTuple):
    """An object of the backup, without its content."""

    ref: Ref
    resource: ApiResource
    uid: str
    owners: tuple[str, ...]
    """The uids in its owner references."""
    is_selected: bool


@dataclass
class Fate:
    """What the deltas record about an object, from the backup until its deletion."""

    began: int = 0
    """The revision at which its deletion began; 0 if that is not recorded."""
    owners: tuple[str, ...] | None = None
    """The uids of its owners at that moment; None if it was not written, or is encrypted at rest."""
    orphans: bool = False
    """True if it was deleted with the propagation policy `Orphan`."""
    encrypted_write: int = 0
    """The revision of the first write that cannot be read. Its deletion may have begun with that write."""


@dataclass(frozen=True)
class Cascade:
    """The objects that a deletion took with it, without those that are selected anyway."""

    taken: frozenset[Ref] = frozenset()
    stranded: frozenset[Ref] = frozenset()
    """Those of `taken` that still exist, because the garbage collector has not processed them yet."""
    emptied: frozenset[str] = frozenset()
    """The resources whose CRD was deleted."""
    is_recorded: bool = True
    """False if the deltas lack the deletion, so that `taken` may include objects deleted separately."""


NO_CASCADE = Cascade()


@dataclass
class DependencyGraph:
    """Which objects of a backup are deleted with which: by owner reference, by namespace and by CRD."""

    objects: dict[str, BackedUpObject] = field(default_factory=dict)
    """By uid. Objects that were terminating are left out, because their deletion had already begun."""
    _dependents: dict[str, list[BackedUpObject]] = field(default_factory=lambda: defaultdict(list))
    _members: dict[Ref, list[BackedUpObject]] = field(default_factory=lambda: defaultdict(list))
    _unlisted_owners: set[str] = field(default_factory=set)

    @classmethod
    def of(cls, selection: Selection, items: Iterable[tuple[ApiResource, Json]]) -> "DependencyGraph":
        """Build the graph of a dump's objects."""
        graph, listed_kinds, owner_kinds = cls(), set[str](), dict[str, str]()
        for resource, item in items:
            if resource.name in NEVER:
                continue
            listed_kinds.add(resource.kind)
            owner_kinds |= {owner["uid"]: owner["kind"] for owner in kinds.owners_of(item)}
            if not kinds.is_terminating(item):
                graph._add(resource, item, is_selected=selection.is_settled(resource, item))
        graph._unlisted_owners = {uid for uid, kind in owner_kinds.items() if kind not in listed_kinds}
        return graph

    def _add(self, resource: ApiResource, item: Json, *, is_selected: bool) -> None:
        ref = Ref(resource.name, *kinds.key_of(item))
        added = BackedUpObject(ref, resource, item["metadata"]["uid"], _owner_uids(item), is_selected)
        self.objects[added.uid] = added
        for owner in added.owners:
            self._dependents[owner].append(added)
        self._members[Ref(kinds.NAMESPACES, "", ref.namespace)].append(added)
        # A CRD is named after its resource.
        self._members[Ref(kinds.CRDS, "", ref.resource)].append(added)

    def list_dependents(self, owner: BackedUpObject) -> list[BackedUpObject]:
        return self._dependents.get(owner.uid, [])

    def list_members(self, parent: BackedUpObject) -> list[BackedUpObject]:
        """Return the objects of a Namespace or of a CRD; none for any other object."""
        return self._members.get(parent.ref, [])

    def is_unlisted(self, uid: str) -> bool:
        """True if the dump has no object of this owner's kind, so that the owner may have existed."""
        return uid in self._unlisted_owners

    def list_reachable(self, roots: Iterable[BackedUpObject]) -> list[BackedUpObject]:
        """Return these objects, and all that depend on them directly or indirectly."""
        reached = list(roots)
        seen = {root.uid for root in reached}
        for parent in reached:  # The list grows during the loop.
            for child in (*self.list_members(parent), *self.list_dependents(parent)):
                if child.uid not in seen:
                    seen.add(child.uid)
                    reached.append(child)
        return reached


def is_deleted(uids: Collection[str], live: Json | None) -> bool:
    """True unless the live object has one of these uids from the backup, and is not terminating."""
    return live is None or kinds.is_terminating(live) or live["metadata"]["uid"] not in uids


def find_cascade(
    graph: DependencyGraph,
    restorable: Collection[str],
    find_live: FindLive,
    read_events: Callable[[], Iterable[DeltaEvent]],
) -> Cascade:
    """Return what the deletion of the selected objects took with it.

    restorable: the uids of the selected objects that can be restored. read_events: the changes since the
    backup. The cluster and the deltas are read only if the backup shows that there may be a cascade.
    """
    roots = [graph.objects[uid] for uid in sorted(restorable) if uid in graph.objects]
    parents = [
        root
        for root in roots
        if root.ref.resource == kinds.CRDS or graph.list_members(root) or graph.list_dependents(root)
    ]
    if not any(map(_adds_something, graph.list_reachable(parents))):
        return NO_CASCADE
    deleted = [parent for parent in parents if is_deleted([parent.uid], find_live(parent.ref))]
    candidates = graph.list_reachable(deleted)
    if not any(map(_adds_something, candidates)):
        return NO_CASCADE
    owners = (graph.objects.get(uid) for candidate in candidates for uid in candidate.owners)
    fates = read_fates(read_events(), {*candidates, *filter(None, owners)})
    return _Tracer(graph, fates, find_live).trace(deleted)


def _adds_something(candidate: BackedUpObject) -> bool:
    """True if the object is not selected, or is a CRD, whose objects the dump may be unable to list."""
    return not candidate.is_selected or candidate.ref.resource == kinds.CRDS


def read_fates(events: Iterable[DeltaEvent], objects: Collection[BackedUpObject]) -> dict[str, Fate]:
    """Return what the events say about each object, by uid. Stop reading once all of them are deleted."""
    fates = {one.uid: Fate() for one in objects}
    remaining = defaultdict[kinds.Key, list[BackedUpObject]](list)
    for one in objects:
        remaining[one.ref.namespace, one.ref.name].append(one)
    for event in events:
        if (ref := parse_key(event.key)) is None or (key := (ref.namespace, ref.name)) not in remaining:
            continue
        for one in [one for one in remaining[key] if is_stored_as(one.resource, ref.resource)]:
            _record(fates[one.uid], event)
            if event.value is None:
                # Later events of this key belong to another object of the same name.
                remaining[key].remove(one)
        if not remaining[key]:
            del remaining[key]
        if not remaining:
            break
    return fates


def _record(fate: Fate, event: DeltaEvent) -> None:
    if event.value is None:
        fate.began = fate.began or event.revision
    elif (ownership := read_ownership(event.value)) is None:
        fate.encrypted_write = fate.encrypted_write or event.revision
    else:
        if not fate.began:
            fate.owners = ownership.owners
        if read_deletion_timestamp(event.value):
            fate.began = fate.began or event.revision
            fate.orphans |= "orphan" in ownership.finalizers


class _Tracer:
    """Follows a deletion from the selected objects to their members and dependents, as Kubernetes did."""

    def __init__(self, graph: DependencyGraph, fates: Mapping[str, Fate], find_live: FindLive) -> None:
        self._graph, self._fates, self._find_live = graph, fates, find_live
        self._causes: dict[str, int] = {}
        """For each deleted object's uid: the earliest revision at which the cause of its deletion began."""
        self._stranded: set[Ref] = set()

    def trace(self, roots: list[BackedUpObject]) -> Cascade:
        """Return the cascade of these deleted objects."""
        for root in roots:
            fate = self._fates[root.uid]
            self._causes[root.uid] = fate.began and (fate.encrypted_write or fate.began)
        deleted = list(roots)
        for parent in deleted:  # The list grows during the loop.
            for child in self._list_deleted_with(parent):
                self._causes[child.uid] = self._causes[parent.uid]
                deleted.append(child)
        taken = {one.ref for one in deleted if not one.is_selected}
        return Cascade(
            taken=frozenset(taken | self._stranded),
            stranded=frozenset(self._stranded),
            emptied=frozenset(one.ref.name for one in deleted if one.ref.resource == kinds.CRDS),
            is_recorded=all(self._causes[one.uid] for one in deleted if not one.is_selected),
        )

    def _list_deleted_with(self, parent: BackedUpObject) -> Iterator[BackedUpObject]:
        """Yield the objects that were deleted because `parent` was. Note those that are still to be."""
        for member in self._graph.list_members(parent):
            if member.uid not in self._causes and self._was_deleted_after(member, parent):
                yield member
        for child in () if self._fates[parent.uid].orphans else self._graph.list_dependents(parent):
            if child.uid in self._causes:
                continue
            if self._was_deleted_after(child, parent):
                recorded = self._fates[child.uid].owners
                if self._lost_all_owners(child, parent, child.owners if recorded is None else recorded):
                    yield child
            elif not child.is_selected and self._is_stranded(child, parent):
                self._stranded.add(child.ref)

    def _was_deleted_after(self, child: BackedUpObject, parent: BackedUpObject) -> bool:
        """True if the child was deleted, and is not known to have been deleted before the cause began."""
        if began := self._fates[child.uid].began:
            return began >= self._causes[parent.uid]
        return is_deleted([child.uid], self._find_live(child.ref))

    def _lost_all_owners(
        self, child: BackedUpObject, parent: BackedUpObject, owners: Collection[str]
    ) -> bool:
        """True if `parent` is among the owners, and no other owner kept the child from being collected."""
        others = (uid for uid in owners if uid not in self._causes)
        # An owner that the child did not have at the backup has adopted it since.
        return parent.uid in owners and not any(
            uid not in child.owners or self._outlived(uid, parent) for uid in others
        )

    def _outlived(self, uid: str, parent: BackedUpObject) -> bool:
        """True if this owner still existed when the cause of the parent's deletion began."""
        owner = self._graph.objects.get(uid)
        if owner is None:
            return self._graph.is_unlisted(uid)
        if began := self._fates[uid].began:
            return began >= self._causes[parent.uid]
        return not is_deleted([uid], self._find_live(owner.ref))

    def _is_stranded(self, child: BackedUpObject, parent: BackedUpObject) -> bool:
        """True if the child still exists, although its last owner is gone.

        The garbage collector cannot look up an owner whose CRD is missing. It deletes such a dependent once
        the CRD is back, because the restored owner has another uid.
        """
        live, live_parent = self._find_live(child.ref), self._find_live(parent.ref)
        if live is None or is_deleted([child.uid], live):
            return False
        is_parent_gone = live_parent is None or live_parent["metadata"]["uid"] != parent.uid
        return is_parent_gone and self._lost_all_owners(child, parent, _owner_uids(live))


def _owner_uids(item: Json) -> tuple[str, ...]:
    return tuple(owner["uid"] for owner in kinds.owners_of(item))
