"""A pass: observe the cluster, decide what to do next, and report it in the cluster's own objects.

Level-triggered: it starts from the present state and a small memory. The workflow carries out what it
returns. The decision is recorded in the workflow's history, so that another version of the planners changes
nothing that is running; the observation is not, so that history does not grow with the cluster.
"""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from logging import getLogger

from temporalio import activity

from activities.reconcile.access import Access, CloudAccess
from activities.reconcile.metrics import measure_etcd
from activities.reconcile.status import StatusTask, digest
from activities.reconcile.tasks import (
    Forget,
    ObservationSummary,
    Pass,
    PassTask,
    RecordChange,
    StepPreemption,
    StepWatchTask,
)
from activities.reconcile.writes import IncompleteStatusError
from activities.store.memory import LoadedMemory
from activities.support.clients import Clients
from activities.support.waiting import WaitHeartbeat, pause
from wdrip import names
from wdrip.errors import TakenOverError, TemporaryError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, MachineRecord
from wdrip.models.observation.cluster import ClusterObservation, Observed
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.decide import Plan, decide
from wdrip.planning.healing.problems import find_problems
from wdrip.planning.healing.symptoms import keep_only_workers, refresh_memory
from wdrip.planning.obstacles import (
    may_hang,
    observed_obstacles,
    recovery_obstacles,
    select_write_obstacles,
    write_obstacles,
)
from wdrip.planning.pacing import count_repeat, drop_finished_repeats, released_by_waits
from wdrip.planning.pools.turns import why_drain_is_preempted
from wdrip.planning.preemption import why_preempted
from wdrip.planning.recovery.approval import describe_quorum_return

WATCH_SECONDS = (20, 20)
"""Pause between the first observations during a step; afterwards it is `LATER_SECONDS`."""
LATER_SECONDS = 60

_log = getLogger(__name__)


class Reconcile:
    """The activities that reconcile a cluster."""

    def __init__(self, clients: Clients) -> None:
        self._access = CloudAccess(clients)

    @activity.defn(no_thread_cancel_exception=True)
    def reconcile_pass(self, task: PassTask) -> Pass:
        """One pass.

        Raises TemporaryError when the record or the machines cannot be read: without them nothing can be
        judged; RecordGoneError when the index has no record.
        """
        _measure_delay(task.due)
        return reconcile(self._access, task)

    @activity.defn(no_thread_cancel_exception=True)
    def watch_step(self, task: StepWatchTask) -> StepPreemption:
        """Observe the cluster repeatedly while a step runs; return when something cannot wait for the step's
        end. However long the step takes, this is one activity in history."""
        return watch(self._access, task, _wait)


def _measure_delay(due: datetime | None) -> None:
    """How late the pass begins, whatever delayed it: Temporal, or a worker without free slots."""
    info = activity.info()
    delay = info.started_time - (due or info.scheduled_time)
    activity.metric_meter().create_histogram_timedelta(
        names.METRIC_PASSES_DELAY, "Time from when a pass was due until it began", "duration"
    ).record(max(timedelta(), delay))


def reconcile(access: Access, task: PassTask) -> Pass:
    """One pass over the cluster that `access` reaches."""
    record = access.record(task.cluster)
    look = _look(access, record, task)
    measure_etcd(record.name, look.observed.observation, look.memory)
    change = _recorded(access, look, task.cluster)
    verdict = _verdict(look, task)
    reported = _report(access, look, verdict, task)
    version = _remember(access, look, task)
    return _result(look, verdict, change, version, reported=reported)


def watch(access: Access, task: StepWatchTask, wait: Callable[[float], None]) -> StepPreemption:
    """See `Reconcile.watch_step`. wait: pauses for that many seconds; raises when the watch has ended."""
    for seconds in itertools.chain((0, *WATCH_SECONDS), itertools.repeat(LATER_SECONDS)):
        wait(seconds)
        try:
            if reason := _preempted(access, task):
                return StepPreemption(reason=reason)
        except TakenOverError:
            # The step has to stop.
            raise
        except WdripError as error:
            # The pass after the step observes and decides on its own.
            _log.warning("the step's progress could not be observed: %s", error)
    raise AssertionError("unreachable: the loop is infinite")


