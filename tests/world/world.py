"""The simulated world: what the activities of wdrip change, in memory, and how it can be made to fail."""

import asyncio
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum, auto

from temporalio import activity
from temporalio.exceptions import CancelledError

from activities.reconcile.status import StatusTask
from activities.sandbox.tasks import DrillReport
from tests.world.cluster import SimulatedCluster
from wdrip.clients.notifications.send import NotificationSettings
from wdrip.errors import OutdatedError, PermanentError, StalledError, TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.health import BackupHealth
from wdrip.models.backup.index import BackupEntry
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.events.event import Event
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.local_data import Mount
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.create.addons import report_healthy


class Fault(Enum):
    """How a call to the world goes wrong."""

    REFUSED = auto()
    """Permanently, without effect."""
    OUTDATED = auto()
    """Once, without effect, since too much time has passed."""
    STALLS = auto()
    """The same, after tries that failed, and each time."""
    FAILED_HALFWAY = auto()
    """Permanently, after the effect."""
    REPLY_LOST = auto()
    """The effect happens, the caller hears of a passing failure and calls again."""
    HANGS = auto()
    """The effect happens and the call then waits until it is cancelled or the fault is lifted."""


@dataclass
class Sandboxes:
    """What sandboxes have made."""

    machines: set[str] = field(default_factory=set)
    bucket: set[str] = field(default_factory=set)
    """Holds and dumps."""
    reports: list[DrillReport] = field(default_factory=list)
    rehearsal_failure: str = ""


