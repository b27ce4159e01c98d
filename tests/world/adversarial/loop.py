"""The loop that reconciles a cluster, in one thread: the product's own pass, its step, a wait.

It has the workflow's state (`ReconcileState`), and its worker may die at every boundary.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from types import SimpleNamespace
from typing import cast

from activities.reconcile.context import CloudAccess
from activities.reconcile.reconcile import reconcile, watch
from activities.reconcile.status import StatusTask
from activities.reconcile.tasks import LastStep, Pass, PassTask, StepWatchTask
from activities.runtime.step_activity import MAX_DECISION_AGE
from activities.store.secrets import read_encrypted_bundle
from activities.support.clients import Clients
from starters.client.health import Facts
from tests.world.adversarial.rules import Judge
from tests.world.adversarial.sources import HostileBucket, HostileCluster, Source, Word
from tests.world.adversarial.stalls import StallJudge
from tests.world.adversarial.verdicts import VerdictJudge
from tests.world.effects import Effects, attempts_of
from wdrip import names
from wdrip.clients.errors import UnreadableError
from wdrip.errors import PermanentError, RecordGoneError, TemporaryError, WdripError
from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.event_kind import EventKind
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.recheck import confirm_removals
from workflows.cluster.state import RECONCILE, ReconcileState
from workflows.cluster.steps import STEP_SPECS, get_deadline, make_failed_attempts

PACES = (2, 10, 60)
"""Seconds until the next pass during a wait; the product's are finer and end the same."""

IDLE = 300

_LASTS = {
    StepKind.LAUNCH_MASTER: 60,
    StepKind.GROW_POOLS: 90,
    StepKind.REBOOT: 40,
    StepKind.REPLACE_SYSTEM_DISK: 60,
}
"""Seconds that a step usually takes; others take ten."""


class Mishap(Word):
    """What happens to the next step, or to its worker."""

    HANGS = "hangs"
    """It never ends by itself, and has no effect."""
    BREAKS = "breaks after its effect"
    """It counts as failed."""
    REPEATED = "is repeated"
    """The worker dies after the effect, and another one carries the step out again."""
    LATE = "begins late"
    """The worker dies before the effect; another one takes the step up after minutes."""


class HostileAccess(CloudAccess):
    """The real documents in a bucket that may be unreachable; the simulated cluster for everything else."""

    def __init__(self, cluster: HostileCluster, bucket: HostileBucket) -> None:
        super().__init__(cast(Clients, SimpleNamespace(bucket=lambda _provider: bucket)))
        self._cluster = cluster
        self.written: StatusTask | None = None

    def credentials(self, _record: ClusterRecord) -> str:
        """See `Access`."""
        return "simulated"

    def observe(self, record: ClusterRecord, memory: Memory) -> Observed:
        """See `Access`. The secrets with which wdrip signs in to the API server are in the bucket."""
        try:
            self._cluster.locked_out = (
                None if read_encrypted_bundle(self._clients, record) else Health.UNKNOWN
            )
        except TemporaryError as error:
            unreadable = isinstance(error, UnreadableError)
            self._cluster.locked_out = Health.UNKNOWN if unreadable else Health.UNHEALTHY
        try:
            return self._cluster.observed(record, memory)
        finally:
            self._cluster.locked_out = None

    def write_status(self, task: StatusTask) -> None:
        """See `Access`."""
        if not self._cluster.serves():
            raise TemporaryError("the API server does not answer")
        self.written = task