def _preempted(access: Access, task: StepWatchTask) -> str:
    """Why the step is preempted; empty when it continues."""
    look = _look(access, access.record(task.cluster), task)
    observation = look.observed.observation
    plane = ControlPlane(observation, look.memory, look.record.config)
    reason = why_preempted(plane, task.step)
    if not reason and task.step.step is StepKind.SHRINK_POOL and not task.unwritten:
        reason = why_drain_is_preempted(plane, task.step, _decided(look).chosen)
    if task.report and not reason:
        masters = _decided(look).masters
        _report(access, look, Plan(task.step, masters), task, going=task.step.target.instance_ids)
    _remember(access, look, task)
    return reason


# --- observe ----------------------------------------------------------------------------------------


@dataclass
class _Look:
    """One observation, and the memory with it."""

    record: ClusterRecord
    remembered: LoadedMemory
    """As it was read before the observation."""
    observed: Observed
    memory: Memory
    """As refreshed by the observation."""
    objects: StoredObjects | None
    """MasterSet and NodePools as people last requested them, and as the bucket has them."""
    copied: bool
    """Whether the bucket has them as observed."""
    notes: list[str]


def _look(access: Access, record: ClusterRecord, task: PassTask | StepWatchTask) -> _Look:
    """Observe everything, and keep a copy of MasterSet and NodePools when they are what people ask for."""
    notes: list[str] = []
    remembered = access.memory(task.cluster)
    before = _memory(remembered, task, notes)
    observed = access.observe(record, before)
    if not remembered.fresh:
        silent = observed.observation.model_copy(update={"bucket_reachable": False})
        observed = observed.model_copy(update={"observation": silent})
    memory = refresh_memory(before, observed.observation, observed.pools)
    # Failed writes are known until the next status is written.
    failed = select_write_obstacles(before.obstacles) if observed.observation.api is Health.HEALTHY else ()
    found = (*find_problems(observed.observation, memory), *observed_obstacles(observed.observation), *failed)
    memory = memory.model_copy(update={"obstacles": (*found, *recovery_obstacles(task.addons))})
    objects, copied = _objects(access, record, observed, task, notes)
    return _Look(record, remembered, observed, memory, objects, copied, notes)


def _memory(remembered: LoadedMemory, task: PassTask | StepWatchTask, notes: list[str]) -> Memory:
    """The memory from which the pass starts."""
    kept = remembered.document
    memory = kept.memory if kept else task.seed or Memory()
    if kept is None and task.memory_version:
        notes.append("the cluster's memory is gone from the bucket; waiting times start again")
    elif kept is not None and kept.version < task.memory_version:
        if not remembered.fresh:
            # Another worker may have the bucket's; this one would forget attempts.
            raise TemporaryError("the cluster's memory cannot be read, and this worker has an old copy of it")
        # Symptoms that it contains may have ended since.
        memory = memory.model_copy(update={"first_seen": {}})
        notes.append("an old copy of the cluster's memory was read; waiting times start again")
    if task.forget is Forget.ALL:
        memory = Memory()
    elif task.forget is Forget.MASTERS:
        memory = keep_only_workers(memory)
    known = set(memory.attempts)
    for attempt in sorted(task.attempts, key=lambda each: each.finished):
        if attempt not in known:
            memory = memory.record(attempt)
    return memory


