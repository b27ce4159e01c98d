"""Plans the rollback of an upgrade.

While an old master still votes in etcd, a rollback replaces the upgraded machines and loses nothing. After
that, only worker nodes can be rolled back by replacement, and the control plane needs a backup.
"""

from collections.abc import Sequence
from datetime import datetime

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.change_state.way_back import Release, WayBack
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.backup.versions import (
    are_workers_old,
    changes_format,
    list_held_backups,
    runs,
    template_of,
)
from wdrip.planning.change.migration import suggest_migration
from wdrip.planning.change.stages import list_pending_stages
from wdrip.planning.etcd.quorum import voters
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import runs_on
from wdrip.planning.recovery.plan import PODS_STOP, describe_loss


def require_rollback(record: ClusterRecord, flag: str = "--back") -> WayBack:
    """Return the old and the new release of the last upgrade.

    Raises InvalidInput if there is nothing to roll back, or if an unrelated change is running.
    """
    name, change = record.name, record.change
    if change is not None and change.is_active and not _belongs_to_upgrade(record, change):
        problem = f"the running change of {name} has not upgraded any master yet"
        remedy = f"wait for it, or end it with `wdrip upgrade {name} --stop`"
        if change.message:
            remedy = f"it is being stopped; follow it with `wdrip watch {name}`"
        raise InvalidInput(flag, problem, remedy)
    if record.way_back is None:
        problem = f"{name} has nothing to roll back: it was not upgraded, or its upgrade is finalized"
        raise InvalidInput(flag, problem, "to undo a change of settings, apply the earlier file")
    return record.way_back


def plan_rollback(
    record: ClusterRecord,
    machines: Sequence[MachineState],
    members: Sequence[EtcdMember],
    index: BackupIndex,
    now: datetime,
) -> ChangePlan:
    """Plan the rollback to the package before the last upgrade. Raises InvalidInput if it is impossible.

    The masters are replaced one by one if the old package can still read the data: an old master still votes
    in etcd, or both packages use the same format. Otherwise the control plane is restored from a backup.
    """
    rollback, name = require_rollback(record), record.name
    old_machines = [machine for machine in machines if runs(record, machine, rollback.old)]
    is_changing = record.change is not None and record.change.is_active
    has_new_master = any(
        machine.role == names.ROLE_MASTER and machine not in old_machines for machine in machines
    )
    uses_old = record.software == rollback.old.software and are_workers_old(record, rollback, machines)
    if uses_old and not has_new_master and not is_changing:
        problem = f"{name} has nothing to roll back: it already runs {_describe(rollback, rollback.old)}"
        raise InvalidInput("--back", problem, f"see `wdrip status {name}`")
    target = _describe(rollback, rollback.old)
    plan = ChangePlan(cluster=name, summary=f"Roll back from {_describe(rollback, rollback.new)} to {target}")
    has_old_voter = any(runs_on(member, machine) for member in voters(members) for machine in old_machines)
    if not has_old_voter and not rollback.is_open(now):
        problem = f"the rollback window for {target} ended on {rollback.until:%Y-%m-%d %H:%M} UTC"
        raise InvalidInput("--back", problem, suggest_migration(name, "a cluster of that version"))
    if has_old_voter or not changes_format(rollback):
        return plan.model_copy(update=_replace_masters(record, rollback, has_old_voter=has_old_voter))
    backup = next(iter(list_held_backups(record, index, now)), None)
    if backup is None:
        problem = f"{name} has no old master left, and no good backup of {target}"
        raise InvalidInput("--back", problem, f"see `wdrip get -r backup {name} -o wide`")
    fields = _restore_masters(record, rollback, machines, backup, now, is_changing=is_changing)
    return plan.model_copy(update=fields)


def plan_finalize(record: ClusterRecord, machines: Sequence[MachineState]) -> ChangePlan:
    """Plan `--finalize`, which ends the rollback window. Raises InvalidInput if masters differ in version."""
    rollback, name = require_rollback(record, "--finalize"), record.name
    final_release = rollback.old if record.software == rollback.old.software else rollback.new
    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    if not all(runs(record, master, final_release) for master in masters):
        remedy = f"finish the upgrade, or run `wdrip upgrade {name} --back`"
        raise InvalidInput("--finalize", f"the masters of {name} run two versions", remedy)
    summary = f"Stay on {_describe(rollback, final_release)}"
    note = f"you can no longer roll back, and backups of {_describe(rollback, rollback.old)} expire as usual"
    return ChangePlan(cluster=name, summary=summary, finalize=True, notes=[note])


