"""Decides the sizes of a recovered cluster, so that a restored backup does not delete existing machines.

A backup contains the MasterSet and NodePools of its time. Reconciling those would delete every worker node
launched since, so the last requested sizes are written first.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from wdrip.models.api.stored_objects import StoredObject, StoredObjects, desired_capacity
from wdrip.models.recovery.plan import Size, Sizes, SizesChoice

Json = dict[str, Any]

_MAX_CLOCK_SKEW = timedelta(minutes=1)
"""How far the API server's clock and wdrip's may differ."""


@dataclass(frozen=True)
class SizeChanges:
    """The changes to the restored objects, in the order in which they are written."""

    replicas: int | None = None
    """For the MasterSet; None leaves it unchanged."""
    master_set: StoredObject | None = None
    """The MasterSet to create, if the backup has none."""
    released: tuple[str, ...] = ()
    """NodePools that were being deleted at the backup but are wanted now. wdrip's finalizer is removed, so
    that they disappear and can be recreated."""
    changed: tuple[tuple[str, Json], ...] = ()
    """Names of NodePools, each with a merge patch for its spec."""
    created: tuple[StoredObject, ...] = ()
    deleted: tuple[str, ...] = ()
    """NodePools that users have deleted since the backup."""
    notes: tuple[str, ...] = ()
    """Warnings for the user."""


def compare_sizes(
    choice: SizesChoice, at_backup: StoredObjects | None, now: StoredObjects | None, masters: int
) -> Sizes:
    """Return the sizes that a recovery offer shows. masters: the current number, used if `now` is None."""
    before = at_backup.desired if at_backup else {}
    after = now.desired if now else {}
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
    stored: StoredObjects | None,
    machines: Mapping[str, int],
    masters: int,
    *,
    in_place: bool,
) -> SizeChanges:
    """Plan the changes to the restored MasterSet and NodePools, so that none shrinks unless a user asked.

    restored_set, restored_pools: from the recovered API server. stored: the target's last known objects.
    machines: the target's number of worker nodes, by pool. masters: its number of masters.

    A recovery in place writes the sizes in `stored`. With another cluster's backup, the larger size wins,
    because neither cluster was asked to shrink. Without `stored`, nothing gets fewer machines than it has.
    """
    pools = [
        _plan_pool(pool, _choose_target(pool, stored, machines, in_place=in_place)) for pool in restored_pools
    ]
    restored_names = {pool["metadata"]["name"] for pool in restored_pools}
    not_in_backup = _find_pools_to_create(restored_names, stored)
    without_spec = _find_pools_without_spec(restored_names, stored, machines, in_place=in_place)
    return SizeChanges(
        replicas=_plan_replicas(restored_set, stored, masters, in_place=in_place),
        master_set=stored.master_set if stored and restored_set is None else None,
        released=tuple(pool.name for pool in pools if pool.recreated),
        changed=tuple((pool.name, pool.changes) for pool in pools if pool.changes),
        created=(*(pool.recreated for pool in pools if pool.recreated), *not_in_backup),
        deleted=tuple(pool.name for pool in pools if pool.deleted),
        notes=(
            *(pool.note for pool in pools if pool.note),
            *(
                f"node pool {name} is not in the backup and its spec is not known: apply it again"
                for name in without_spec
            ),
        ),
    )


def _find_pools_to_create(in_backup: set[str], stored: StoredObjects | None) -> list[StoredObject]:
    """Return the target's last known NodePools that the backup lacks, except those that a user deleted."""
    if stored is None:
        return []
    return [
        pool for pool in stored.node_pools if pool.name not in in_backup and pool.name not in stored.deleted
    ]


def _find_pools_without_spec(
    in_backup: set[str], stored: StoredObjects | None, machines: Mapping[str, int], *, in_place: bool
) -> list[str]:
    """Return the names of pools that should exist, but whose spec is in neither the backup nor `stored`."""
    with_machines = set(machines)
    if stored is None:
        return sorted(with_machines - in_backup)
    too_large_to_store = set(stored.left_out)
    # In a recovery onto another cluster, machines do not count: the target's worker nodes are deleted anyway.
    expected = (too_large_to_store | with_machines) if in_place else too_large_to_store
    with_spec = in_backup | {pool.name for pool in stored.node_pools}
    return sorted(expected - with_spec - set(stored.deleted))