def _objects(
    access: Access,
    record: ClusterRecord,
    observed: Observed,
    task: PassTask | StepWatchTask,
    notes: list[str],
) -> tuple[StoredObjects | None, bool]:
    """The bucket's copy of MasterSet and NodePools, and whether it matches the observation."""
    try:
        kept, stored = access.objects(record)
    except WdripError as error:
        notes.append(f"the copy of MasterSet and NodePools could not be read: {error}")
        return None, False
    objects, asked_for = kept, not task.unwritten
    # A recovery has replaced the definitions as well: no object that is gone ended with them.
    recovered = task.forget is not Forget.NOTHING
    if asked_for and observed.objects is not None:
        ended = [each.name for each in observed.terminating_pools]
        objects = kept.updated_with(observed.objects, ended) if kept and not recovered else observed.objects
    if asked_for and objects is not None and observed.terminating_pools:
        objects = objects.with_terminating(observed.terminating_pools)
    if objects is None or (kept is not None and objects.digest == kept.digest):
        return kept, stored
    try:
        access.save_objects(record, objects)
    except WdripError as error:
        notes.append(f"MasterSet and NodePools could not be copied: {error}")
        return kept, False
    return objects, True


def _recorded(access: Access, look: _Look, known: ClusterKey) -> RecordChange | None:
    """Update the record when machines were added or removed; returns what the workflow does not know yet."""
    record, at = look.record, look.observed.observation.at
    machines = _machines(look.observed.observation)
    # A cluster without any machine more likely means that the list lags.
    if not machines or machines == record.machines:
        if known.as_of is None or record.updated <= known.as_of:
            return None
        # An earlier try of this very pass wrote it, and its reply was lost.
        masters = tuple(record.without_workers.machines)
        return RecordChange(updated=record.updated, added=masters, complete=True)
    updated = max(at, record.updated)
    new = record.model_copy(update={"machines": machines, "updated": updated})
    before = {each.instance_id: each for each in record.without_workers.machines}
    now = {each.instance_id: each for each in new.without_workers.machines}
    try:
        access.save_record(new, record)
    except WdripError as error:
        look.notes.append(f"the index could not be updated: {error}")
        return None
    return RecordChange(
        updated=updated,
        added=tuple(each for key, each in now.items() if before.get(key) != each),
        removed=tuple(key for key in before if key not in now),
    )


def _machines(observation: ClusterObservation) -> list[MachineRecord]:
    there = sorted(observation.machines, key=lambda each: (each.created, each.instance_id))
    return [each.record for each in there if each.private_ip]


# --- decide -----------------------------------------------------------------------------------------


def _verdict(look: _Look, task: PassTask) -> Plan:
    """The next step, or the wait that delays it. The memory notes which steps are being repeated."""
    last = task.last_step
    look.memory = count_repeat(look.memory, last.key, last.repeated, look.observed.observation.at)
    released = last.key if released_by_waits(look.memory, last.key, last.quiet) else ""
    observed = look.observed
    if task.unwritten:
        unread = {"master_set": None, "node_pools": None, "crds": None}
        observation = observed.observation.model_copy(update=unread)
        observed = observed.model_copy(update={"observation": observation, "pools": {}})
    verdict = _decided(replace(look, observed=observed), released)
    if verdict.pending is not None:
        look.memory = drop_finished_repeats(look.memory, verdict.pending)
    if task.unwritten and not isinstance(verdict.chosen, Act | QuorumLost):
        return _waiting(task.unwritten, "SizesNotWritten")
    return verdict


def _decided(look: _Look, released: str = "") -> Plan:
    try:
        verdict = decide(look.observed, look.memory, look.record.config, look.objects, released)
    except Exception as error:  # noqa: BLE001
        # The cluster's status reports it, and a delete still works.
        _log.exception("no decision on %s", look.record.name)
        return _waiting(f"wdrip cannot decide: {type(error).__name__}: {error}", "Fault")
    chosen = verdict.chosen
    if isinstance(chosen, Act) and chosen.step is StepKind.RESTORE_DEFINITIONS and not look.copied:
        # The step recreates what the bucket's copy has; anything missing there would be lost.
        words = f"{chosen.reason}; MasterSet and NodePools could not be copied to the bucket first"
        return replace(verdict, chosen=Wait(reason=words, condition="ObjectsNotCopied"))
    return verdict


def _waiting(why: str, condition: str) -> Plan:
    wait = Wait(reason=why, condition=condition)
    return Plan(wait, wait)


# --- report and remember ----------------------------------------------------------------------------


