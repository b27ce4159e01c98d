"""A reconcile pass: observe the cluster, decide on the next step, and write the status.

A pass is level-triggered: it starts from the current state and a small memory. The workflow runs the step.
The decision is recorded in the workflow's history, so a new version of the planners cannot change a running
workflow. The observation is not, so the history does not grow with the cluster.
"""

import itertools
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from logging import getLogger

from temporalio import activity

from activities.reconcile.bootstrap_token import TokenRevocation
from activities.reconcile.context import Access, CloudAccess, PassContext, begin_pass
from activities.reconcile.metrics import record_etcd_metrics, record_observation, record_pass_delay
from activities.reconcile.status import IncompleteStatusError, StatusTask, digest
from activities.reconcile.tasks import ObservationSummary, Pass, PassTask, StepPreemption, StepWatchTask
from activities.support.clients import Clients
from activities.support.waiting import WaitHeartbeat, pause
from wdrip.errors import TakenOverError, TemporaryError, WdripError
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.events.problems import list_notifications, list_unknown
from wdrip.planning.facts.blockers import (
    FailedWrite,
    select_write_blockers,
    with_failed_writes,
)
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.load_checks import is_measuring
from wdrip.planning.facts.network_check import is_probing
from wdrip.planning.facts.retries import SETUP_STEPS
from wdrip.planning.gates.backoff import count_repeat, drop_finished_repeats, is_backoff_over
from wdrip.planning.pools.reclaims import MAX_RECLAIMS, list_unhandled, uses_spot
from wdrip.planning.pools.turns import why_drain_is_preempted
from wdrip.planning.reconcile.decide import decide
from wdrip.planning.reconcile.findings import CLUSTER, Plan
from wdrip.planning.reconcile.gaps import Gap, find_gaps
from wdrip.planning.reconcile.preemption import why_preempted
from wdrip.planning.reconcile.stalls import Stalls, track_progress
from wdrip.planning.reconcile.verdict import list_problems
from wdrip.planning.recovery.approval import describe_quorum_return

WATCH_SECONDS = (20, 20)
LATER_SECONDS = 60
"""The intervals between observations during a step: first WATCH_SECONDS, then always LATER_SECONDS."""

_log = getLogger(__name__)


class Reconcile:
    """The activities that reconcile a cluster."""

    def __init__(self, clients: Clients) -> None:
        self._access = CloudAccess(clients)
        self._tokens = TokenRevocation(clients)

    @activity.defn(no_thread_cancel_exception=True)
    def reconcile_pass(self, task: PassTask) -> Pass:
        """Run one pass.

        Raises TemporaryError if the record or the machines cannot be read, because nothing can be decided
        without them, and RecordGoneError if the index has no record.
        """
        record_pass_delay(task.due)
        result = reconcile(self._access, task)
        # A step must not wait for this.
        if result.looked.api is Health.HEALTHY and not isinstance(result.decision, Act) and not task.pause:
            self._tokens.revoke_once(task.cluster)
        return result

    @activity.defn(no_thread_cancel_exception=True)
    def watch_step(self, task: StepWatchTask) -> StepPreemption:
        """Observe the cluster repeatedly while a step runs, and return when something must preempt the step.

        This is one activity in the history, however long the step takes.
        """
        return watch(self._access, task, _wait)


def reconcile(access: Access, task: PassTask) -> Pass:
    """Observe the cluster, decide on the next step and write the status. See `Reconcile.reconcile_pass`."""
    context = begin_pass(access, task)
    observation = context.observed.observation
    record_etcd_metrics(context.record.name, observation, context.memory)
    change = context.update_record()
    plan = _plan_next_step(context, task)
    _store_verdict(context, plan)
    reported = _report(context, plan)
    record_observation(context.record, observation, context.memory, context.objects)
    version = context.save_memory(plan.scaling)
    revisions = [member.revision for member in context.memory.last_members if member.revision is not None]
    # A recovery needs the desired number of masters even when the API server is down.
    stored_replicas = context.objects.replicas if context.objects else None
    plane = context.plane
    return Pass(
        decision=plan.chosen,
        masters_settled=plan.masters_settled,
        looked=ObservationSummary(
            api=observation.api,
            quorum=bool(describe_quorum_return(observation.api, observation.members)),
            replicas=observation.master_set.replicas if observation.master_set else stored_replicas,
            last_revision=max(revisions, default=None),
        ),
        step_seconds=_setup_timeout(plan.chosen, plane) or _drain_timeout(plan.chosen, observation),
        record=change,
        memory_version=version,
        reported=reported,
        write_failed=bool(select_write_blockers(context.memory.problems)),
        measures_load=is_measuring(context.memory, observation.at)
        or is_probing(context.memory.network_check),
        notes=tuple(context.notes),
        uses_spot=uses_spot(observation),
        reclaims=dict(itertools.islice(list_unhandled(context.memory).items(), MAX_RECLAIMS)),
        actions_needed=context.memory.actions_needed,
        problems=list_notifications(context.memory.problems),
        unknown=list_unknown(plane, plan, task.backups),
        checked_parts=plan.complete,
    )


