"""The evidence on whether etcd's quorum is lost for good.

The quorum counts as lost only if too few voters still have a machine and data, or the recorded remediations
of the others had no effect. A source that does not respond proves nothing.
"""

from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import quorum, voters
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.overload import is_responsive
from wdrip.planning.facts.remediation import (
    describe_remediations,
)
from wdrip.planning.facts.topology import Master, describe_masters, instance_of, runs_on

LOST_AFTER = timedelta(minutes=2)
"""How long too few voters must be left before the quorum counts as lost."""


START_TIMEOUT = timedelta(minutes=30)
"""How long a stopped machine must fail to start before its data counts as lost: a zone may be out of stock
for a while."""


_REMEDIATIONS = (StepKind.RESTART_SERVICES, StepKind.REBOOT)


_HEALTH = {Health.HEALTHY: "healthy", Health.UNHEALTHY: "not healthy", Health.UNKNOWN: "not responding"}


class QuorumEvidence:
    """What is known about each voter during an outage."""

    def __init__(self, plane: ControlPlane, *, listed: bool, quorum_holds: bool) -> None:
        self._plane = plane
        self._at = plane.at
        self._masters = plane.masters
        self._quorum_holds = quorum_holds
        self._members_listed = listed
        """True if a master has just listed the members; otherwise they are the last known ones."""
        self._down_since = plane.since(symptoms.API_DOWN) or plane.at

    def _lost_after_remediations(self) -> QuorumLost | None:
        """Return QuorumLost if too few voters are left; otherwise None.

        A voter is lost if it cannot come back, or if it is still unhealthy after a restart and a reboot.
        """
        members = voters(self._plane.members)
        exhausted = [
            master
            for master in self._possible_voters()
            if not master.etcd_healthy and self._has_tried_everything(master) and not self._is_excused(master)
        ]
        paused = (master for master in self._surviving_voters() if self._plane.is_paused(master.id))
        if not all(map(self._reports_own_status, paused)):
            # No remediation has run on the paused master, and it may be the peer that the others lack.
            exhausted = [master for master in exhausted if not self._reports_own_status(master)]
        # A machine that has only just disappeared does not count: ECS may list it again.
        lost_count = sum(
            bool(self._why_lost(member)) for member in members if not self._has_just_gone(member)
        )
        lost_count += len(exhausted)
        remaining = self._voter_count - lost_count
        if remaining >= quorum(self._voter_count):
            return None
        steps = " and ".join(step.value for step in _REMEDIATIONS)
        tried = f"; {steps} of {describe_masters(exhausted)} had no effect" if exhausted else ""
        # Masters that do not respond may still serve clients. Name them if they could complete a quorum.
        unresponsive = [master.id for master in exhausted if not self._is_confirmed_unhealthy(master)]
        silent_could_form_quorum = remaining + len(unresponsive) >= quorum(self._voter_count)
        lost = self._quorum_lost(self._describe_survivors(remaining, self._voter_count) + tried)
        return lost.model_copy(update={"silent": tuple(unresponsive)}) if silent_could_form_quorum else lost

    def _possible_voters(self) -> list[Master]:
        """Return the running masters that can restore the quorum."""
        return [master for master in self._surviving_voters() if master.running]

    def _surviving_voters(self) -> list[Master]:
        """Return the voters that are not lost, even if they are stopped; all masters if no voter is known."""
        members_known = bool(self._plane.members)
        return [
            master
            for master in self._masters
            if (master.is_voter or not members_known)
            and (master.member is None or not self._why_lost(master.member))
        ]

    def _is_excused(self, master: Master) -> bool:
        """True if the master is overloaded, or works and only lacks peers that are."""
        overloaded = self._plane.overloaded
        lacks_peers = not self._quorum_holds and self._reports_own_status(master)
        works = lacks_peers or is_responsive(self._plane.memory, master.id)
        return master.id in overloaded or (bool(overloaded) and works)

    def _responds(self, master: Master) -> bool:
        return master.id in self._plane.observation.responding_masters

    def _reports_own_status(self, master: Master) -> bool:
        """True if the master's etcd reports its own status, so that it only lacks peers."""
        return self._members_listed and master.member is not None and master.member.revision is not None

    def _is_only_master_down(self) -> bool:
        """True if the cluster has a single master, and its API server is unhealthy.

        False if the cloud rejects commands for the master, because wdrip could not query its etcd then.
        """
        observation = self._plane.observation
        if not voters(self._plane.members) and observation.lookup_failure:
            # While no voter is known, a machine that could not be looked up may be another master.
            return False
        has_one_voter = len(self._possible_voters()) == 1 and self._voter_count == 1
        return has_one_voter and observation.api is Health.UNHEALTHY and not self._command_error

    def _may_have_quorum(self) -> bool:
        """True if etcd may have a quorum, counting every voter that is not known to be unhealthy.

        An isolated member reports all others as unhealthy, so only a master's report about itself is trusted.
        """
        if self._quorum_holds:
            return True
        if self._is_only_master_down():
            return False
        all_voters = voters(self._plane.members)
        unhealthy = [master for master in self._possible_voters() if self._is_confirmed_unhealthy(master)]
        lost_count = sum(bool(self._why_lost(member)) for member in all_voters)
        return self._voter_count - lost_count - len(unhealthy) >= quorum(self._voter_count)

    @property
    def _command_error(self) -> str:
        """Why the cloud rejected the commands for the masters; empty if a master listed the members."""
        return "" if self._members_listed else self._plane.observation.commands_refused

    @property
    def _voter_count(self) -> int:
        """The number of voters, or of masters if no voter is known."""
        return len(voters(self._plane.members)) or len(self._masters)

    def _is_confirmed_unhealthy(self, master: Master) -> bool:
        """True if the machine responds but its etcd does not."""
        if not self._responds(master):
            return False
        # If no master listed the members, this master's etcd has not answered either.
        return not self._members_listed or (
            master.member is not None and master.member.health is Health.UNHEALTHY
        )

    def _has_tried_everything(self, master: Master) -> bool:
        """True if every remediation that preserves the master's data was tried during this outage."""
        return all(self._was_tried(master, remediation, self._down_since) for remediation in _REMEDIATIONS)

    def _was_tried(self, master: Master, remediation: StepKind, since: datetime) -> bool:
        """True if an attempt of the remediation began after `since`.

        Earlier attempts do not count, because they may have caused the outage. A failed restart counts, so
        that a reboot follows. A reboot that the cloud rejected does not count.
        """
        return any(
            remediation is StepKind.RESTART_SERVICES or attempt.outcome is Outcome.DONE
            for attempt in self._plane.memory.tried(master.id, (remediation,), since)
            if attempt.started >= since
        )

    def _why_lost(self, member: EtcdMember) -> str:
        """Return why the voter cannot come back; empty if it can."""
        if member.data_missing:
            return "its data is gone"
        if not member.started:
            return "it never started"
        master = next((master for master in self._masters if runs_on(member, master.machine)), None)
        if master is None:
            return "its machine is gone"
        return "its machine cannot be started" if self._cannot_start(master) else ""

    def _gone_since(self, member: EtcdMember) -> datetime | None:
        """Return since when the voter's machine is missing; None if ECS lists it, or never did."""
        return self._plane.since(symptoms.GONE, instance_of(member.name))

    def _has_just_gone(self, member: EtcdMember) -> bool:
        since = self._gone_since(member)
        return since is not None and self._at - since < LOST_AFTER

    def _cannot_start(self, master: Master) -> bool:
        """True if every attempt to start the stopped machine has failed, for at least START_TIMEOUT."""
        if master.running or not self._plane.has_given_up(master.id, StepKind.START_MACHINE):
            return False
        tried = self._plane.recent_attempts(master.id, StepKind.START_MACHINE)
        failed = tried[-self._plane.count_failures(master.id, StepKind.START_MACHINE) :]
        return self._at - failed[0].finished >= START_TIMEOUT

    def _quorum_lost(self, reason: str) -> QuorumLost:
        evidence = [self._describe_member(member) for member in voters(self._plane.members)]
        if not evidence:
            evidence = [f"{master.id}: {self._describe_health(master)}" for master in self._masters]
        return QuorumLost(
            reason=f"etcd has lost its quorum: {reason}",
            evidence=tuple(evidence) or ("no member is known and no master's machine exists",),
        )

    def _describe_survivors(self, survivors: int, total: int) -> str:
        """Say how many voters can come back; for a single one, say what happened to it."""
        all_voters = voters(self._plane.members)
        if len(all_voters) == 1 and (why := self._why_lost(all_voters[0])):
            return f"its only member cannot come back ({why})"
        return f"{survivors} of {total} voting members can come back, {quorum(total)} needed"

    def _describe_member(self, member: EtcdMember) -> str:
        name = member.name or member.id
        if why_lost := self._why_lost(member):
            return f"{name}: {why_lost}"
        master = next(master for master in self._masters if runs_on(member, master.machine))
        return f"{name}: {self._describe_health(master)}"

    def _describe_health(self, master: Master) -> str:
        health = master.member.health if master.member is not None else Health.UNKNOWN
        tried = describe_remediations(self._plane.memory, master.id, self._at, self._down_since)
        state = f"{_HEALTH[health]}, machine {master.machine.status} {tried}".rstrip()
        restart = self._plane.memory.last(master.id, StepKind.RESTART_SERVICES)
        # The detail may name a cause that no remediation fixes, such as a full disk.
        return f"{state}; {restart.detail}" if tried and restart is not None and restart.detail else state

    def check_quorum_loss(self) -> Wait | QuorumLost | None:
        """Return QuorumLost if too few voters can return, or a wait until that is confirmed."""
        if self._quorum_holds:
            return None
        all_voters = voters(self._plane.members)
        survivors = [member for member in all_voters if not self._why_lost(member)]
        # If no voter is known, any existing master may still have the data.
        can_regain_quorum = len(survivors) >= quorum(len(all_voters)) if all_voters else bool(self._masters)
        if can_regain_quorum:
            return None
        since = max([self._down_since, *filter(None, map(self._gone_since, all_voters))])
        if self._at - since < LOST_AFTER:
            message = f"etcd has no quorum: {self._describe_survivors(len(survivors), len(all_voters))}"
            return Wait(message=message, until=since + LOST_AFTER, reason_code=Reason.QUORUM_AT_RISK)
        return self._quorum_lost(self._describe_survivors(len(survivors), len(all_voters)))
