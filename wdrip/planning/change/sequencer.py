"""Decides the next step of a running change: run the stage's action, begin the next stage, or stop.

The planners of masters and pools replace the machines. For those stages, this module only detects the end.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH, abbreviate_list
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, RolloutStatus, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Decision, Settled, Target, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.proxy_mode import Turns, find_turns
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import MAX_TRIES
from wdrip.planning.facts.topology import describe_masters
from wdrip.planning.gates.pause import wait_for_annotation
from wdrip.planning.masters.backup_first import backup_first
from wdrip.planning.masters.rollout import masters_rollout
from wdrip.planning.pools.rollout import pools_rollout
from wdrip.planning.rotation.machines import plan_credentials, update_before_drop

_MINUTES = {
    StageKind.WRITE_CONFIG: 2,
    StageKind.LOAD_IMAGES: 60,
    StageKind.CONFIGURE_MACHINES: 60,
    StageKind.SETTLE_PROXY_MODE: 60,
    StageKind.UPDATE_ADDONS: 60,
    StageKind.REWRITE_SECRETS: 60,
}
"""The actions' timeouts. WriteConfig is short since it blocks healing; the others grow with the cluster."""
_DEFAULT_MINUTES = 15


def plan_stage(plane: ControlPlane, pools: Mapping[str, PoolObservation]) -> Act | Wait | Settled:
    """Return the running change's next step or wait; Settled if no change is running."""
    change = plane.record.change if plane.record else None
    if change is None or change.stage is None:
        return Settled()
    decision = _Stage(plane, change, change.stage).plan(pools)
    if isinstance(decision, Wait) and (pause := plane.memory.pause):
        message = f"the change is paused: {change.summary}"
        return Wait(message=message, until=pause.until, reason_code=Reason.PAUSED)
    return decision


def precedes_healing(plane: ControlPlane, decision: Decision) -> bool:
    """True if the step must run before healing, because it is quick and changes how machines are launched."""
    if not isinstance(decision, Act) or decision.step in (StepKind.BACK_UP, StepKind.UPDATE_CREDENTIALS):
        return False
    if decision.step is not StepKind.RUN_STAGE:
        # The step only finishes a stage or stops the change.
        return True
    change = plane.record.change if plane.record else None
    return change is not None and _may_break_joins(plane, change)


def _may_break_joins(plane: ControlPlane, change: Change) -> bool:
    """True if new machines may be unable to join until the running WriteConfig stage has finished.

    That stage updates kubeadm's ConfigMaps, and a join needs them to match the cluster's record.
    """
    stage = change.stage
    if stage is None or stage.kind is not StageKind.WRITE_CONFIG:
        return False
    # A failed attempt of the stage may have left the ConfigMaps half updated. A failed join counts too: it is
    # the only sign of an attempt that went unrecorded because the workflow was lost.
    has_failed = any(
        attempt.outcome is Outcome.FAILED
        and (attempt.subject == change.position or attempt.step is StepKind.JOIN_CONTROL_PLANE)
        and attempt.finished >= change.stage_started
        for attempt in plane.memory.attempts
    )
    # A stage normally writes its template to the record afterwards. Without one, as in a rollback, the
    # record has changed beforehand.
    config_maps_lag = stage.template is None
    return has_failed or config_maps_lag