@dataclass(frozen=True)
class _PoolTarget:
    """The size that a restored pool must have."""

    same_size_as: StoredObject | None = None
    at_least: int = 0
    min_autoscaling: int = 0
    """Lower limit for `autoscaling.min`."""
    deleted: bool = False
    note: str = ""


def _choose_target(
    restored: Json, stored: StoredObjects | None, machines: Mapping[str, int], *, in_place: bool
) -> _PoolTarget:
    """Return the size that a restored NodePool must get.

    stored: the target cluster's last known objects. Without them, the pool must at least keep its machines.
    machines: the current number of machines, by pool.
    in_place: the backup is the target's own, rather than another cluster's.
    """
    existing = machines.get(restored["metadata"]["name"], 0)
    if stored is None:
        return _PoolTarget(at_least=existing, min_autoscaling=0 if in_place else existing)
    if in_place:
        return _target_in_place(restored, stored, existing)
    return _target_on_other_cluster(restored["metadata"]["name"], stored)


def _target_on_other_cluster(name: str, stored: StoredObjects) -> _PoolTarget:
    """Return the minimum size of a pool from another cluster's backup: its size in the target cluster.

    stored: the target cluster's last known objects.
    """
    if name in stored.deleted:
        # The target has deleted its pool of this name, so the backup's size applies.
        return _PoolTarget()
    desired, stored_pool = stored.desired.get(name, 0), stored.pool(name)
    bounds = stored_pool.spec.get("autoscaling") if stored_pool else None
    # A pool without bounds may have a fixed size, which the backup's `autoscaling.min` must not undercut.
    return _PoolTarget(at_least=desired, min_autoscaling=int(bounds["min"]) if bounds else desired)


def _target_in_place(restored: Json, stored: StoredObjects, existing: int) -> _PoolTarget:
    """Return the size that a pool from the cluster's own backup must get.

    stored: the objects that wdrip last saw, at the time `seen`. existing: the pool's number of machines.
    """
    name = restored["metadata"]["name"]
    stored_pool = stored.pool(name)
    if name in stored.deleted:
        # A pool that was created after the deletion only reuses the name, so keep it.
        return _PoolTarget(deleted=not _created_after(restored, stored.seen))
    if stored_pool is not None:
        return _PoolTarget(same_size_as=stored_pool)
    if name in stored.left_out:
        # The spec was too large to store, so only the size is known. The autoscaler may have added machines.
        return _PoolTarget(same_size_as=_resize(restored, max(stored.left_out[name], existing)))
    # A pool that is not stored was either too new for wdrip to see, or has been deleted.
    if _created_after(restored, stored.seen - _MAX_CLOCK_SKEW):
        return _PoolTarget(at_least=existing)
    if existing:
        note = f"node pool {name} was deleted after the backup, but still has machines ({existing}): it stays"
        return _PoolTarget(at_least=existing, note=note)
    return _PoolTarget(deleted=True)


def _created_after(restored: Json, time: datetime) -> bool:
    created = restored["metadata"].get("creationTimestamp")
    return created is not None and datetime.fromisoformat(created) > time


def _resize(restored: Json, count: int) -> StoredObject:
    """Return the restored pool with this size, and with autoscaling bounds that allow it."""
    pool = StoredObject.of(restored)
    changes: Json = {"infra": {"desiredCapacity": count}}
    if bounds := pool.spec.get("autoscaling"):
        changes["autoscaling"] = {"min": min(bounds["min"], count), "max": max(bounds["max"], count)}
    return pool.model_copy(update={"spec": _merge(pool.spec, changes)})


@dataclass(frozen=True)
class _PoolChange:
    name: str
    changes: Json
    recreated: StoredObject | None = None
    deleted: bool = False
    note: str = ""


