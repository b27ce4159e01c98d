"""The sizes of a recovered cluster: a restored backup must not remove machines that exist now.

A backup holds MasterSet and NodePools as people had asked for them then. Acting on them would delete every
worker launched since. So the sizes that were last asked for are written first.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from wdrip.models.api.stored_objects import StoredObject, StoredObjects, desired_capacity, explicit_capacity
from wdrip.models.recovery.plan import Size, Sizes, SizesChoice

Json = dict[str, Any]

_CLOCKS = timedelta(minutes=1)
"""How far the API server's clock and wdrip's may differ."""


@dataclass(frozen=True)
class SizeChanges:
    """The changes to the restored objects, in this order."""

    replicas: int | None = None
    """Of the MasterSet; None: unchanged."""
    master_set: StoredObject | None = None
    """To be created, since the backup has none."""
    released: tuple[str, ...] = ()
    """NodePools that were being deleted at the backup and are wanted now: wdrip's finalizer is removed, so
    that they are gone before they are recreated."""
    changed: tuple[tuple[str, Json], ...] = ()
    """NodePools with the changes to merge into their specs."""
    made: tuple[StoredObject, ...] = ()
    deleted: tuple[str, ...] = ()
    """NodePools that people have deleted since the backup."""
    notes: tuple[str, ...] = ()
    """What a person should know."""


def compare_sizes(
    choice: SizesChoice, at_backup: StoredObjects | None, now: StoredObjects | None, masters: int
) -> Sizes:
    """The sizes as an offer shows them. masters: how many there are, in case `now` is unknown."""
    before, after = at_backup.desired if at_backup else {}, now.desired if now else {}
    return Sizes(
        choice=choice,
        recorded=at_backup is not None,
        seen=now.seen if now else None,
        masters=Size(
            at_backup=at_backup.replicas if at_backup else None, now=now.replicas if now else masters
        ),
        pools={
            name: Size(at_backup=before.get(name), now=after.get(name))
            for name in sorted(before.keys() | after.keys())
        },
    )


def plan_sizes(
    restored_set: Json | None,
    restored_pools: Sequence[Json],
    kept: StoredObjects | None,
    machines: Mapping[str, int],
    masters: int,
    *,
    in_place: bool,
) -> SizeChanges:
    """What to write so that nothing shrinks without a request.

    restored_set, restored_pools: as the recovered API server gives them. kept: the target's objects as they
    were last seen. machines: how many workers the target has, by pool. masters: how many it had.

    In place the sizes of `kept` are written. Onto another cluster's machines the greater of the two sizes is
    used, since neither was asked to shrink. Without `kept` nothing gets fewer machines than it has.
    """
    pools = [_pool(each, _fate(each, kept, machines, in_place=in_place)) for each in restored_pools]
    there = {each["metadata"]["name"] for each in restored_pools}
    going = set(kept.deleted) if kept else set()
    new = tuple(each for each in kept.node_pools if each.name not in there | going) if kept else ()
    # Onto another cluster's machines, the target's own workers are deleted in any case.
    used = set(machines) if in_place or kept is None else set()
    unknown = sorted(
        (used | set(kept.left_out if kept else ())) - there - going - {each.name for each in new}
    )
    return SizeChanges(
        replicas=_masters(restored_set, kept, masters, in_place=in_place),
        master_set=kept.master_set if kept and restored_set is None else None,
        released=tuple(each.name for each in pools if each.remade),
        changed=tuple((each.name, each.changes) for each in pools if each.changes),
        made=(*(each.remade for each in pools if each.remade), *new),
        deleted=tuple(each.name for each in pools if each.deleted),
        notes=(
            *(each.note for each in pools if each.note),
            *(
                f"node pool {name} is not in the backup and its spec is not known: apply it again"
                for name in unknown
            ),
        ),
    )


@dataclass(frozen=True)
class _Fate:
    """What to do with a restored pool."""

    exactly: StoredObject | None = None
    """It gets this size."""
    at_least: int = 0
    floor: int = 0
    """Its autoscaler does not go below this."""
    deleted: bool = False
    note: str = ""


def _fate(found: Json, kept: StoredObjects | None, machines: Mapping[str, int], *, in_place: bool) -> _Fate:
    there = machines.get(found["metadata"]["name"], 0)
    if kept is None:
        return _Fate(at_least=there, floor=0 if in_place else there)
    return _fate_in_place(found, kept, there) if in_place else _fate_onto(found["metadata"]["name"], kept)


def _fate_onto(name: str, kept: StoredObjects) -> _Fate:
    """On another cluster's machines; kept: of that one."""
    if name in kept.deleted:
        return _Fate()
    desired, known = kept.desired.get(name, 0), kept.pool(name)
    bounds = known.spec.get("autoscaling") if known else None
    # A fixed number is never lowered without a request, and a pool of unknown spec may have a fixed number.
    return _Fate(at_least=desired, floor=int(bounds["min"]) if bounds else desired)