def watch(access: Access, task: StepWatchTask, wait: Callable[[float], None]) -> StepPreemption:
    """Observe the cluster until the running step must be preempted, or a watched problem begins or ends.

    `wait` sleeps between observations for the given seconds, and may raise to end the watch.
    """
    for seconds in itertools.chain((0, *WATCH_SECONDS), itertools.repeat(LATER_SECONDS)):
        wait(seconds)
        try:
            if result := _observe_step(access, task):
                return result
        except TakenOverError:
            # The step must stop.
            raise
        except WdripError as error:
            # The pass after the step observes the cluster again anyway.
            _log.warning("the step's progress could not be observed: %s", error)
    raise AssertionError("unreachable: the loop is infinite")


def _observe_step(access: Access, task: StepWatchTask) -> StepPreemption | None:
    """Observe once, and return what the workflow must know; None if there is nothing."""
    context = begin_pass(access, task)
    step, plane, plan = task.step, context.plane, _decide(context)
    reason = why_preempted(plane, plan, step)
    # A drain may also be preempted by the step that the planners would choose now. That does not apply while
    # the pools still have a restored backup's sizes (`task.unwritten`), which would mislead the planners.
    if not reason and not task.unwritten:
        reason = why_drain_is_preempted(plane, step, plan.chosen)
    _store_verdict(context, plan)
    if task.report and not reason:
        _report(context, replace(plan, chosen=step), draining=step.target.instance_ids)
    record_observation(context.record, plane.observation, context.memory, context.objects)
    context.save_memory(plan.scaling)
    if reason:
        return StepPreemption(reason=reason)
    # No pass runs during a step, and a blocked drain can last a day.
    watched = tuple(problem for problem in context.memory.problems if problem.is_watched)
    is_news = {problem.label for problem in watched} != set(task.watched)
    return StepPreemption(reason="", problems=watched) if is_news else None


def _plan_next_step(context: PassContext, task: PassTask) -> Plan:
    """Decide on the next step, and record in the memory which steps are being repeated."""
    last = task.last_step
    context.memory = count_repeat(context.memory, last.key, last.repeated, context.observed.observation.at)
    # The last step is not repeated until its backoff is over, because its effect may not be visible yet.
    released_key = last.key if is_backoff_over(context.memory, last.key, last.quiet) else ""
    # `task.unwritten` says why MasterSet and NodePools still have a restored backup's sizes, if they do.
    plan = _decide(context, released_key, ignore_specs=bool(task.unwritten))
    if plan.pending is not None:
        context.memory = drop_finished_repeats(context.memory, plan.pending)
    if task.unwritten and not isinstance(plan.chosen, Act | QuorumLost):
        # The cluster must not look settled while it still has a backup's sizes.
        wait = Wait(message=task.unwritten, reason_code=Reason.SIZES_NOT_WRITTEN)
        return replace(plan, chosen=wait, masters=wait)
    return plan


def _store_verdict(context: PassContext, plan: Plan) -> None:
    """Put the cluster's problems, and the progress of each of its parts, into the memory."""
    task, stalls = context.task, _find_stalls(context, plan)
    during_step = isinstance(task, StepWatchTask)
    problems = list_problems(
        context.plane, plan, task.backups, task.addons, stalls.problems, during_step=during_step
    )
    update = {"problems": problems, "shortfalls": dict(stalls.shortfalls)}
    context.memory = context.memory.model_copy(update=update)


def _find_stalls(context: PassContext, plan: Plan) -> Stalls:
    plane, pause = context.plane, context.record.pause
    step = context.task.step if isinstance(context.task, StepWatchTask) else None
    if step is not None and pause is not None and plane.at < pause.until:
        # A pause that begins during the step is not in the task, but the workflow writes it to the record.
        return Stalls()
    if step is not None and context.task.unwritten:
        # The planners have seen a restored backup's sizes.
        stalls = (problem for problem in plane.memory.problems if problem.reason == Reason.STALLED)
        return Stalls(plane.memory.shortfalls, tuple(stalls))
    try:
        gaps = find_gaps(plane, context.observed, plan)
    except Exception as error:  # noqa: BLE001
        # A bug here must not stop healing. It is reported as a stall if it lasts.
        _log.exception("cannot measure the progress of %s", context.record.name)
        message = f"wdrip cannot measure its progress: {type(error).__name__}: {error}"
        gaps = [Gap(CLUSTER, Wait(message=message, reason_code=Reason.FAULT), is_measured=False)]
    return track_progress(plane, gaps, step)