def plan_roll_forward(plane: ControlPlane) -> Act | None:
    """Roll forward to the new package if the last old master was lost while the record named the old one.

    etcd has then upgraded its data format, so no master with the old package can join.
    """
    if (record := plane.record) is None or (rollback := record.way_back) is None:
        return None
    if record.software != rollback.old.software or not changes_format(rollback):
        return None
    voter_machines = [master.machine for master in plane.masters if master.is_voter]
    # A member without a machine may be an old master that ECS does not list.
    if not voter_machines or plane.orphaned_members:
        return None
    if not all(runs(record, machine, rollback.new) for machine in voter_machines):
        return None
    workers = record.worker_software or record.software
    template = template_of(record, rollback, rollback.new).model_copy(update={"worker_software": workers})
    return Act(
        step=StepKind.STOP_CHANGE,
        template=template,
        reason=f"the last master with {_describe(rollback, rollback.old)} is gone, so new masters get "
        f"{_describe(rollback, rollback.new)}; upgrade again to finish, or roll back from a backup (--back)"
        ", which loses every change since that backup",
    )


def _belongs_to_upgrade(record: ClusterRecord, change: Change) -> bool:
    """True if the change is part of the last upgrade or its rollback."""
    rollback = record.way_back
    # The change has already switched the masters' package.
    if rollback is not None and change.origin.software != record.software:
        return True
    templates = [stage.template for stage in change.remaining if stage.template]
    master_packages = [template.software for template in templates]
    is_retry = rollback is not None and rollback.new.software in master_packages
    # A retry of the upgrade counts, except during WriteConfig: a rollback would interrupt that stage,
    # and only the running change can undo a partly written configuration.
    if is_retry and record.stage_kind is not StageKind.WRITE_CONFIG:
        return True
    # The remaining stages switch only the worker nodes' package.
    return any(template.worker_software for template in templates) and not any(master_packages)


def _replace_masters(record: ClusterRecord, rollback: WayBack, *, has_old_voter: bool) -> dict[str, object]:
    """Return the plan's fields for a rollback that replaces the masters, and needs no backup."""
    old = _describe(rollback, rollback.old)
    stages = [
        ChangeStage(kind=StageKind.WRITE_CONFIG, title=f"Configure kubeadm for {old}"),
        ChangeStage(kind=StageKind.ROLL_MASTERS, title=f"Replace the masters with ones that run {old}"),
    ]
    if not changes_format(rollback):
        stages += [
            ChangeStage(kind=StageKind.UPDATE_ADDONS, title=f"Roll back the add-ons to {old}"),
            _roll_back_pools(record, rollback),
        ]
    # A new machine gets the images of both the masters' and the workers' package.
    workers = record.worker_software or record.software
    if not has_old_voter:
        # The add-ons may be upgraded already, and then need the images of the new package.
        workers = rollback.new.software
    template = template_of(record, rollback, rollback.old)
    return {
        "template": template.model_copy(update={"worker_software": workers}),
        "stages": [*stages, *list_pending_stages(record)],
        "notes": ["machines are replaced one after the other, and no write is lost"],
    }


def _restore_masters(
    record: ClusterRecord,
    rollback: WayBack,
    machines: Sequence[MachineState],
    backup: BackupEntry,
    now: datetime,
    *,
    is_changing: bool,
) -> dict[str, object]:
    """Return the plan's fields for a rollback that recovers the control plane from a backup."""
    notes = [
        f"no old master is left: the control plane can be rolled back only from backup {backup.date}, "
        "in a recovery that you approve separately",
        f"the recovery loses {describe_loss(backup, now, None)}",
        PODS_STOP,
        *([f"the backup is kept until {rollback.until:%Y-%m-%d %H:%M} UTC"] if rollback.until else []),
    ]
    stages = [] if are_workers_old(record, rollback, machines) else [_roll_back_pools(record, rollback)]
    if is_changing and not stages:
        command = f"wdrip recover {record.name} --backup {backup.date}"
        notes.append(f"if the API server is down, recover at once with `{command}`")
    if is_changing:
        # The rollback ends the running upgrade, which may have configured kubeadm for its next version.
        stages.insert(0, ChangeStage(kind=StageKind.WRITE_CONFIG, title="Configure kubeadm for the masters"))
    if stages:
        # The record holds only one change, so the rollback must also run the last one's pending stages.
        stages += list_pending_stages(record)
    return {"stages": stages, "restores": backup.date, "notes": notes}


def _roll_back_pools(record: ClusterRecord, rollback: WayBack) -> ChangeStage:
    """Return the stage that rolls back the worker nodes. If they run an even older package, they keep it."""
    old = rollback.old
    if record.worker_software is not None and record.worker_software != rollback.new.software:
        old = old.model_copy(update={"software": record.worker_software})
    title = f"Replace the worker nodes with ones that run {_describe(rollback, old)}"
    return ChangeStage(
        kind=StageKind.ROLL_POOLS, title=title, template=Template(worker_software=old.software)
    )


def _describe(rollback: WayBack, release: Release) -> str:
    """Describe a release by the version that the upgrade changes, e.g. `Kubernetes 1.36.8`."""
    old, new = rollback.old.software.versions, rollback.new.software.versions
    versions = release.software.versions
    if old.kubernetes != new.kubernetes:
        return f"Kubernetes {versions.kubernetes}"
    return f"etcd {versions.etcd}" if old.etcd != new.etcd else f"containerd {versions.containerd}"