def _plan_pool(restored: Json, target: _PoolTarget) -> _PoolChange:
    """Decide whether to patch, recreate or delete a restored NodePool so that it has the target size."""
    name, spec = restored["metadata"]["name"], restored["spec"]
    deleting = "deletionTimestamp" in restored["metadata"]
    if target.deleted:
        # A user deleted the pool after the backup. Repeat that, which needs its protection turned off.
        unprotect = {"deletionProtection": False} if spec.get("deletionProtection") else {}
        return _PoolChange(name, unprotect, deleted=not deleting)
    reference = target.same_size_as
    changes = _patch_to_match(spec, reference.spec) if reference else _patch_to_minimum(spec, target)
    if not deleting:
        return _PoolChange(name, changes, note=target.note)
    # A deletion cannot be cancelled, so a pool that is still wanted is created again.
    if target.same_size_as:
        return _PoolChange(name, {}, recreated=target.same_size_as)
    if target.at_least:
        pool = StoredObject.of(restored)
        resized = pool.model_copy(update={"spec": _merge(pool.spec, changes)})
        return _PoolChange(name, {}, recreated=resized, note=target.note)
    return _PoolChange(name, {})


def _patch_to_match(spec: Json, wanted: Json) -> Json:
    """Return the patch that sets the size, autoscaling bounds and deletion protection of `wanted`.

    The pool also gets the machine settings of `wanted`, because the backup's would outdate its machines.
    """
    keys = ("strategy", "infra", "kubeletArguments", "setup")
    changes = _merge_patch({key: spec.get(key) for key in keys}, {key: wanted.get(key) for key in keys})
    for key in ("autoscaling", "deletionProtection"):
        if spec.get(key) != wanted.get(key):
            changes[key] = wanted.get(key)
    if deletes_local_volumes(spec) and not deletes_local_volumes(wanted):
        # Consent that a user has withdrawn must not come back with the backup.
        changes["drain"] = {"deleteLocalVolumes": None}
    return changes


def deletes_local_volumes(spec: Mapping[str, Any]) -> bool:
    """True if a NodePool's spec consents to the loss of its machines' local data."""
    return bool((spec.get("drain") or {}).get("deleteLocalVolumes"))


def _merge_patch(old: Json, new: Json) -> Json:
    """Return the JSON merge patch that turns `old` into `new`."""
    pairs = {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}
    return {
        key: _merge_patch(before, after) if isinstance(before, dict) and isinstance(after, dict) else after
        for key, (before, after) in pairs.items()
    }


def _patch_to_minimum(spec: Json, target: _PoolTarget) -> Json:
    """Return the patch that raises the size and the autoscaling bounds to the target's minimums."""
    changes: Json = {}
    if desired_capacity(spec) < target.at_least:
        changes["infra"] = {"desiredCapacity": target.at_least}
    bounds = spec.get("autoscaling")
    if bounds:
        wanted = {
            "min": max(bounds["min"], target.min_autoscaling),
            "max": max(bounds["max"], target.at_least, target.min_autoscaling),
        }
        if changed := {key: value for key, value in wanted.items() if value != bounds[key]}:
            changes["autoscaling"] = changed
    return changes


def _merge(spec: Json, changes: Json) -> Json:
    """Return the spec with each section of `changes`, e.g. `infra`, merged into it one level deep."""
    merged = dict(spec)
    for key, value in changes.items():
        merged[key] = {**(spec.get(key) or {}), **value}
    return merged


def _plan_replicas(
    restored: Json | None, stored: StoredObjects | None, masters: int, *, in_place: bool
) -> int | None:
    """Return the MasterSet replicas to write; None if they are correct, or there is no MasterSet."""
    if restored is None:
        return None
    in_backup = int(restored["spec"]["replicas"])
    current = stored.replicas if stored else masters
    # With its own backup, a cluster gets the last requested number if that is known. Else the larger wins.
    desired = current if stored and in_place else max(in_backup, current)
    return None if desired == in_backup else desired
