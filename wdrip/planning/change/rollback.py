"""Plans the rollback of an upgrade.

While an old master is an etcd voter, new masters are replaced by old ones, and nothing is lost. Afterwards
only the worker nodes return like that. The control plane then needs a backup.
"""

from collections.abc import Sequence
from datetime import datetime

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.apply.plan import ChangePlan
from wdrip.models.backup.index import BackupIndex
from wdrip.models.change.change import Change, ChangeStage, StageKind
from wdrip.models.change.template import Template
from wdrip.models.change.way_back import Release, WayBack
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
from wdrip.planning.change.stages import list_pending_stages
from wdrip.planning.etcd.quorum import voters
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import runs_on
from wdrip.planning.recovery.plan import describe_loss


def require_rollback(record: ClusterRecord, flag: str = "--back") -> WayBack:
    """Raise InvalidInput if there is none, or if a change runs that is not the last upgrade or its return."""
    name, change = record.name, record.change
    if change is not None and change.is_active and not _belongs_to_upgrade(record, change):
        problem = f"a change of {name} is running that has given no master another version"
        raise InvalidInput(flag, problem, f"wait for it, or end it with `wdrip upgrade {name} --stop`")
    if record.way_back is None:
        problem = f"{name} has nothing to go back to: it was not upgraded, or its upgrade is finalized"
        raise InvalidInput(flag, problem, "to undo a change of settings, apply the earlier file")
    return record.way_back


def plan_rollback(
    record: ClusterRecord,
    machines: Sequence[MachineState],
    members: Sequence[EtcdMember],
    index: BackupIndex,
    now: datetime,
) -> ChangePlan:
    """Plan the return to the package before the last upgrade. Raises InvalidInput if there is no way."""
    way, name = require_rollback(record), record.name
    old = [machine for machine in machines if runs(record, machine, way.old)]
    is_changing = record.change is not None and record.change.is_active
    has_new_master = any(machine.role == names.ROLE_MASTER and machine not in old for machine in machines)
    is_back = record.software == way.old.software and are_workers_old(record, way, machines)
    if is_back and not has_new_master and not is_changing:
        problem = f"{name} has nothing to go back to: it runs {_describe(way, way.old)}"
        raise InvalidInput("--back", problem, f"see `wdrip status {name}`")
    plan = ChangePlan(
        cluster=name, summary=f"back from {_describe(way, way.new)} to {_describe(way, way.old)}"
    )
    has_old_voter = any(runs_on(member, machine) for member in voters(members) for machine in old)
    if not has_old_voter and not way.is_open(now):
        problem = f"the way back to {_describe(way, way.old)} ended on {way.until:%Y-%m-%d %H:%M} UTC"
        remedy = f"create a cluster of that version, and run `wdrip restore NEW -f {name} --all-namespaces`"
        raise InvalidInput("--back", problem, remedy)
    if has_old_voter or not changes_format(way):
        return plan.model_copy(update=_replace_masters(record, way, has_old_voter=has_old_voter))
    backup = next(iter(list_held_backups(record, index, now)), None)
    if backup is None:
        problem = f"no old master of {name} is left, and no good backup of {_describe(way, way.old)}"
        raise InvalidInput("--back", problem, f"see `wdrip get -r backup {name} -o wide`")
    notes = [
        f"no old master is left: the control plane returns only by a recovery from backup {backup.date}, "
        "which needs an approval of its own",
        f"that loses {describe_loss(backup, now, None)}",
        "it also stops every pod that has started since, such as all pods on replaced worker nodes",
        *([f"the backup is held until {way.until:%Y-%m-%d %H:%M} UTC"] if way.until else []),
    ]
    stages = [] if are_workers_old(record, way, machines) else [_return_pools(record, way)]
    if is_changing and not stages:
        notes.append(
            f"if the API server is down, recover at once: wdrip recover {name} --backup {backup.date}"
        )
    if is_changing:
        # This ends the upgrade, which may have begun to configure kubeadm for its next version.
        stages.insert(0, ChangeStage(kind=StageKind.WRITE_CONFIG, title="Configure kubeadm for the masters"))
    # A change takes the place of the last one, which must not forget its work.
    stages += list_pending_stages(record) if stages else []
    return plan.model_copy(update={"stages": stages, "restores": backup.date, "notes": notes})


