"""Deletes the backups that the policy no longer needs."""

from contextlib import suppress
from dataclasses import dataclass

from activities.backup.timeline import (
    mark_bases,
)
from activities.support import clock
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.models.backup.index import (
    BackupEntry,
    BackupIndex,
)
from wdrip.models.backup.requests import (
    RetentionResult,
)
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.backup.continuous import plan_delta_retention
from wdrip.planning.backup.retention import RetentionPlan, plan_retention
from wdrip.planning.backup.versions import list_held_backups
from wdrip.store.backups import BackupStore
from wdrip.store.delta_maintenance import delete_expired_deltas
from wdrip.store.timeline import TimelineStore


@dataclass(frozen=True)
class _Inventory:
    """A cluster's backups at the start of retention. A backup is identified by its date."""

    index: BackupIndex
    object_sizes: dict[str, int]
    """The size of every backup object in the bucket, by key."""
    unreadable: tuple[str, ...]
    """The backups whose entries this version cannot parse."""
    in_use: set[str]
    """The backups that are still being taken, or that an operation has recently put on hold."""
    for_rollback: set[str]
    """The backups that a rollback of the control plane may need."""


def apply_retention(store: BackupStore, record: ClusterRecord) -> RetentionResult:
    """Delete the backups and deltas that the policy no longer needs, and the objects of unfinished backups.

    Entries that this version cannot read are preserved. So are objects under a retention policy of the
    bucket, until it expires. Raises TemporaryError if the bucket's listing is incomplete.
    """
    policy = record.config.backup
    inventory = _read_inventory(store, record)
    policy_plan = _plan_deletions(record, inventory)
    existing_backups = inventory.index.without([entry.date for entry in policy_plan.lost])
    timeline = TimelineStore(store.bucket, record.name, record.uid, existing_backups)
    may_have_deltas = policy.continuous is not None or timeline.index.is_continuous
    if not may_have_deltas:
        return _delete_backups(store, record.name, inventory, policy_plan)

    # Deltas are replayed onto a base snapshot, so the bases must stay even if the policy would delete them.
    delta_plan = plan_delta_retention(timeline.load(), policy, clock.now(), inventory.in_use)
    plan_with_bases = _plan_deletions(record, inventory, also_retain=delta_plan.bases)
    result = _delete_backups(store, record.name, inventory, plan_with_bases)
    if store.indexed:
        # Mark the backups that remain only because they are bases.
        editable = plan_with_bases.index.of_cluster(record.uid).without(
            [*inventory.in_use, *inventory.unreadable]
        )
        mark_bases(store, editable.entries, {entry.date for entry in policy_plan.removed})
    # An unreadable backup may be the base of any delta, so then all deltas in the recovery window stay.
    delete_expired_deltas(timeline, delta_plan, only_old=bool(inventory.unreadable))
    return result


def _read_inventory(store: BackupStore, record: ClusterRecord) -> _Inventory:
    """List the cluster's backups. Raises TemporaryError if the bucket's listing is incomplete."""
    # Read the entries themselves: a backup missing from the stored index would be treated as garbage.
    index = store.scan_entries()
    unreadable = store.unreadable_dates()
    object_sizes, in_use = store.sizes_and_busy_dates(clock.now())
    store.require_complete(object_sizes, index, in_use)
    for_rollback = {entry.date for entry in list_held_backups(record, index, clock.now())}
    return _Inventory(index, object_sizes, unreadable, in_use, for_rollback)


def _plan_deletions(
    record: ClusterRecord, inventory: _Inventory, also_retain: frozenset[str] = frozenset()
) -> RetentionPlan:
    """Plan which backups the cluster's policy deletes, sparing those whose date is in `also_retain`."""
    protected = inventory.in_use | inventory.for_rollback | also_retain
    return plan_retention(
        record.name,
        record.uid,
        inventory.index,
        inventory.object_sizes,
        record.config.backup,
        protected,
        inventory.unreadable,
    )


def _delete_backups(
    store: BackupStore, cluster: str, inventory: _Inventory, plan: RetentionPlan
) -> RetentionResult:
    """Delete the entries and objects that the plan names, as far as an immutable bucket allows."""
    # Delete entries first, so that no entry is left without its snapshot.
    deleted_dates = _delete_entries(store, cluster, [*plan.removed, *plan.lost])
    if store.indexed and (deleted_dates or store.index() != inventory.index):
        store.rewrite_index()
    remaining_dates = {entry.date for entry in inventory.index.entries} - deleted_dates
    for key in plan.keys_to_delete:
        # A backup whose entry could not be deleted keeps its objects.
        if names.backup_date(cluster, key) not in remaining_dates:
            with suppress(ImmutableError):
                store.delete(key)
    return RetentionResult(
        removed=tuple(entry.date for entry in plan.removed if entry.date in deleted_dates),
        lost=tuple(entry.date for entry in plan.lost if entry.date in deleted_dates),
        not_understood=inventory.unreadable,
    )


def _delete_entries(store: BackupStore, cluster: str, entries: list[BackupEntry]) -> set[str]:
    """Delete the entries, oldest first, until the bucket refuses one. Return the deleted dates."""
    deleted: set[str] = set()
    # An immutable bucket protects each object for a fixed time, so after one refusal all newer entries
    # would be refused too. An entry is written last: if it can be deleted, so can its backup's objects.
    with suppress(ImmutableError):
        for date in sorted(entry.date for entry in entries):
            store.delete(names.backup_entry_key(cluster, date))
            deleted.add(date)
    return deleted
