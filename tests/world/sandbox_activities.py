"""The activities of sandboxes, full drills and rehearsals, on the simulated world."""

from uuid import uuid4

from temporalio import activity

from activities.sandbox.tasks import (
    ChooseTask,
    ChosenBackup,
    DrillFinding,
    DrillReport,
    DrillStageTask,
    DumpTask,
    Leftovers,
    OpenTask,
    RehearsalTask,
    SandboxTask,
    Upload,
)
from tests.wdrip.backup_entries import entry
from tests.world.reconcile_activities import ReconcileActivities
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.clients.temporal import sandbox
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.change.rehearsal import RehearsalReport, RehearsalRequest
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.recovery.plan import Stage
from wdrip.models.sandbox.drill import ObjectCounts
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump

NEWEST = "20211002-1024"
COUNTS = ObjectCounts(objects=300, secrets=7)


class SandboxActivities(ReconcileActivities):
    """Every date is a backup; `World.bad_backups` says which turn out to be bad on the machine."""

    @activity.defn
    async def request_dump(self, request: DumpRequest) -> ObjectDump:
        return await sandbox.request_dump(activity.client(), request, activity.info().task_queue)

    @activity.defn
    async def close_sandbox(self, cluster: str) -> None:
        await sandbox.close_sandbox(activity.client(), cluster)

    @activity.defn(no_thread_cancel_exception=True)
    def choose_sandbox_backup(self, task: ChooseTask) -> ChosenBackup:
        with self._world.look("choose_sandbox_backup"):
            request = task.request
            if request.date in self._world.lost_backups:
                raise InvalidInput("--backup", f"there is no backup {request.date}", "choose another")
            chosen = entry(request.date or NEWEST, name=request.source or request.cluster)
            self._world.sandboxes.bucket.add(f"hold {chosen.date} {task.token}")
            return ChosenBackup(entry=chosen, package=PACKAGE)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_sandbox_leftovers(self, leftovers: Leftovers) -> None:
        with self._world.call("remove_sandbox_leftovers"):
            self._world.sandboxes.bucket -= {f"hold {date} {leftovers.token}" for _, date in leftovers.held}
            self._world.sandboxes.bucket -= {upload.key for upload in leftovers.uploads}

    @activity.defn(no_thread_cancel_exception=True)
    def launch_sandbox(self, task: SandboxTask) -> MachineRecord:
        with self._world.call("launch_sandbox"):
            self._world.sandboxes.machines.add(f"i-{task.token}")
        return MachineRecord(
            instance_id=f"i-{task.token}", private_ip="192.168.0.9", zone_id="k", role="coming"
        )

    @activity.defn(no_thread_cancel_exception=True)
    def release_sandbox(self, task: SandboxTask) -> None:
        with self._world.call("release_sandbox"):
            self._world.sandboxes.machines.discard(f"i-{task.token}")

    def require_sandbox_running(self, task: OpenTask) -> None:
        if task.machine.instance_id not in self._world.sandboxes.machines:
            raise PermanentError("the sandbox's machine is gone")

    @activity.defn(no_thread_cancel_exception=True)
    def open_backup(self, task: OpenTask) -> None:
        with self._world.call("open_backup"):
            self.require_sandbox_running(task)
            if task.backup.entry.date in self._world.bad_backups:
                raise InvalidInput("--backup", f"backup {task.backup.entry.date} is bad", "choose another")

    @activity.defn(no_thread_cancel_exception=True)
    def begin_dump(self, task: OpenTask) -> Upload:
        key = names.backup_dump_key(task.backup.entry.name, task.backup.entry.date, uuid4().hex)
        return Upload(key=key, upload_id="upload")

    @activity.defn(no_thread_cancel_exception=True)
    def dump_objects(self, task: DumpTask) -> ObjectDump:
        with self._world.call("dump_objects"):
            self.require_sandbox_running(task)
            self._world.sandboxes.bucket.add(task.upload.key)
        backup = task.backup.entry
        facts = backup.model_dump(include={"date", "taken_at", "kubernetes_version", "sha256", "size"})
        return ObjectDump(provider=task.cluster.provider, source=backup.name, key=task.upload.key, **facts)

    @activity.defn(no_thread_cancel_exception=True)
    def check_full_drill_due(self, request: BackupRequest) -> bool:
        with self._world.look("check_full_drill_due"):
            return not self._world.sandboxes.reports

    @activity.defn(no_thread_cancel_exception=True)
    def report_full_drill(self, report: DrillReport) -> None:
        self._world.sandboxes.reports.append(report)

    @activity.defn(no_thread_cancel_exception=True)
    def run_drill_stage(self, task: DrillStageTask) -> DrillFinding:
        with self._world.call(f"drill {task.stage}"):
            self.require_sandbox_running(task)
        bad = task.stage is Stage.RESTORE_ETCD and task.backup.entry.date in self._world.bad_backups
        return DrillFinding(failure="it does not restore" if bad else "")

    @activity.defn(no_thread_cancel_exception=True)
    def read_drill_objects(self, task: DumpTask) -> DrillFinding:
        with self._world.call("read_drill_objects"):
            self._world.sandboxes.bucket.add(task.upload.key)
        return DrillFinding(read=COUNTS)

    @activity.defn(no_thread_cancel_exception=True)
    def check_rehearsal(self, request: RehearsalRequest) -> None:
        with self._world.look("check_rehearsal"):
            if request.cluster not in self._world.index:
                raise InvalidInput("name", f"there is no cluster {request.cluster}", "see `wdrip get`")

    @activity.defn(no_thread_cancel_exception=True)
    def rehearse_versions(self, task: RehearsalTask) -> RehearsalReport:
        with self._world.call("rehearse_versions"):
            self.require_sandbox_running(task)
        return RehearsalReport(
            date=task.backup.entry.date,
            old_version=task.backup.package.versions.kubernetes,
            new_version=task.request.package.versions.kubernetes,
            finished_at=activity.info().started_time,
            objects=COUNTS.objects,
            failures=tuple(filter(None, [self._world.sandboxes.rehearsal_failure])),
        )
