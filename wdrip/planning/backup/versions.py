"""Decides which package can restore a backup, when an upgrade has left masters on two versions.

A backup has the version of the master that it was taken from. etcd upgrades its data format only when the
last old member is removed, so the old package can restore any backup of an old master.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, NamedTuple, Self

from wdrip import names
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.base.version import minor
from wdrip.models.change_state.template import Template
from wdrip.models.change_state.way_back import Release, WayBack
from wdrip.models.cluster.digests import made_from, runs_package
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import MachineState
from wdrip.models.package import PackageEntry

_HELD_BACKUPS = 2
"""Backups kept for a rollback: the last one of the old masters, and a spare in case it does not restore."""


class Minors(NamedTuple):
    """The minor versions of Kubernetes and etcd, which decide the format of the data."""

    kubernetes: tuple[int, int]
    etcd: tuple[int, int]

    @classmethod
    def of_backup(cls, backup: BackupEntry) -> Self:
        return cls(minor(backup.kubernetes_version), minor(backup.etcd_version))

    @classmethod
    def of_package(cls, package: PackageEntry) -> Self:
        return cls(minor(package.versions.kubernetes), minor(package.versions.etcd))


def can_read(version: str, written_by: str) -> bool:
    """True if `version` can read data from `written_by`, which must be the same or the previous minor."""
    reader_major, reader_minor = minor(version)
    writer_major, writer_minor = minor(written_by)
    return reader_major == writer_major and reader_minor - writer_minor in (0, 1)


def changes_format(rollback: WayBack) -> bool:
    """True if the upgrade changes the minor version of Kubernetes or etcd, and so the data format."""
    return Minors.of_package(rollback.old.software) != Minors.of_package(rollback.new.software)


def runs(record: ClusterRecord, machine: MachineState, release: Release) -> bool:
    """True if the machine was installed from the release's package."""
    return runs_package(record, machine.spec, machine.role, release.software)


def are_workers_old(record: ClusterRecord, rollback: WayBack, machines: Iterable[MachineState]) -> bool:
    """True if no worker node has the new package, and none would be launched with it."""
    if (record.worker_software or record.software) == rollback.new.software:
        return False
    workers = (machine for machine in machines if machine.role == names.ROLE_WORKER)
    # A worker node runs both releases if they differ only in etcd. It then counts as old.
    return all(runs(record, worker, rollback.old) for worker in workers if runs(record, worker, rollback.new))


def template_of(record: ClusterRecord, rollback: WayBack, release: Release) -> Template:
    """Return the masters' template for the upgrade's old or new release.

    Configuration changes that were made after the upgrade are preserved.
    """
    other = rollback.new if release is rollback.old else rollback.old
    # Apply what differs between the two releases to the present configuration, as in a three-way merge.
    merged = _merge(_to_json(record.config), start=_to_json(other.config), end=_to_json(release.config))
    return Template(config=ClusterConfig.model_validate(merged), software=release.software)


def _to_json(config: ClusterConfig) -> dict[str, Any]:
    return config.model_dump(mode="json", by_alias=True)


def record_of_master(record: ClusterRecord, spec: str) -> ClusterRecord:
    """Return the record with the package and configuration of the master that has this `names.TAG_SPEC`."""
    at_launch = made_from(record, spec)
    rollback = record.way_back
    if rollback is None:
        return at_launch
    for release in (rollback.old, rollback.new):
        if runs_package(record, spec, names.ROLE_MASTER, release.software):
            if at_launch.software == release.software:
                return at_launch
            # `made_from` did not recognize the tag, so rebuild the record from the master's release.
            return record.with_template(template_of(record, rollback, release))
    return at_launch


def list_old_members(record: ClusterRecord, machines: Iterable[MachineState]) -> set[str]:
    """Return the etcd member names of the machines that still run the package from before the upgrade."""
    rollback = record.way_back
    return {machine.node_name for machine in machines if rollback and runs(record, machine, rollback.old)}


def list_held_backups(record: ClusterRecord, index: BackupIndex, now: datetime) -> list[BackupEntry]:
    """Return the backups that are kept for a rollback of the control plane, newest first."""
    rollback = record.way_back
    if rollback is None or not rollback.is_open(now) or not changes_format(rollback):
        return []
    old = Minors.of_package(rollback.old.software)
    backups = index.of_cluster(record.uid).entries
    return [entry for entry in backups if entry.good and Minors.of_backup(entry) == old][:_HELD_BACKUPS]


def _merge(present: Any, start: Any, end: Any) -> Any:
    """Apply the changes from `start` to `end` to `present`. In a conflict, the value in `present` wins."""
    if present == start:
        return end
    if not all(isinstance(value, Mapping) for value in (present, start, end)):
        return present
    # `...` stands for a missing key, because None is a valid value.
    merged = {
        key: _merge(present.get(key, ...), start.get(key, ...), end.get(key, ...)) for key in present | end
    }
    return {key: value for key, value in merged.items() if value is not ...}