def _decide(context: PassContext, released: str = "", *, ignore_specs: bool = False) -> Plan:
    """Run the planners. Return a wait if they fail, or if restoring the CRDs now would lose objects."""
    inputs = context.observed, context.memory, context.record.config, context.objects, released
    try:
        plan = decide(*inputs, previous=context.previous, ignore_specs=ignore_specs, record=context.record)
    except Exception as error:  # noqa: BLE001
        # Report the bug in the status instead of failing, so that the cluster can still be deleted.
        _log.exception("cannot decide on the next step for %s", context.record.name)
        wait = Wait(message=f"wdrip cannot decide: {type(error).__name__}: {error}", reason_code=Reason.FAULT)
        return Plan(wait, wait)
    if context.task.scale_failure and plan.masters_settled:
        # The planners see only the MasterSet's old number, so nothing else would report this.
        wait = Wait(message=context.task.scale_failure, reason_code=Reason.SIZES_NOT_WRITTEN)
        plan = replace(plan, masters=wait)
    chosen = plan.chosen
    if isinstance(chosen, Act) and chosen.step is StepKind.RESTORE_DEFINITIONS and not context.objects_stored:
        # The step recreates the objects from the bucket's copy: anything missing there would be lost.
        message = f"{chosen.reason}; MasterSet and NodePools could not be copied to the bucket first"
        return replace(plan, chosen=Wait(message=message, reason_code=Reason.OBJECTS_NOT_COPIED))
    return plan


def _report(context: PassContext, plan: Plan, draining: tuple[str, ...] = ()) -> bool:
    """Write the status of MasterSet and NodePools if it has changed. Return True if it is up to date.

    draining: the machines being drained. The status is then always written, to name a blocking budget.
    """
    if context.observed.observation.api is not Health.HEALTHY:
        return False
    task, memory = context.task, context.memory
    status = StatusTask(
        record=context.record,
        observed=context.observed,
        memory=memory,
        plan=plan,
        done=task.unreported if isinstance(task, PassTask) else (),
        events=task.events if isinstance(task, PassTask) else (),
        backups=task.backups,
        addons=task.addons,
        draining=draining,
    )
    status_digest = digest(status)
    failed_writes = select_write_blockers(memory.problems)
    must_write = status.done or status.events or draining or failed_writes
    if status_digest == memory.reported and not must_write:
        return True
    # A write that a webhook or policy denied fails at once. Any other failed write may hang.
    may_time_out = any(not blocker.denied for blocker in failed_writes)
    if isinstance(task, PassTask) and isinstance(plan.chosen, Act) and may_time_out:
        # Do not delay the step with writes that are likely to time out again.
        return False
    return _write_status(context, status, status_digest)


def _write_status(context: PassContext, status: StatusTask, status_digest: str) -> bool:
    """Write the status, and remember its digest or else the writes that failed. Return True on success."""
    memory = context.memory
    errors: list[FailedWrite] = []
    try:
        context.access.write_status(status)
    except WdripError as error:
        context.notes.append(f"the status could not be written: {error}")
        # No status has this digest, so the next pass writes again.
        status_digest = ""
        errors = error.errors if isinstance(error, IncompleteStatusError) else []
    problems = with_failed_writes(memory.problems, errors)
    context.memory = memory.model_copy(update={"reported": status_digest, "problems": problems})
    return bool(status_digest)


def _setup_timeout(decision: Decision, plane: ControlPlane) -> int:
    """Return the seconds that the user's set-up may add to the decided join; 0 for other decisions."""
    is_join = isinstance(decision, Act) and decision.step in SETUP_STEPS
    return int(plane.config.node_setup.extra_time.total_seconds()) if is_join else 0


def _drain_timeout(decision: Decision, observation: ClusterObservation) -> int | None:
    """Return the seconds that the pool's policy allows for the decided drain; None for other decisions."""
    if not isinstance(decision, Act) or decision.step is not StepKind.SHRINK_POOL:
        return None
    pools = [pool for pool in observation.node_pools or () if pool.name == decision.target.node_pool]
    return max((pool.spec.drain.timeout_seconds for pool in pools), default=0)


def _wait(seconds: float) -> None:
    """Pause for that many seconds, or until the step ends."""
    if activity.is_worker_shutdown():
        raise TemporaryError("the worker is stopping; another worker continues the watch", retry_after=0.1)
    now = datetime.now(UTC)
    until = now + timedelta(seconds=seconds)
    activity.heartbeat(WaitHeartbeat(waiting_for="the end of the step", since=now, until=until))
    pause(seconds)
