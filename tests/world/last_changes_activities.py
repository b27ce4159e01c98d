"""The activities that take the old masters' last changes, on the simulated world."""

from datetime import UTC, datetime

from temporalio import activity

from activities.tasks import RecoverTask
from tests.world.backup_activities import BackupActivities
from wdrip.models.recovery.last_changes import LastChanges


class LastChangesActivities(BackupActivities):
    """No simulated master has a quorum, so that `World.restored` decides which sizes are restored."""

    @activity.defn(no_thread_cancel_exception=True)
    def catch_up(self, task: RecoverTask) -> LastChanges:
        with self._world.call("catch_up"):
            running = tuple(host.id for host in self._cluster.masters() if host.status == "Running")
            return LastChanges(revision=task.backup.revision + 1, time=datetime.now(UTC), answered=running)

    @activity.defn(no_thread_cancel_exception=True)
    def take_last_changes(self, task: RecoverTask) -> LastChanges:
        with self._world.call("take_last_changes"):
            reached = task.last_changes
            assert reached is not None
            self._cluster.fenced.update(reached.answered)
            source = next(iter(reached.answered), "")
            return reached.model_copy(update={"revision": reached.revision + 1, "source": source})

    @activity.defn(no_thread_cancel_exception=True)
    def unfence_old_masters(self, task: RecoverTask) -> None:
        with self._world.call("unfence_old_masters"):
            assert task.last_changes is not None
            self._cluster.fenced.difference_update(task.last_changes.answered)
