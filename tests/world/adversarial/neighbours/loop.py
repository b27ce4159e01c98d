"""The loop over a `SharedCluster`: the real observation, status and steps, as far as they use the API."""

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from typing import cast

import pytest
from temporalio.exceptions import CancelledError

from activities.reconcile.context import CloudAccess
from activities.support.clients import Clients
from activities.tasks import StepResult, StepTask
from tests.world.adversarial.loop import Loop
from tests.world.adversarial.neighbours.cloud import SimulatedClients
from tests.world.adversarial.neighbours.rules import SharedJudge
from tests.world.adversarial.neighbours.timeline import Timeline, WorkerKilled
from wdrip.errors import StalledError, TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster import steps
from workflows.common.run_activity import HEARTBEAT_TIMEOUT, RETRY

SIMULATED = frozenset(
    StepKind(name)
    for name in (
        *("LaunchMaster", "SetBackends", "TagMachines", "BackUp"),
        *("JoinEtcd", "PromoteMember", "MoveLeader", "RemoveMember", "Defragment"),
        *("StartMachine", "RestartServices", "RenewCertificates", "Reboot"),
    )
)
"""Steps that need no API server. `Effects` carries them out; all others run the product's activities."""

WATCH_EVERY = timedelta(seconds=60)


class SharedLoop(Loop):
    """Reconciles a `SharedCluster`."""

    judge: SharedJudge

    def __init__(self, judge: SharedJudge, record: ClusterRecord, pass_time: Callable[[float], None]) -> None:
        cluster = judge.cluster
        super().__init__(cluster, record, pass_time)
        self.judge = judge
        self._timeline = Timeline(cluster.now, pass_time)
        self._clients = SimulatedClients(cluster, record, self.bucket, self._timeline, judge)
        self._access = CloudAccess(cast(Clients, self._clients))
        self._watched = cluster.now()

    def install(self, patch: pytest.MonkeyPatch) -> None:
        """Connect the product's activities to the simulated time and machines."""
        self._timeline.install(patch)
        self._clients.install(patch)

    def kill_worker(self, writes: int) -> None:
        """Let the worker die after that many more writes of its steps, before it reads the reply."""
        self._timeline.writes_left = writes

    @property
    def memory(self) -> Memory:
        """As the bucket has it."""
        return self._access.memory(self._record.key).memory

    def _idle(self, seconds: float) -> None:
        """A change that the real watch follows ends the wait."""
        seen = self._cluster.seen()
        while seconds > 0 and self._cluster.seen() == seen:
            self._pass_time(min(seconds, WATCH_EVERY.total_seconds()))
            seconds -= WATCH_EVERY.total_seconds()
        if self._cluster.seen() != seen:
            self.state.quiet = 0

    def _attempts(self, act: Act, limit: timedelta) -> tuple[Attempt, ...] | None:
        if act.step in SIMULATED:
            return super()._attempts(act, limit)
        self._watched = started = self._cluster.now()
        attempts: tuple[Attempt, ...] | None
        with self.judge.watching(act), self._timeline.step(limit, partial(self._preempts, act)):
            try:
                attempts = self._with_retries(act, started + limit).attempts
            except CancelledError:
                attempts = None
            except WdripError as error:
                attempts = steps.make_failed_attempts(
                    act, started, self._cluster.now(), str(error), Cause.from_error(error)
                )
            attempts = None if self._timeline.cancelled else attempts
        self.judge.log_failures(attempts)
        return attempts

    def _with_retries(self, act: Act, deadline: datetime) -> StepResult:
        """Run the step's activity as Temporal does."""
        method = steps.STEP_SPECS[act.step].activity
        assert method
        owner = next(
            kind for kind in vars(steps).values() if isinstance(kind, type) and method in vars(kind).values()
        )
        task = StepTask(cluster=self._record.key, act=act, attempt_id=f"step-{self._steps}")
        self._timeline.sleep(1)
        while not self._timeline.cancelled:
            try:
                return method(owner(self._clients), task)
            except WorkerKilled:
                self.judge.log.append("         the worker is killed")
                self._timeline.writes_left = None
                self.replace_worker(timedelta())
                self._pass_time((HEARTBEAT_TIMEOUT + RETRY.initial_interval).total_seconds())
                self._timeline.retry()
            except TemporaryError as error:
                self._timeline.pause(error.retry_after or RETRY.initial_interval.total_seconds())
                if self._cluster.now() >= deadline:
                    raise StalledError(f"it did not end in time: {error}") from error
                self._timeline.retry()
        raise CancelledError

    def _preempts(self, act: Act) -> bool:
        if self._cluster.now() - self._watched < WATCH_EVERY:
            return False
        self._watched = self._cluster.now()
        # Only the first observation of a watch comes without a pause.
        return self._is_preempted(act, lambda seconds: not seconds)
