"""The activities around backups, on the simulated world."""

from temporalio import activity

from activities.tasks import CopyTask, VerifyTask
from tests.wdrip.backup_entries import entry
from tests.world.sandbox_activities import SandboxActivities
from wdrip.errors import InvalidInput
from wdrip.models.backup.health import BackupHealth
from wdrip.models.backup.index import Quality
from wdrip.models.backup.requests import BackupRequest, OwnedRef, RetentionResult, VerifyResult
from wdrip.models.cluster.record import ClusterKey, ClusterRecord


class BackupActivities(SandboxActivities):
    """Schedules, and what comes before and after taking a backup."""

    @activity.defn(no_thread_cancel_exception=True)
    def find_cluster(self, request: BackupRequest) -> OwnedRef:
        with self._world.look("find_cluster"):
            if request.cluster not in self._world.index:
                raise InvalidInput("name", f"there is no cluster {request.cluster}", "see `wdrip get`")
            record = self._world.index[request.cluster]
            return OwnedRef(**dict(record.ref()), epoch=record.epoch)

    @activity.defn(no_thread_cancel_exception=True)
    def retain_backups(self, cluster: ClusterKey) -> RetentionResult:
        with self._world.call("retain_backups"):
            gone = ("20211001-1024",) if self._cluster.backups > 4 else ()
            self._cluster.backups = min(self._cluster.backups, 4)
            return RetentionResult(removed=gone, lost=tuple(sorted(self._world.lost_backups)))

    @activity.defn(no_thread_cancel_exception=True)
    def find_due_drill(self, request: BackupRequest) -> str:
        with self._world.look("find_due_drill"):
            return self._world.due_drill

    @activity.defn(no_thread_cancel_exception=True)
    def verify_backup(self, task: VerifyTask) -> VerifyResult:
        with self._world.call("verify_backup"):
            date = task.date or "20211002-1024"
            bad = date in self._world.bad_backups
            quality = Quality.BAD if bad else Quality.VERIFIED
            return VerifyResult(entry=entry(date, quality, name=task.cluster.name))

    @activity.defn(no_thread_cancel_exception=True)
    def copy_backup(self, task: CopyTask) -> None:
        with self._world.call("copy_backup"):
            pass

    @activity.defn(no_thread_cancel_exception=True)
    def retain_copies(self, cluster: ClusterKey) -> RetentionResult:
        with self._world.call("retain_copies"):
            return RetentionResult()

    @activity.defn(no_thread_cancel_exception=True)
    def remove_backups(self, record: ClusterRecord) -> None:
        with self._world.call("remove_backups"):
            self._cluster.backups = 0

    # Not asynchronous as the real ones are: what hangs here must not hold up the worker's loop.

    @activity.defn(no_thread_cancel_exception=True)
    def schedule_backups(self, cluster: ClusterKey) -> None:
        with self._world.call("schedule_backups"):
            self._world.schedules[cluster.name] = self._world.index[cluster.name].config.backup
            self._world.paused.discard(cluster.name)

    @activity.defn(no_thread_cancel_exception=True)
    def start_first_backup(self, cluster: ClusterKey) -> None:
        with self._world.call("start_first_backup"):
            self._world.backup_health = self._world.backup_health.model_copy(update={"due": None})

    @activity.defn(no_thread_cancel_exception=True)
    def restart_backups(self, cluster: ClusterKey) -> None:
        with self._world.call("restart_backups"):
            self._world.backup_health = self._world.backup_health.model_copy(update={"due": None})

    @activity.defn(no_thread_cancel_exception=True)
    def check_backups(self, cluster: ClusterKey) -> BackupHealth:
        with self._world.look("check_backups"):
            paused = cluster.name in self._world.paused
            policy, health = self._world.schedules.get(cluster.name), self._world.backup_health
            same = policy == self._world.index[cluster.name].config.backup
            return health.model_copy(
                update={
                    "scheduled": paused or policy is not None,
                    "left_paused": paused,
                    "schedule_current": health.schedule_current and same,
                }
            )

    @activity.defn(no_thread_cancel_exception=True)
    def unschedule_backups(self, record: ClusterRecord) -> None:
        with self._world.call("unschedule_backups"):
            self._world.schedules.pop(record.name, None)
            self._world.paused.discard(record.name)