class Loop:
    """Reconciles one cluster."""

    def __init__(
        self, cluster: HostileCluster, record: ClusterRecord, pass_time: Callable[[float], None]
    ) -> None:
        self.bucket = HostileBucket(cluster)
        self.judge = Judge(cluster)
        self.stalls = StallJudge(lambda: self.judge)
        self.verdicts = VerdictJudge(lambda: self.judge, lambda: self.stalls.is_disturbed(""))
        self.state = ReconcileState()
        self.mishaps: list[Mishap] = []
        self.decision: Decision | None = None
        self.pause: Pause | None = None
        self._cluster, self._record, self._pass_time = cluster, record, pass_time
        self._access = HostileAccess(cluster, self.bucket)
        self._effects = Effects(cluster, self._still_to_go, self._kept, lambda: self._record)
        self._steps = 0
        self._shown: Wait | None = None
        self.bucket.objects[names.secrets_key(record.name)] = b"sealed"
        self._save_record()

    def turn(self, patience: float = 0) -> None:
        """One pass; then its step, or a wait. patience: seconds that a wait without an end lasts at least."""
        self._pass_time(1)
        if self.pause is not None and self._cluster.now() >= self.pause.until:
            self.pause = None
        task = self._task()
        try:
            found = reconcile(self._access, task)
        except RecordGoneError:
            self._save_record()
            return self._wait(None, patience)
        except WdripError as error:
            self._note_failed_pass(error)
            return self._wait(None, patience)
        self._note_pass(found)
        self.state.remember_pass(task, found, self._cluster.now())
        if found.record is not None:
            self._record = found.record.of(self._record)
        self._follow(found, patience)
        return None

    def _note_pass(self, found: Pass) -> None:
        """Open and close alerts as the workflow does. Raises RuleBroken."""
        stalls, decision = self.stalls, found.decision
        stalls.events += stalls.alerts.observe(
            found.problems, found.unknown, self._cluster.now(), checked_parts=found.checked_parts
        )
        self._shown = decision if isinstance(decision, Wait) else None
        self.verdicts.check(found, stalls.alerts, getattr(self._access, "written", None), self.read_facts)
        # These steps end a stage at once, and with it the declared state that the masters were short of.
        if not (isinstance(decision, Act) and decision.step in (StepKind.FINISH_STAGE, StepKind.STOP_CHANGE)):
            stalls.check(self.read_facts)

    def _note_failed_pass(self, error: WdripError) -> None:
        stalls, self._shown = self.stalls, Wait(message=str(error), reason_code=Reason.NOT_SEEN)
        unannounced = [alert.problem for alert in stalls.alerts.open if not alert.announced]
        failure = Problem(kind=EventKind.UNHEALTHY, reason=Reason.NOT_SEEN, message=str(error))
        stalls.events += stalls.alerts.observe([*unannounced, failure], tuple(EventKind), self._cluster.now())
        stalls.check(self.read_facts, is_blind=True)

    def read_facts(self) -> Facts:
        """Return what `wdrip status` reads from the bucket and the workflow."""
        objects, name = self.bucket.objects, self._record.name
        stored = StoredMemory.model_validate_json(objects[names.memory_key(name)])
        progress = Progress(operation=RECONCILE, phase=Phase.RUNNING)
        if self._shown is not None:
            progress.condition, progress.waiting_for = self._shown.reason_code, self._shown.message
        record = ClusterRecord.model_validate_json(objects[names.cluster_key(name)])
        return Facts(record, progress, objects=self._kept(), observed_at=stored.at, memory=stored.memory)

    @property
    def has_change(self) -> bool:
        """Whether the cluster's record has a change, whose stages decide which machines are outdated."""
        return self._record.change is not None

    def set_pause(self, pause: Pause | None) -> None:
        """Begin or end a pause, and write that to the record at once if possible, as the workflow does."""
        self.pause, saved = pause, self.stalls.saved_pause
        if saved is not None and (pause is None or pause.until < saved.until):
            self.stalls.saved_pause = None
        if Source.BUCKET not in self._cluster.lies:
            self._record = self._record.model_copy(update={"pause": pause})
            self._save_record()
            self.stalls.saved_pause = pause

    def replace_worker(self, skew: timedelta) -> None:
        """Another worker takes over: without copies of documents, and with a clock of its own."""
        self.bucket.workers += 1
        self._cluster.skew = skew

    def _follow(self, found: Pass, patience: float) -> None:
        self.decision = decision = found.decision
        assert not isinstance(decision, Wait) or decision.reason_code != "Fault", decision
        if isinstance(decision, QuorumLost):
            self.judge.believe(decision)
        if isinstance(decision, Act):
            self._run_step(decision, found.step_seconds)
        else:
            self._wait(decision, patience)

    def _task(self) -> PassTask:
        state = self.state
        return PassTask(
            cluster=self._record.key,
            attempts=tuple(state.attempts),
            memory_version=state.memory_version,
            last_step=LastStep(key=state.last_step, repeated=state.repeated, quiet=state.quiet),
            unreported=tuple(state.unreported),
            forget=state.forget,
            pause=self.pause,
        )

    def _wait(self, decision: Decision | None, patience: float) -> None:
        seconds = float(PACES[min(self.state.quiet, len(PACES) - 1)])
        if isinstance(decision, Wait) and decision.until is not None:
            left = (decision.until - self._cluster.now()).total_seconds()
            seconds = max(1, min(max(seconds, patience), left))
        elif decision is not None and decision.kind == "settled":
            seconds = IDLE
        else:
            seconds = max(seconds, patience)
        self.state.quiet += 1
        self._idle(seconds)

    def _idle(self, seconds: float) -> None:
        self._pass_time(seconds)

    # --- one step ---------------------------------------------------------------------------------

    def _run_step(self, act: Act, seconds: int | None) -> None:
        self.judge.begin(act)
        self._steps += 1
        state = self.state
        attempts = self._attempts(act, get_deadline(act, seconds))
        if attempts is None:
            state.last_step, state.repeated, state.quiet = "", 0, 0
            return
        self.judge.note(attempts)
        state.remember_attempts(attempts, self._cluster.now())
        state.last_step, state.repeated, state.quiet = act.key, state.repeated + 1, 0

    def _attempts(self, act: Act, limit: timedelta) -> tuple[Attempt, ...] | None:
        """Carry the step out. None when it was preempted or never began."""
        started = self._cluster.now()
        mishap = self.mishaps.pop(0) if self.mishaps else None
        if mishap is Mishap.LATE:
            self._pass_time(2 * MAX_DECISION_AGE.total_seconds())
            if act.step.traits.destructive:
                return None
        if mishap is not Mishap.HANGS:
            return self._ended(act, f"step-{self._steps}", started, mishap)

        def hang(seconds: float) -> bool:
            if self._cluster.now() >= started + limit:
                return False
            self._pass_time(seconds or 20)
            return True

        if self._is_preempted(act, hang):
            return None
        return make_failed_attempts(act, started, self._cluster.now(), "it did not end in time")

    def _ended(self, act: Act, token: str, started: datetime, mishap: Mishap | None) -> tuple[Attempt, ...]:
        self._pass_time(_LASTS.get(act.step, 10))
        before = set(self._cluster.hosts)
        try:
            failures = self.judge.carry_out(act, lambda: self._effects.of(act, token))
            # A reboot knows from its heartbeats that it was done.
            if mishap is Mishap.REPEATED and act.step is not StepKind.REBOOT:
                self._pass_time(60)
                failures = self.judge.carry_out(act, lambda: self._effects.of(act, token))
        except (PermanentError, TemporaryError) as error:
            return make_failed_attempts(act, started, self._cluster.now(), str(error))
        if mishap is Mishap.BREAKS:
            return make_failed_attempts(act, started, self._cluster.now(), "it broke after its effect")
        new = [host.state for host in self._cluster.masters() if host.id not in before]
        return tuple(
            attempt.model_copy(
                update={"launched": tuple(one.instance_id for one in new if one.zone_id == attempt.subject)}
            )
            for attempt in attempts_of(act, failures, started, self._cluster.now() + self._cluster.skew)
        )

    def _is_preempted(self, act: Act, goes_on: Callable[[float], bool]) -> bool:
        """Watch the cluster during the step, as the workflow does.

        goes_on: called with the seconds until the next observation; False ends the watch.
        """

        def wait(seconds: float) -> None:
            if seconds:
                self.stalls.check(self.read_facts, during_step=True)
            if not goes_on(seconds):
                raise _StepOverError

        state = self.state
        task = StepWatchTask(
            cluster=self._record.key,
            attempts=tuple(state.attempts),
            memory_version=state.memory_version,
            pause=self.pause,
            step=act,
            report=STEP_SPECS[act.step].reports_progress,
        )
        alerts = self.stalls.alerts
        try:
            while True:
                found = watch(
                    self._access,
                    task.model_copy(update={"watched": alerts.watched, "pause": self.pause}),
                    wait,
                )
                if found.problems is None:
                    return True
                self.stalls.events += alerts.observe_during_step(found.problems, self._cluster.now())
        except _StepOverError:
            return False

    def _still_to_go(self, act: Act) -> tuple[str, ...]:
        """Check again before deleting a machine, as the real step does."""
        memory = self._access.memory(self._record.key).memory
        observation = self._cluster.observed(self._record, memory).observation
        plane = ControlPlane(observation, memory, self._record.config, self._record)
        return confirm_removals(plane, act.target.node_pool, act.target.instance_ids)

    def _kept(self) -> StoredObjects | None:
        return self._access.objects(self._record)[0]

    def _save_record(self) -> None:
        key = names.cluster_key(self._record.name)
        self.bucket.objects[key] = self._record.model_dump_json(by_alias=True).encode()


class _StepOverError(Exception):
    """The watch has ended."""