@dataclass(frozen=True)
class _Stage:
    plane: ControlPlane
    change: Change
    stage: ChangeStage

    def plan(self, pools: Mapping[str, PoolObservation]) -> Act | Wait:
        kind = self.stage.kind
        if kind.replaces_machines:
            if not self.plane.nodes_readable or self.plane.observation.members is None:
                return self._wait("the Nodes or etcd's members cannot be read")
            of_masters = kind is StageKind.ROLL_MASTERS
            return self._follow(
                masters_rollout(self.plane) if of_masters else pools_rollout(self.plane, pools)
            )
        # A running change has a message only if a stop was requested.
        if self.change.phase is ChangePhase.RUNNING and self.change.message:
            return self._stop(self.change.message)
        if kind is StageKind.REHEARSE:
            return self._wait("the rehearsal runs in a sandbox")
        if kind.changes_proxy:
            return self._take_turns()
        planners = {StageKind.BACK_UP: self._back_up, StageKind.UPDATE_CREDENTIALS: self._update_credentials}
        return planners.get(kind, self._run_action)()

    def _follow(self, rollout: RolloutStatus) -> Act | Wait:
        """Finish the stage, stop the change, or wait, depending on the rollout's status."""
        if rollout.done and not rollout.failure:
            return self._back_up_new_masters() or self._act(StepKind.FINISH_STAGE)
        stop_request = self.change.message
        if stop_request or rollout.failure:
            why = stop_request or f"{self.stage.title}: {rollout.failure}"
            # Roll back only while an old master is left: after that, etcd may have upgraded its data.
            roll_back_to = self.change.previous if rollout.outdated else None
            return self._stop(why, roll_back_to)
        if rollout.held:
            return self._wait(rollout.held)
        if rollout.outdated:
            return self._wait(f"{len(rollout.outdated)} of {rollout.total} machines are outdated")
        return self._wait("no machine is outdated, but not all are ready")

    def _back_up_new_masters(self) -> Act | Wait | None:
        """Plan a snapshot of the new masters as a base for continuous backup; None if none is needed."""
        record = self.plane.record
        is_recording = record is not None and record.config.backup.continuous
        if not is_recording or self.stage.kind is not StageKind.ROLL_MASTERS:
            return None
        # `dead=True` allows only one short attempt: the change does not depend on this backup.
        return backup_first(self.plane, subject="", change="the change continues", dead=True)

    def _back_up(self) -> Act | Wait:
        """Finish the stage BackUp with a fresh backup, or stop the change after MAX_TRIES failures."""
        attempts = self.plane.memory.tried("", (StepKind.BACK_UP,), self.change.started)[-MAX_TRIES:]
        if len(attempts) == MAX_TRIES and all(attempt.outcome is Outcome.FAILED for attempt in attempts):
            return self._stop(f"{self.stage.title}: {attempts[-1].detail}")
        if not self.plane.nodes_readable:
            return self._wait("the API server is not responding")
        # Only a backup of this stage is retained as an operation's. And each of a rotation saves other keys.
        backup = backup_first(self.plane, subject="", change="the change", after=self.change.stage_started)
        return update_before_drop(self.plane) or backup or self._act(StepKind.FINISH_STAGE)

    def _update_credentials(self) -> Act | Wait:
        if not self.plane.nodes_readable or not self.plane.masters:
            return self._wait("the API server is not responding")
        rollout = plan_credentials(self.plane).rollout
        if not isinstance(rollout, Settled):
            return rollout
        return update_before_drop(self.plane) or self._act(StepKind.FINISH_STAGE)

    def _take_turns(self) -> Act | Wait:
        """Return the step for the next Node. A pause, a stop or healing can come between two such steps."""
        if failure := self._find_failed_turn():
            return self._give_up(failure)
        if not self.plane.nodes_readable:
            return self._wait("the API server is not responding")
        turns = find_turns(self.plane, self.change)
        if turns.due:
            name = turns.due[0].name
            # Without a position in its target, the step does not finish the stage.
            return Act(
                step=StepKind.RUN_STAGE,
                target=Target(node_name=name),
                title=f"Restart kube-proxy on Node {name}",
                reason=self.change.describe(),
                seconds=60 * _DEFAULT_MINUTES,
            )
        if turns.count:
            return self._wait_for_nodes(turns)
        is_switch = self.stage.kind is StageKind.SWITCH_PROXY_MODE
        return self._act(StepKind.FINISH_STAGE) if is_switch else self._run_action()

    def _wait_for_nodes(self, turns: Turns) -> Act | Wait:
        if self.change.reverts_proxy:
            # A stopping change must not wait: it has no deadline, and blocks every other change.
            left = abbreviate_list(turns.unready + turns.paused)
            return self._give_up(f"Node {left} is paused or not Ready")
        if turns.unready:
            return self._wait(f"Node {abbreviate_list(turns.unready)} must become Ready first")
        return wait_for_annotation(f"the restart of kube-proxy on {abbreviate_list(turns.paused)} is held")

    def _find_failed_turn(self) -> str:
        """Return the last error if MAX_TRIES turns in a row have failed. A rejected request is retried."""
        since = self.change.ended or self.change.stage_started
        attempts = self.plane.memory.tried("", (StepKind.RUN_STAGE,), since)[-MAX_TRIES:]
        failures = [one for one in attempts if one.outcome is Outcome.FAILED and not one.refusal]
        return failures[-1].detail if len(failures) == MAX_TRIES else ""

    def _give_up(self, why: str) -> Act:
        """Stop the change, or end its rollback. The next change completes what is left."""
        if self.change.reverts_proxy:
            return self._stop(f"the next change completes the rollback: {why}; {self.change.message}")
        return self._stop(f"{self.stage.title}: {why}")

    def _run_action(self) -> Act | Wait:
        """Return the step that runs the stage, a wait if it cannot run yet, or a stop if it has failed."""
        plane, kind = self.plane, self.stage.kind
        if failure := self._find_fatal_error():
            return self._stop(f"{self.stage.title}: {failure}")
        # UpdateStack does not wait: its new allow-list may restore the Temporal worker's access.
        if not plane.nodes_readable and kind is not StageKind.UPDATE_STACK:
            return self._wait("the API server is not responding")
        # An overloaded master is not healed, and this change may be its remedy.
        healable = [master for master in plane.masters if master.id not in plane.overloaded]
        unhealthy = [master for master in healable if master not in plane.healthy_masters]
        if unhealthy and kind is StageKind.WRITE_CONFIG and not _may_break_joins(plane, self.change):
            # Heal these masters first, while the record names the package that is known to work.
            if all(plane.is_paused(master.id) for master in unhealthy):
                return wait_for_annotation(f"healing of master {describe_masters(unhealthy)} is held")
            return self._wait(f"{describe_masters(unhealthy)} must become healthy first")
        return self._act(StepKind.RUN_STAGE, seconds=60 * _MINUTES.get(kind, _DEFAULT_MINUTES))

    def _find_fatal_error(self) -> str:
        """Return the error that stops the change; empty while the action should be retried."""
        position = self.change.position
        # A rejected request is retried until the user removes the cause, except in RewriteSecrets: each
        # attempt rewrites all Secrets, and an admission policy may protect one permanently.
        retries_refusals = self.stage.kind is not StageKind.REWRITE_SECRETS
        awaits_user = retries_refusals and self.plane.last_refusal(position, StepKind.RUN_STAGE)
        if self.change.phase is ChangePhase.STOPPING or awaits_user:
            return ""
        attempts = self.plane.memory.tried(position, (StepKind.RUN_STAGE,))
        counted = (attempt for attempt in attempts if not (retries_refusals and attempt.refusal))
        failures = sum(attempt.outcome is Outcome.FAILED for attempt in counted)
        # Do not retry UpdateStack: each attempt with a wrong allow-list locks clients out for a minute.
        limit = 1 if self.stage.kind is StageKind.UPDATE_STACK else MAX_TRIES
        return self.plane.last_error(position, StepKind.RUN_STAGE) if failures >= limit else ""

    def _act(self, step: StepKind, seconds: int | None = None) -> Act:
        target, reason = Target(stage=self.change.position), self.change.describe()
        return Act(step=step, target=target, title=self.stage.title, reason=reason, seconds=seconds)

    def _stop(self, why: str, template: Template | None = None) -> Act:
        return self._act(StepKind.STOP_CHANGE).model_copy(update={"reason": why, "template": template})

    def _wait(self, why: str) -> Wait:
        # Omit the title if the message would be truncated, which could cut off the name of a volume claim.
        with_title = f"{self.stage.title}: {why}"
        message = with_title if len(with_title) <= MAX_TEXT_LENGTH else why
        return Wait(message=message, reason_code=Reason.CHANGE_RUNNING)
