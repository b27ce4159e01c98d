"""When the whole control plane is down: repair what can be repaired, but never restore a backup."""

from dataclasses import replace
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.corrupt_alarm import describe_corrupt_alarm
from wdrip.planning.facts.remediation import (
    CONFIRM_AFTER,
    GRACE_PERIODS,
    UNHEALTHY_AFTER,
)
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.system_events import DEBT, describe_lock
from wdrip.planning.facts.topology import Master
from wdrip.planning.gates.overload import wait_for_overload
from wdrip.planning.healing.masters import remove_unhealthy_backends
from wdrip.planning.healing.quorum_loss import (
    QuorumEvidence,
)

MAX_REBOOTS = 3
"""Reboots of one master per hour; more do not help a machine that keeps hanging."""


def plan_control_plane(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """Return the next step towards a working API server; Settled if the API server and etcd are healthy.

    Returns QuorumLost if the quorum cannot be restored. A ready API server has queried etcd, which proves
    that there is a quorum. Without a quorum, every remediation except a new disk is safe, because the data
    stays. With several masters, only those known to be unhealthy are restarted: a master that does not
    respond to wdrip may still be serving. An overloaded master is never restarted.
    """
    if (corrupt := plan_corrupt(plane)) is not None:
        return corrupt
    listed = plane.observation.members is not None
    quorum_holds = has_quorum(plane.members)
    if quorum_holds and plane.observation.api is Health.HEALTHY:
        return Settled()
    outage = _Outage(
        plane if listed else _with_last_known_members(plane), listed=listed, quorum_holds=quorum_holds
    )
    if plane.observation.api is Health.HEALTHY:
        return outage.start_stopped() or outage.wait_if_overloaded() or outage.wait_for_members()
    return (
        outage.start_stopped()
        or outage.check_quorum_loss()
        or outage.correct_backends()
        or outage.wait_if_query_failed()
        or outage.restart_services()
        or outage.reboot()
        or outage.check_remediations_failed()
        or outage.wait_if_overloaded()
        or outage.wait_for_response()
    )


def plan_corrupt(plane: ControlPlane) -> Wait | None:
    """Return a wait while etcd's CORRUPT alarm is raised.

    No restart clears it, and most members may have all the data, which a recovery would lose. The wait
    continues if etcd stops responding: a user may have stopped it for the repair.
    """
    if alarm := describe_corrupt_alarm(plane.members or plane.memory.last_members, plane.config.clusterid):
        return Wait(message=alarm, until=plane.at + timedelta(minutes=1), reason_code=Reason.ETCD_CORRUPT)
    return None


def plan_split(plane: ControlPlane) -> Wait | None:
    """Return a wait while the masters form two etcd clusters.

    Each has writes that the other lacks, and a request to the API server may reach either.
    """
    if not (masters := plane.observation.split):
        return None
    message = (
        f"{masters} belong to two etcd clusters that both accept writes (split brain); "
        "wdrip changes nothing until you delete, in ECS, the side whose data you can discard, "
        "with its local volumes; the shorter `etcdctl member list` names one side"
    )
    return Wait(message=message, until=plane.at + timedelta(minutes=1), reason_code=Reason.ETCD_SPLIT)


def _with_last_known_members(plane: ControlPlane) -> ControlPlane:
    """Return the plane with the last known members, whose current health is unknown."""
    members = tuple(
        member.model_copy(update={"health": Health.UNKNOWN, "leader": False})
        for member in plane.memory.last_members
    )
    return replace(plane, observation=plane.observation.model_copy(update={"members": members}))


class _Outage(QuorumEvidence):
    """The checks and remediations of `plan_control_plane`. Each returns None to let the next one decide."""

    def start_stopped(self) -> Act | Wait | None:
        """Start stopped machines, one at a time.

        A machine that is locked for an overdue payment is not started. Failed starts would make its data
        count as lost, although a payment brings the machine back.
        """
        locked = [master.id for master in self._masters if master.machine.lock == DEBT and not master.running]
        wait: Wait | None = None
        if locked:
            again = self._at + timedelta(minutes=1)
            wait = Wait(message=describe_lock(locked, DEBT), until=again, reason_code=Reason.MACHINE_LOCKED)
        for master in self._masters:
            if self._plane.is_paused(master.id) or master.id in locked:
                continue
            decision = self._plan_start(master)
            if isinstance(decision, Act):
                return decision
            wait = wait or decision
        return wait

    def _plan_start(self, master: Master) -> Act | Wait | None:
        """Return the step that starts the master, or a wait; None if it is running or cannot be started."""
        if master.machine.status in ("Pending", "Starting", "Stopping"):
            message = f"{master.id} is {master.machine.status}"
            return Wait(message=message, until=self._at + timedelta(seconds=30))
        if master.machine.status != "Stopped" or self._cannot_start(master):
            return None
        stopped_since = self._plane.since(symptoms.STOPPED, master.id) or self._at
        retry_at = self._plane.pause_until(master.id, StepKind.START_MACHINE)
        if self._at - stopped_since < CONFIRM_AFTER:
            return Wait(message=f"{master.id} is stopped", until=stopped_since + CONFIRM_AFTER)
        if retry_at is not None:
            why = self._plane.last_error(master.id, StepKind.START_MACHINE)
            message = f"{master.id} could not be started and will be retried: {why}"
            return Wait(message=message, until=retry_at)
        return master.act(StepKind.START_MACHINE, f"{master.id} is stopped and {self._describe_outage()}")

    def wait_for_members(self) -> Wait:
        """Return the wait for etcd members that cannot be queried although the API server is healthy."""
        return Wait(
            message="the API server responds, but no etcd quorum could be observed "
            f"({self._describe_outage()}); check Cloud Assistant on the masters",
            reason_code=Reason.COMMANDS_REFUSED if self._command_error else Reason.ETCD_UNKNOWN,
        )

    def correct_backends(self) -> Act | None:
        """Update the load balancer if no backend can serve, or if a backend's etcd member is unhealthy.

        Wrong backends may be the only cause of the outage.
        """
        backends = self._plane.observation.backends
        healthy = tuple(master.id for master in self._masters if master.is_healthy_voter)
        if not self._quorum_holds or backends is None or not healthy:
            return None
        if set(healthy) & set(backends):
            return remove_unhealthy_backends(self._plane)
        why = "no master with a healthy etcd is behind the load balancer"
        return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=healthy), reason=why)

    def wait_if_query_failed(self) -> Wait | None:
        """Wait if wdrip could not even query the API server, unless etcd is known to be unhealthy."""
        if self._plane.observation.api is not Health.UNKNOWN:
            return None
        if self._find_suspects() and not self._quorum_holds:
            return None
        why = self._plane.observation.api_failure or "no reason given"
        etcd = "etcd has its quorum" if self._quorum_holds else self._describe_outage()
        return Wait(
            message=f"the API server could not be queried: {why}; it may still work, so wdrip restarts "
            f"nothing ({etcd})",
            until=self._at + timedelta(minutes=1),
            reason_code=Reason.API_UNKNOWN,
        )

    def restart_services(self) -> Act | Wait | None:
        """Restart the services on every master that may be the cause."""
        until = self._plane.memory.not_before_resume(self._down_since) + UNHEALTHY_AFTER
        if self._at < until and (self._find_suspects() or not self._plane.overloaded):
            return Wait(message=self._describe_outage(), until=until, reason_code=Reason.API_UNREACHABLE)
        return self._plan_remediation(StepKind.RESTART_SERVICES)

    def reboot(self) -> Act | Wait | None:
        """Reboot masters whose member is unhealthy, unless etcd may have a quorum. With a quorum, the API
        server may only be unreachable from here, and nothing destructive helps."""
        checks = self._plane.observation.load_checks
        if any(check.is_spared and key not in self._plane.overloaded for key, check in checks.items()):
            # An overload has just ended. Its master was not queried, so its etcd may well be healthy.
            return Wait(message=self._describe_outage(), until=self._at, reason_code=Reason.API_UNREACHABLE)
        return None if self._may_have_quorum() else self._plan_remediation(StepKind.REBOOT)

    def check_remediations_failed(self) -> Wait | QuorumLost | None:
        """After all remediations, return a wait if etcd has a quorum, QuorumLost if it is lost, or None."""
        if not self._quorum_holds:
            return self._lost_after_remediations()
        restart_times = [
            attempt.finished
            for master in self._masters
            for attempt in self._plane.recent_attempts(master.id, StepKind.RESTART_SERVICES)
        ]
        return self.wait_if_overloaded() or Wait(
            message="etcd is healthy, but the API server is still down after a restart of services; check "
            "the load balancer and the kubelet's log on a master, or replace the masters from a backup with "
            f"`wdrip recover {self._plane.config.clusterid}`",
            until=min(restart_times, default=self._at) + RECENT,
            reason_code=Reason.API_UNREACHABLE,
        )

    def wait_if_overloaded(self) -> Wait | None:
        """Return the wait for the first overloaded master, if there is one."""
        overloaded = (master.id for master in self._masters if master.id in self._plane.overloaded)
        return next((wait_for_overload(self._plane, instance_id) for instance_id in overloaded), None)

    def wait_for_response(self) -> Wait:
        """Return the wait for masters that do not respond. Only the connections to them may be broken."""
        return Wait(
            message=f"{self._describe_outage()}; the masters may still be working, so wdrip waits. Check "
            "them in the ECS console, and the cloud's status; "
            f"`wdrip recover {self._plane.config.clusterid}` offers a recovery",
            until=self._at + timedelta(minutes=1),
            reason_code=Reason.COMMANDS_REFUSED if self._command_error else Reason.CONTROL_PLANE_SILENT,
        )

    def _plan_remediation(self, remediation: StepKind) -> Act | Wait | None:
        """Return the remediation for the next suspected master, or a wait; None if nothing is left to try."""
        remaining = [
            master
            for master in self._find_suspects()
            if not self._plane.is_paused(master.id) and not self._was_tried_recently(master, remediation)
        ]
        until = self._grace_until(remediation)
        # Masters reboot one at a time, but restart their services in parallel.
        if until is not None and (remediation is StepKind.REBOOT or not remaining):
            message = f"{self._describe_outage()}; waiting for {remediation.value} to take effect"
            return Wait(message=message, until=until, reason_code=Reason.API_UNREACHABLE)
        backoffs: list[Wait] = []
        for master in remaining:
            backoff = self._find_backoff(master, remediation)
            if backoff is None:
                return master.act(remediation, self._describe_outage())
            backoffs.append(backoff)
        # Do not wait for a retry if the quorum is already known to be lost: a later check reports that.
        return backoffs[0] if backoffs and self._lost_after_remediations() is None else None

    def _find_backoff(self, master: Master, remediation: StepKind) -> Wait | None:
        """Return why the remediation must wait on this master; None if it can run."""
        last = self._plane.memory.last(master.id, remediation)
        until = self._plane.pause_until(master.id, remediation)
        if until is not None and last is not None:
            why = f"{remediation.value} of {master.id} failed and will be retried: {last.detail}"
            return Wait(
                message=f"{self._describe_outage()}; {why}", until=until, reason_code=Reason.API_UNREACHABLE
            )
        done = self._completed_attempts(master, remediation)
        if remediation is StepKind.REBOOT and len(done) >= MAX_REBOOTS:
            why = f"{master.id} was rebooted {len(done)} times within an hour; check its console"
            until = done[-MAX_REBOOTS].finished + RECENT
            return Wait(
                message=f"{self._describe_outage()}; {why}", until=until, reason_code=Reason.THROTTLED
            )
        return None

    def _completed_attempts(self, master: Master, remediation: StepKind) -> list[Attempt]:
        attempts = self._plane.recent_attempts(master.id, remediation)
        return [attempt for attempt in attempts if attempt.outcome is Outcome.DONE]

    def _grace_until(self, remediation: StepKind) -> datetime | None:
        """Return when the grace period of this remediation on any master ends; None if it has ended."""
        finish_times = [
            attempt.finished
            for master in self._masters
            for attempt in self._completed_attempts(master, remediation)
        ]
        until = max(finish_times) + GRACE_PERIODS[remediation] if finish_times else self._at
        return until if until > self._at else None

    def _was_tried_recently(self, master: Master, remediation: StepKind) -> bool:
        """True if the remediation was tried during this outage, within the last hour, and after any pause."""
        since = self._plane.memory.not_before_resume(max(self._down_since, self._at - RECENT), master.id)
        return self._was_tried(master, remediation, since)

    def _find_suspects(self) -> list[Master]:
        """Return the masters to restart or reboot, the likeliest cause of the outage first."""
        if self._quorum_holds:
            return [master for master in self._masters if master.running and not self._is_excused(master)]
        unhealthy = [
            master
            for master in self._possible_voters()
            if not master.etcd_healthy and not self._is_excused(master)
        ]
        if self._may_have_quorum():
            unhealthy = [master for master in unhealthy if self._is_confirmed_unhealthy(master)]
        # Unresponsive machines come first, then those whose etcd does not report its own status.
        return sorted(
            unhealthy, key=lambda master: (self._responds(master), self._reports_own_status(master))
        )

    def _describe_outage(self) -> str:
        if self._quorum_holds:
            return "the API server is not responding"
        if self._command_error:
            return f"the cloud rejects commands for the masters: {self._command_error}"
        running = [master.id for master in self._masters if master.running]
        unresponsive = [id_ for id_ in running if id_ not in self._plane.observation.responding_masters]
        responding = [id_ for id_ in running if id_ in self._plane.observation.responding_masters]
        down = [] if self._plane.observation.api is Health.HEALTHY else ["the API server"]
        if unresponsive:
            down.append(f"Cloud Assistant and etcd of {', '.join(unresponsive)}")
        if responding and not self._members_listed:
            down.append(f"etcd of {', '.join(responding)}")
        parts = [f"no response from {'; '.join(down)}"] if down else []
        if self._members_listed:
            parts.insert(0, f"etcd has no quorum: {describe_quorum(self._plane.members)}")
        return "; ".join(parts) or "no master is running"
