"""The activities that reconcile a cluster, on the simulated one."""

import asyncio
from datetime import UTC, datetime
from hashlib import sha256

from temporalio import activity
from temporalio.exceptions import CancelledError

from activities.events.publish import Batches, publish
from activities.reconcile.reconcile import reconcile, watch
from activities.reconcile.tasks import Pass, PassTask, StepPreemption, StepWatchTask
from activities.tasks import (
    BackupTask,
    ReclaimTask,
    ScaleTask,
    StepResult,
    WatchResult,
    WatchTask,
)
from tests.world.access import SimulatedAccess
from tests.world.cluster import SimulatedCluster
from tests.world.fast import SPEED
from tests.world.world import World
from wdrip import names
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import BackupEntry, BackupPurpose, SecondCopy
from wdrip.models.events.stream import Published, PublishTask

_POLL_SECONDS = 0.05
"""How often a simulated watch polls."""


class ReconcileActivities:
    """Passes, watches, requests and backups; `steps` has the steps."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._access = SimulatedAccess(world)

    @property
    def _cluster(self) -> SimulatedCluster:
        return self._world.cluster

    # --- observations ---------------------------------------------------------------------------

    @activity.defn(no_thread_cancel_exception=True)
    def reconcile_pass(self, task: PassTask) -> Pass:
        return reconcile(self._access, task)

    @activity.defn(no_thread_cancel_exception=True)
    def watch_step(self, task: StepWatchTask) -> StepPreemption:
        return watch(self._access, task, wait)

    @activity.defn
    async def await_change(self, task: WatchTask) -> WatchResult:
        with self._world.look("await_change"):
            objects, seen = None, ""
        self._world.newest_watch = token = activity.info().task_token
        while True:
            if activity.is_worker_shutdown():
                # As the real one: otherwise every test would wait for the whole grace period.
                raise TemporaryError("the worker is stopping")
            if (current := self._cluster.seen()) != objects:
                objects, seen = current, sha256(repr(sorted(current.items())).encode()).hexdigest()
            changed = bool(task.seen) and seen != task.seen
            over = task.until is not None and datetime.now(UTC) >= task.until
            if self._world.newest_watch == token and (mounts := tuple(self._world.new_mounts)):
                self._world.new_mounts.clear()
                return WatchResult(seen=seen, changed=True, mounts=mounts)
            if changed or over or self._cluster.ticked >= activity.info().scheduled_time:
                return WatchResult(seen=seen, changed=changed)
            self._world.quiet_watches.add((activity.info().workflow_run_id, activity.info().activity_id))
            await asyncio.sleep(_POLL_SECONDS)

    @activity.defn
    async def publish_events(self, task: PublishTask) -> Published:
        def store() -> None:
            with self._world.look("store_events"):
                history = self._world.history | {event.id: event for event in task.unstored}
                self._world.history = {} if task.erase else history

        return await publish(task, self._world.notifications, Batches(), store)

    # --- spot instances -------------------------------------------------------------------------

    @activity.defn
    async def await_reclaims(self, task: ReclaimTask) -> dict[str, str]:
        while not activity.is_worker_shutdown():
            notices = {
                host.id: host.node_pool for host in list(self._cluster.hosts.values()) if host.has_notice
            }
            if notices.keys() - task.machines.keys():
                return notices
            self._world.quiet_watches.add((activity.info().workflow_run_id, activity.info().activity_id))
            await asyncio.sleep(_POLL_SECONDS)
        raise TemporaryError("the worker is stopping")

    @activity.defn(no_thread_cancel_exception=True)
    def drain_reclaimed(self, task: ReclaimTask) -> dict[str, str]:
        with self._world.call("drain_reclaimed"):
            for host in filter(None, map(self._cluster.hosts.get, task.machines)):
                self._cluster.nodes[host.node_name].unschedulable = True
        return dict.fromkeys(task.machines, "")

    @activity.defn(no_thread_cancel_exception=True)
    def replace_reclaimed(self, task: ReclaimTask) -> StepResult:
        with self._world.call("replace_reclaimed"):
            for old in filter(None, map(self._cluster.hosts.get, task.machines)):
                new = self._cluster.add_host(f"reclaim/{old.id}", old.zone, old.role, old.node_pool)
                self._cluster.add_node(new.id, ready=True)
        return StepResult(attempts=())

    # --- requests and backups -------------------------------------------------------------------

    @activity.defn(no_thread_cancel_exception=True)
    def set_replicas(self, task: ScaleTask) -> None:
        with self._world.call("set_replicas"):
            self._cluster.scale(task.replicas)

    @activity.defn(no_thread_cancel_exception=True)
    def take_backup(self, task: BackupTask) -> BackupEntry:
        now = datetime.now(UTC)
        with self._world.call("take_backup"):
            if task.from_survivor and not self._cluster.masters():
                raise PermanentError(
                    "etcd's member list cannot be read from any master, so no backup can be taken"
                )
            self._cluster.backups += 1
            if task.from_survivor:
                self._world.replaced.append(task.reason)
        date, second = f"{now:%Y%m%d-%H%M}", self._world.second_bucket
        return BackupEntry(
            second_copy=SecondCopy(bucket=second, region="", due_since=now) if second else None,
            name=task.cluster.name,
            cluster_uid=task.cluster.uid,
            purpose=task.purpose or BackupPurpose.ROUTINE,
            date=date,
            path=names.backup_key(task.cluster.name, date),
            kubernetes_version="v1.20.2",
            taken_at=now,
            uploaded_at=now,
            member="a-member",
            revision=100,
            total_keys=10,
            etcd_version="3.4.23",
            size=1024,
            sha256="ab" * 32,
        )


def wait(seconds: float) -> None:
    """Wait that long on the fast clock, or until the step ends."""
    activity.wait_for_cancelled_sync(seconds / SPEED)
    if activity.is_worker_shutdown():
        raise TemporaryError("the worker is stopping")
    if activity.is_cancelled():
        raise CancelledError("nobody watches any more")