def _fate_in_place(found: Json, kept: StoredObjects, there: int) -> _Fate:
    name = found["metadata"]["name"]
    now = kept.pool(name)
    if name in kept.deleted:
        # It is recreated after that, since its name is free only once the whole pool is gone.
        return _Fate(deleted=not _since(found, kept.seen))
    if now is not None:
        return _Fate(exactly=now)
    if name in kept.left_out:
        # It may be autoscaled by now, and have more machines than its number says.
        return _Fate(exactly=_of_size(found, max(kept.left_out[name], there)))
    if _since(found, kept.seen - _CLOCKS):
        return _Fate(at_least=there)
    if there:
        note = f"node pool {name} was deleted after the backup, but {there} of its machines exist: it stays"
        return _Fate(at_least=there, note=note)
    return _Fate(deleted=True)


def _since(found: Json, then: datetime) -> bool:
    """Whether the restored object was created after that."""
    made = found["metadata"].get("creationTimestamp")
    return made is not None and datetime.fromisoformat(made) > then


def _of_size(found: Json, count: int) -> StoredObject:
    """The restored pool with another number, and with bounds that allow it."""
    own = StoredObject.of(found)
    changes: Json = {"infra": {"desiredCapacity": count}}
    if bounds := own.spec.get("autoscaling"):
        changes["autoscaling"] = {"min": min(bounds["min"], count), "max": max(bounds["max"], count)}
    return own.model_copy(update={"spec": _merged(own.spec, changes)})


@dataclass(frozen=True)
class _Pool:
    name: str
    changes: Json
    remade: StoredObject | None = None
    deleted: bool = False
    note: str = ""


def _pool(found: Json, fate: _Fate) -> _Pool:
    name, spec = found["metadata"]["name"], found["spec"]
    going = "deletionTimestamp" in found["metadata"]
    if fate.deleted:
        # Whoever deleted it since the backup had to turn its protection off.
        consent = {"deletionProtection": False} if spec.get("deletionProtection") else {}
        return _Pool(name, consent, deleted=not going)
    changes = _exactly(spec, fate.exactly.spec) if fate.exactly else _at_least(spec, fate)
    if not going:
        return _Pool(name, changes, note=fate.note)
    if fate.exactly:
        return _Pool(name, {}, remade=fate.exactly)
    if fate.at_least:
        own = StoredObject.of(found)
        return _Pool(
            name, {}, remade=own.model_copy(update={"spec": _merged(own.spec, changes)}), note=fate.note
        )
    return _Pool(name, {})


def _exactly(spec: Json, wanted: Json) -> Json:
    """The change that makes the spec as large as the wanted one: the number, the autoscaling bounds, and
    the protection against deletion."""
    changes: Json = {}
    if explicit_capacity(spec) != explicit_capacity(wanted):
        changes["infra"] = {"desiredCapacity": explicit_capacity(wanted)}
    for key in ("autoscaling", "deletionProtection"):
        if spec.get(key) != wanted.get(key):
            changes[key] = wanted.get(key)
    return changes


def _at_least(spec: Json, fate: _Fate) -> Json:
    """The change that makes the spec no smaller, and prevents its autoscaler from doing so."""
    changes: Json = {}
    if desired_capacity(spec) < fate.at_least:
        changes["infra"] = {"desiredCapacity": fate.at_least}
    bounds = spec.get("autoscaling")
    if bounds:
        wanted = {"min": max(bounds["min"], fate.floor), "max": max(bounds["max"], fate.at_least, fate.floor)}
        if changed := {key: value for key, value in wanted.items() if value != bounds[key]}:
            changes["autoscaling"] = changed
    return changes


def _merged(spec: Json, changes: Json) -> Json:
    merged = dict(spec)
    for key, value in changes.items():
        merged[key] = {**(spec.get(key) or {}), **value}
    return merged


def _masters(
    restored: Json | None, kept: StoredObjects | None, masters: int, *, in_place: bool
) -> int | None:
    """The MasterSet's replicas to write; None when they are right, or there is no MasterSet."""
    if restored is None:
        return None
    before = int(restored["spec"]["replicas"])
    wanted = kept.replicas if kept and in_place else max(before, kept.replicas if kept else masters)
    return None if wanted == before else wanted