def plan_finalize(record: ClusterRecord, machines: Sequence[MachineState]) -> ChangePlan:
    """Plan to give up the way back. Raises InvalidInput while the masters run two packages."""
    way, name = require_rollback(record, "--finalize"), record.name
    present = way.old if record.software == way.old.software else way.new
    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    if not all(runs(record, master, present) for master in masters):
        remedy = f"finish the upgrade, or run `wdrip upgrade {name} --back`"
        raise InvalidInput("--finalize", f"the masters of {name} run two versions", remedy)
    return ChangePlan(
        cluster=name,
        summary=f"stay on {_describe(way, present)}",
        finalize=True,
        notes=[f"`--back` no longer works, and no backup of {_describe(way, way.old)} is held any longer"],
    )


def plan_roll_forward(plane: ControlPlane) -> Act | None:
    """Give new masters the new package again, if the last old one was lost while the record named the old.

    etcd has then raised the format of its data, and no old master could ever join.
    """
    record = plane.record
    way = record.way_back if record else None
    if record is None or way is None or record.software != way.old.software or not changes_format(way):
        return None
    voting = [master.machine for master in plane.masters if master.is_voter]
    if not voting or plane.orphaned_members or not all(runs(record, machine, way.new) for machine in voting):
        return None
    workers = record.worker_software or record.software
    template = template_of(record, way, way.new).model_copy(update={"worker_software": workers})
    return Act(
        step=StepKind.STOP_CHANGE,
        template=template,
        reason=f"the last master with {_describe(way, way.old)} is gone, so new masters get "
        f"{_describe(way, way.new)}; upgrade again to finish, or use --back to recover a backup",
    )


def _belongs_to_upgrade(record: ClusterRecord, change: Change) -> bool:
    """True if the change has given the masters their package, repeats an upgrade that has, or only moves the
    worker nodes between two packages."""
    way = record.way_back
    if way is not None and change.origin.software != record.software:
        return True
    templates = [stage.template for stage in change.remaining if stage.template]
    is_repeated = way is not None and any(template.software == way.new.software for template in templates)
    # Only that change knows what its WriteConfig has written so far.
    if is_repeated and record.stage_kind is not StageKind.WRITE_CONFIG:
        return True
    return any(template.worker_software for template in templates) and not any(
        template.software for template in templates
    )


def _replace_masters(record: ClusterRecord, way: WayBack, *, has_old_voter: bool) -> dict[str, object]:
    """Return the plan's fields for a way back that loses nothing."""
    old = _describe(way, way.old)
    stages = [
        ChangeStage(kind=StageKind.WRITE_CONFIG, title=f"Configure kubeadm for {old}"),
        ChangeStage(kind=StageKind.ROLL_MASTERS, title=f"Replace the masters with ones that run {old}"),
    ]
    if not changes_format(way):
        stages += [
            ChangeStage(kind=StageKind.UPDATE_ADDONS, title=f"Return the add-ons to {old}"),
            _return_pools(record, way),
        ]
    # A new machine gets the add-on images of both packages, and the add-ons may be the new ones by now.
    workers = (record.worker_software or record.software) if has_old_voter else way.new.software
    return {
        "template": template_of(record, way, way.old).model_copy(update={"worker_software": workers}),
        "stages": [*stages, *list_pending_stages(record)],
        "notes": ["machines are replaced one after the other, and no write is lost"],
    }


def _return_pools(record: ClusterRecord, way: WayBack) -> ChangeStage:
    """Worker nodes that were behind the masters before the upgrade, and still are, stay on their package."""
    workers = record.worker_software
    old = way.old if workers in (None, way.new.software) else way.old.model_copy(update={"software": workers})
    title = f"Replace the worker nodes with ones that run {_describe(way, old)}"
    return ChangeStage(
        kind=StageKind.ROLL_POOLS, title=title, template=Template(worker_software=old.software)
    )


def _describe(way: WayBack, release: Release) -> str:
    """Name a side of the upgrade by the version that differs, e.g. `Kubernetes 1.36.8`."""
    old, new, own = way.old.software.versions, way.new.software.versions, release.software.versions
    if old.kubernetes != new.kubernetes:
        return f"Kubernetes {own.kubernetes}"
    return f"etcd {own.etcd}" if old.etcd != new.etcd else f"containerd {own.containerd}"