@dataclass
class World:
    """Everything that exists. `calls` is the sequence of activities that were entered and that change
    something, `looks` of those that only read or report.

    An activity is entered and has its effect at once: see `_exclusively`.
    """

    index: dict[str, ClusterRecord] = field(default_factory=dict)
    owners: dict[str, Owner] = field(default_factory=dict)
    """Uid of a cluster to its latest owner."""
    deleted: set[str] = field(default_factory=set)
    """The uids that the bucket marks as deleted."""
    without_bucket: set[str] = field(default_factory=set)
    """The activities for which the fence cannot read the bucket."""
    installation: str = "default at temporal.test:7233"
    """Where the workflows run."""
    kept_objects: dict[str, StoredObjects] = field(default_factory=dict)
    """Cluster to the copy of its MasterSet and NodePools in the bucket."""
    memories: dict[str, StoredMemory] = field(default_factory=dict)
    """Cluster to the memory of its passes in the bucket."""
    secrets: set[str] = field(default_factory=set)
    transit: set[str] = field(default_factory=set)
    stacks: dict[str, str] = field(default_factory=dict)
    """Stack name to stack id."""
    backends: dict[str, list[str]] = field(default_factory=dict)
    allow_lists: list[list[str] | None] = field(default_factory=list)
    machines: dict[str, tuple[str, MachineRecord]] = field(default_factory=dict)
    """Instance id to cluster uid and machine."""
    done_on: dict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """Instance id to the activities that ran on it, in order."""
    objects: set[str] = field(default_factory=set)
    """Clusters that have the default MasterSet and NodePool."""
    addons: dict[str, list[str]] = field(default_factory=dict)
    """The packages of the optional add-ons that were applied, by cluster."""
    rejected_manifests: list[str] = field(default_factory=list)
    """What applying manifests reports."""
    uploaded_manifests: str = ""
    """Bucket key of the manifests that were applied last."""
    cluster: SimulatedCluster = field(default_factory=SimulatedCluster)
    schedules: dict[str, BackupPolicy] = field(default_factory=dict)
    """Clusters whose backups are taken on schedule, by the policy that was asked for."""
    paused: set[str] = field(default_factory=set)
    """Clusters whose schedule a recovery has paused."""
    due_drill: str = ""
    """Date of the backup with which a drill is due."""
    store: list[BackupEntry] = field(default_factory=list)
    """Backups that a recovery may choose from, of whatever cluster."""
    proven: set[str] = field(default_factory=set)
    """Dates of backups that a recovery has test-restored."""
    restored: tuple[int, dict[str, int]] | None = None
    """Masters and workers by pool as every backup holds them; None: as they are when it is restored."""
    identity: dict[str, str] = field(default_factory=dict)
    """Cluster to the one whose identity a recovery gave it."""
    second_bucket: str = ""
    """Where every backup is to be copied."""
    bad_backups: set[str] = field(default_factory=set)
    """Dates of backups that do not restore."""
    replaced: list[str] = field(default_factory=list)
    """Reasons of the backups of what a recovery replaces, which retention spares for a while."""
    lost_backups: set[str] = field(default_factory=set)
    """Dates of backups whose snapshots a user removed."""
    backup_health: BackupHealth = field(
        default_factory=lambda: BackupHealth(ok=True, reason="BackupRecent", message="")
    )
    """The result of a check of the backups; `schedules` says whether they are scheduled."""
    addon_health: AddonHealth = field(default_factory=report_healthy)
    """The result of a check of the add-ons after a recovery, once `addon_looks` are used up."""
    addon_looks: list[AddonHealth] = field(default_factory=list)
    """The results of the next checks."""
    sandboxes: Sandboxes = field(default_factory=Sandboxes)
    statuses: list[StatusTask] = field(default_factory=list)
    history: dict[str, Event] = field(default_factory=dict)
    """The events in the bucket, by id."""
    notifications: NotificationSettings = field(default_factory=NotificationSettings)
    log_tail: str = ""
    """Further text of a rejected call."""
    is_hanging: bool = False
    """Whether a call hangs, or has since the faults were last lifted."""
    new_mounts: list[Mount] = field(default_factory=list)
    """What the next watch reports of pods that no pass can see."""
    newest_watch: bytes = b""
    """The task token of the watch that reports them. Those of earlier runs may not have ended yet."""
    quiet_watches: set[tuple[str, str]] = field(default_factory=set)
    """Run id and activity id of the watches that have compared the cluster and found no change."""
    calls: list[str] = field(default_factory=list)
    looks: list[str] = field(default_factory=list)
    loop: asyncio.AbstractEventLoop | None = None
    """The event loop of an asynchronous test."""

    def __post_init__(self) -> None:
        self._faults: dict[str, Fault] = {}
        self._conditions: dict[str, Callable[[], bool]] = {}
        self._changed = self.cluster.changed

    def fail(self, name: str, fault: Fault, when: Callable[[], bool] = lambda: True) -> None:
        """Let the next call of activity `name` go wrong; REFUSED, STALLS and FAILED_HALFWAY stay.

        when: calls succeed while it returns False.
        """
        with self._changed:
            self._faults[name], self._conditions[name] = fault, when

    def lift_faults(self, *names: str) -> None:
        """Remove the faults of these activities, or all, and let their hanging calls return."""
        with self._changed:
            for name in names or list(self._faults):
                del self._faults[name]
            self.is_hanging = False
            self._changed.notify_all()

    def billed(self) -> list[str]:
        """What costs money."""
        return [*self.machines, *self.stacks.values()]

    def await_call(self, name: str, seconds: float) -> bool:
        """Wait until activity `name` has had its effect, also earlier; False when it had not in time."""
        with self._changed:
            return self._changed.wait_for(lambda: name in self.calls or name in self.looks, seconds)

    @contextmanager
    def call(self, name: str) -> Iterator[None]:
        """The body is the effect of activity `name`; the faults surround it."""
        with self._entered(name, self.calls):
            yield

    @contextmanager
    def look(self, name: str) -> Iterator[None]:
        """As `call`, for an activity that changes nothing."""
        with self._entered(name, self.looks):
            yield

    @contextmanager
    def _entered(self, name: str, entered: list[str]) -> Iterator[None]:
        with self._exclusively():
            entered.append(name)
            self._changed.notify_all()
            fault = self._faults[name] if name in self._faults and self._conditions[name]() else None
            if fault is Fault.OUTDATED:
                del self._faults[name]
                raise OutdatedError("it was decided on long ago")
            if fault is Fault.STALLS:
                raise StalledError("no try succeeded")
            if fault is Fault.REFUSED:
                raise PermanentError(f"{name} was refused by the simulated cloud{self.log_tail}")
            yield
            if fault is Fault.FAILED_HALFWAY:
                raise PermanentError(f"{name} broke after its effect")
            if fault is Fault.REPLY_LOST:
                del self._faults[name]
                raise TemporaryError(f"the reply to {name} was lost", retry_after=0.01)
            self.is_hanging |= fault is Fault.HANGS
        if fault is Fault.HANGS:
            self._hang(name)

    @contextmanager
    def _exclusively(self) -> Iterator[None]:
        """Keep other activities out, and stop the test's event loop at an `await`.

        So an asynchronous test never sees half an effect, and no activity sees half of what the test does
        between two `await`s. A synchronous test gets the same by holding `cluster.changed`.
        """
        loop, stopped, ended = self.loop, threading.Event(), threading.Event()

        def stop() -> None:
            stopped.set()
            ended.wait()

        try:
            # An activity that is called on the loop has it already. A closed loop raises RuntimeError.
            if loop is not None and loop is not asyncio._get_running_loop():
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(stop)
                while not (stopped.wait(0.1) or loop.is_closed()):
                    pass
            with self._changed:
                yield
        finally:
            ended.set()

    def _hang(self, name: str) -> None:
        while self._faults.get(name) is Fault.HANGS:
            activity.wait_for_cancelled_sync(0.05)
            if activity.is_cancelled():
                raise CancelledError("cancelled while it hung")