def _report(
    access: Access,
    look: _Look,
    verdict: Plan,
    task: PassTask | StepWatchTask,
    going: tuple[str, ...] = (),
) -> bool:
    """Write the status into the cluster's own objects when it has changed; returns whether they are up to
    date.

    going: machines that are being drained; the budget that blocks them may have changed in any case.
    """
    if look.observed.observation.api is not Health.HEALTHY:
        return False
    status = StatusTask(
        record=look.record,
        observed=look.observed,
        memory=look.memory,
        masters=verdict.masters,
        done=task.unreported if isinstance(task, PassTask) else (),
        backups=task.backups,
        addons=task.addons,
        going=going,
    )
    said = digest(status, verdict.chosen)
    failed = select_write_obstacles(look.memory.obstacles)
    if said == look.memory.reported and not status.done and not going and not failed:
        return True
    if isinstance(task, PassTask) and isinstance(verdict.chosen, Act) and any(map(may_hang, failed)):
        # The step does not wait for writes that are likely to time out again.
        return False
    errors: list[str] = []
    try:
        access.write_status(status)
    except WdripError as error:
        look.notes.append(f"the status could not be written: {error}")
        said, errors = "", error.errors if isinstance(error, IncompleteStatusError) else []
    others = [obstacle for obstacle in look.memory.obstacles if obstacle not in failed]
    look.memory = look.memory.model_copy(
        update={"reported": said, "obstacles": (*others, *write_obstacles(errors))}
    )
    return bool(said)


def _remember(access: Access, look: _Look, task: PassTask | StepWatchTask) -> int | None:
    """Write the memory when it has changed; its version, or None when the bucket does not have it."""
    kept, at = look.remembered.document, look.observed.observation.at
    if kept is not None and look.remembered.stored and not kept.is_due(look.memory, at):
        return kept.version
    version = max(kept.version if kept else 0, task.memory_version) + 1
    uid = look.record.uid
    try:
        access.save_memory(
            task.cluster, StoredMemory(cluster_uid=uid, version=version, at=at, memory=look.memory)
        )
    except WdripError as error:
        look.notes.append(f"the cluster's memory could not be written: {error}")
        return None
    return version


def _result(
    look: _Look, verdict: Plan, change: RecordChange | None, version: int | None, *, reported: bool
) -> Pass:
    observation = look.observed.observation
    revisions = [each.revision for each in look.memory.last_members if each.revision is not None]
    # On the worst day the API server gives no MasterSet: a recovery still needs to know what was asked for.
    kept = look.objects.replicas if look.objects else None
    return Pass(
        decision=verdict.chosen,
        masters_settled=isinstance(verdict.masters, Settled),
        looked=ObservationSummary(
            at=observation.at,
            api=observation.api,
            quorum=bool(describe_quorum_return(observation.api, observation.members)),
            replicas=observation.master_set.replicas if observation.master_set else kept,
            last_revision=max(revisions, default=None),
        ),
        step_seconds=_drain_seconds(verdict.chosen, observation),
        record=change,
        memory_version=version,
        reported=reported,
        write_failed=bool(select_write_obstacles(look.memory.obstacles)),
        notes=tuple(look.notes),
    )


def _drain_seconds(decision: Decision, observation: ClusterObservation) -> int | None:
    """How long the pool's policy allows a drain."""
    if not isinstance(decision, Act) or decision.step is not StepKind.SHRINK_POOL:
        return None
    pools = [each for each in observation.node_pools or () if each.name == decision.target.node_pool]
    return max((each.spec.drain.timeout_seconds for each in pools), default=0)


def _wait(seconds: float) -> None:
    """Pause for that many seconds, or until the step ends."""
    if activity.is_worker_shutdown():
        raise TemporaryError("the worker is stopping; another worker continues the watch", retry_after=0.1)
    now = datetime.now(UTC)
    until = now + timedelta(seconds=seconds)
    activity.heartbeat(WaitHeartbeat(waiting_for="the end of the step", since=now, until=until))
    pause(seconds)
