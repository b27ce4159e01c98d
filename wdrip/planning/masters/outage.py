"""What to do when the whole control plane does not answer: repair what can be repaired, never restore a
backup.

The quorum counts as lost only on evidence: too few voters have both machine and data left, or the remedies
tried on the others are on record and had no effect. A silent source is evidence of nothing.
"""

from dataclasses import replace
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.consistency import describe_corrupt_alarm
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum, quorum, voters
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import (
    CONFIRM_AFTER,
    GRACE_PERIODS,
    UNHEALTHY_AFTER,
    describe_remediations,
)
from wdrip.planning.healing.retries import RECENT
from wdrip.planning.masters.backends import remove_unhealthy_backends
from wdrip.planning.topology import Master, belongs, in_words, instance_of

LOST_AFTER = timedelta(minutes=2)
"""How long the lists must agree that too few voters are left before wdrip believes it."""

SILENT = Reason.CONTROL_PLANE_SILENT
"""Condition of a cluster that cannot be judged because too many of its parts do not answer."""

COMMANDS_REFUSED = "CommandsRefused"
"""Condition of a cluster whose masters cannot be asked because the cloud takes no commands for them."""

MOST_REBOOTS = 3
"""Reboots of one master within an hour; one that hangs repeatedly does not recover by more."""

START_TIMEOUT = timedelta(minutes=30)
"""How long a stopped machine must refuse to start before its data counts as lost: a zone may be out of stock
for a while."""

_REMEDIES = (StepKind.RESTART_SERVICES, StepKind.REBOOT)


def plan_control_plane(plane: ControlPlane) -> Act | Wait | Settled | QuorumLost:
    """The next step towards an API server that answers, or the verdict that the quorum is lost.

    Settled when the API server answers and etcd has its quorum. A ready API server has queried etcd: while it
    answers, etcd has its quorum, whatever is known of its members, and nothing is lost. Without quorum every
    remedy except a fresh disk is safe: a restart costs nothing that is not already lost, and the data stays.
    But of several masters, only those that show some sign are touched: silent ones may still serve.
    """
    if (corrupt := plan_corrupt(plane)) is not None:
        return corrupt
    listed = plane.observation.members is not None
    quorate = has_quorum(plane.members)
    if quorate and plane.observation.api is Health.HEALTHY:
        return Settled()
    outage = _Outage(plane if listed else _remembering(plane), listed=listed, quorate=quorate)
    if plane.observation.api is Health.HEALTHY:
        return outage.started() or outage.unclear()
    return (
        outage.started()
        or outage.lost()
        or outage.reachable()
        or outage.refused()
        or outage.restarted()
        or outage.rebooted()
        or outage.exhausted()
        or outage.silent()
    )


def plan_corrupt(plane: ControlPlane) -> Wait | None:
    """The wait while etcd's alarm CORRUPT is raised; None when it is not.

    No restart clears it, and most members may have all the data, which a recovery would lose. Silence does
    not end it: a person may have stopped etcd to repair it.
    """
    if alarm := describe_corrupt_alarm(plane.members or plane.memory.last_members):
        return Wait(message=alarm, until=plane.at + timedelta(minutes=1), reason_code=Reason.ETCD_CORRUPT)
    return None


def plan_split(plane: ControlPlane) -> Wait | None:
    """The wait while the masters form two clusters of etcd; None when they do not.

    Each has writes that the other lacks, and the API server answers for either of them.
    """
    if not (masters := plane.observation.split):
        return None
    reason = (
        f"{masters} belong to two clusters of etcd that both take writes; wdrip changes nothing until you "
        "release the machines of the side whose data you give up (`etcdctl member list` shows the sides)"
    )
    return Wait(message=reason, until=plane.at + timedelta(minutes=1), reason_code=Reason.ETCD_SPLIT)


def _remembering(plane: ControlPlane) -> ControlPlane:
    """With the last known members; their present health is unknown."""
    members = tuple(
        each.model_copy(update={"health": Health.UNKNOWN, "leader": False})
        for each in plane.memory.last_members
    )
    return replace(plane, observation=plane.observation.model_copy(update={"members": members}))


class _Outage:
    def __init__(self, plane: ControlPlane, *, listed: bool, quorate: bool) -> None:
        self._plane = plane
        self._at = plane.at
        self._masters = plane.masters
        self._quorate = quorate
        self._listed = listed
        """Whether a master has just listed the members; otherwise they come from memory."""
        self._since = plane.since(symptoms.API_DOWN) or plane.at

    def started(self) -> Act | Wait | None:
        """Start stopped machines, one after the other."""
        held: Wait | None = None
        for master in self._masters:
            if master.machine.status in ("Pending", "Starting", "Stopping"):
                reason = f"{master.id} is {master.machine.status}"
                held = held or Wait(message=reason, until=self._at + timedelta(seconds=30))
            if master.machine.status != "Stopped" or self._does_not_start(master):
                continue
            stopped = self._plane.since(symptoms.STOPPED, master.id) or self._at
            until = self._plane.pause_until(master.id, StepKind.START_MACHINE)
            if self._at - stopped < CONFIRM_AFTER:
                held = held or Wait(message=f"{master.id} is stopped", until=stopped + CONFIRM_AFTER)
            elif until is not None:
                last = self._plane.memory.last(master.id, StepKind.START_MACHINE)
                why = last.detail if last is not None else ""
                reason = f"{master.id} could not be started and will be retried: {why or 'no reason given'}"
                held = held or Wait(message=reason, until=until)
            else:
                return master.act(StepKind.START_MACHINE, f"{master.id} is stopped and {self._trouble()}")
        return held

    def unclear(self) -> Wait:
        """The API server answers, so etcd has its quorum, but its members could not be queried."""
        return Wait(
            message=f"the API server answers, but no etcd quorum could be observed ({self._trouble()}); "
            "check whether the masters' Cloud Assistants answer",
            reason_code=Reason.COMMANDS_REFUSED if self._refusal else Reason.ETCD_UNKNOWN,
        )

    def lost(self) -> Wait | QuorumLost | None:
        """The verdict, or the wait for it, when too few voters can come back."""
        if self._quorate:
            return None
        votes = voters(self._plane.members)
        alive = [each for each in votes if not self._beyond_return(each)]
        enough = len(alive) >= quorum(len(votes)) if votes else bool(self._masters)
        if enough:
            return None
        since = max([self._since, *filter(None, map(self._gone_since, votes))])
        if self._at - since < LOST_AFTER:
            reason = f"{len(alive)} of {len(votes)} voters can come back, {quorum(len(votes))} are needed"
            return Wait(message=reason, until=since + LOST_AFTER, reason_code=Reason.QUORUM_AT_RISK)
        return self._verdict(f"{len(alive)} of {len(votes)} voters can come back")

    def reachable(self) -> Act | None:
        """Put the masters that can serve behind the load balancer when none of them is there, or when one
        whose member is unhealthy is: this may be the only fault."""
        backends = self._plane.observation.backends
        able = tuple(each.id for each in self._masters if each.running and each.votes and each.etcd_healthy)
        if not self._quorate or backends is None or not able:
            return None
        if set(able) & set(backends):
            return remove_unhealthy_backends(self._plane)
        reason = "no master with a healthy etcd is behind the load balancer"
        return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=able), reason=reason)

    def refused(self) -> Wait | None:
        """Do nothing when only wdrip cannot query the API server, unless etcd is observed to be unhealthy."""
        if self._plane.observation.api is not Health.UNKNOWN or (self._suspects() and not self._quorate):
            return None
        why = self._plane.observation.api_failure or "no reason given"
        etcd = "etcd has its quorum" if self._quorate else self._trouble()
        return Wait(
            message=f"the API server could not be queried: {why}; wdrip restarts nothing for that ({etcd})",
            until=self._at + timedelta(minutes=1),
            reason_code=Reason.API_UNKNOWN,
        )

    def restarted(self) -> Act | Wait | None:
        """Restart the services on every master that may be the cause."""
        if self._at - self._since < UNHEALTHY_AFTER:
            return Wait(
                message=self._trouble(),
                until=self._since + UNHEALTHY_AFTER,
                reason_code=Reason.API_UNREACHABLE,
            )
        return self._apply(StepKind.RESTART_SERVICES)

    def rebooted(self) -> Act | Wait | None:
        """Reboot masters whose member is not healthy. While etcd has its quorum, none is rebooted: an API
        server that does not answer although etcd does may only be unreachable, and nothing destructive helps
        then."""
        return None if self._may_serve() else self._apply(StepKind.REBOOT)

    def exhausted(self) -> Wait | QuorumLost | None:
        """Whether too few voters are left on which anything can be tried."""
        if not self._quorate:
            return self._without_effect()
        tried = [
            each.finished
            for master in self._masters
            for each in self._plane.memory.tried(master.id, (StepKind.RESTART_SERVICES,), self._at - RECENT)
        ]
        return Wait(
            message="etcd is healthy, but the API server does not answer, even after a restart of services; "
            "check the load balancer and kubelet's log on a master, or run `wdrip recover`",
            until=min(tried, default=self._at) + RECENT,
            reason_code=Reason.API_UNREACHABLE,
        )

    def silent(self) -> Wait:
        """Too little is known to act: the masters may serve while only the connections to them are broken."""
        return Wait(
            message=f"{self._trouble()}; silence does not prove a loss, so wdrip waits for an answer. Check "
            "the masters in the ECS console and the cloud's status; `wdrip recover` offers a recovery",
            until=self._at + timedelta(minutes=1),
            reason_code=Reason.COMMANDS_REFUSED if self._refusal else Reason.CONTROL_PLANE_SILENT,
        )

    def _apply(self, remedy: StepKind) -> Act | Wait | None:
        left = [each for each in self._suspects() if not self._spent(each, remedy)]
        until = self._given_time(remedy)
        # One reboot after the other; services restart side by side.
        if until is not None and (remedy is StepKind.REBOOT or not left):
            reason = f"{self._trouble()}; waiting for {remedy.value} to take effect"
            return Wait(message=reason, until=until, reason_code=Reason.API_UNREACHABLE)
        paused: list[Wait] = []
        for master in left:
            pause = self._paused(master, remedy)
            if pause is None:
                return master.act(remedy, self._trouble())
            paused.append(pause)
        return paused[0] if paused and self._without_effect() is None else None

    def _paused(self, master: Master, remedy: StepKind) -> Wait | None:
        """Why the remedy must wait on the master; None when it need not."""
        last = self._plane.memory.last(master.id, remedy)
        until = self._plane.pause_until(master.id, remedy)
        if until is not None and last is not None:
            why = f"{remedy.value} of {master.id} failed and will be retried: {last.detail}"
            return Wait(message=f"{self._trouble()}; {why}", until=until, reason_code=Reason.API_UNREACHABLE)
        tried = self._plane.memory.tried(master.id, (remedy,), self._at - RECENT)
        done = [each for each in tried if each.outcome is Outcome.DONE]
        if remedy is StepKind.REBOOT and len(done) >= MOST_REBOOTS:
            why = f"{master.id} was rebooted {len(done)} times within an hour; check its console"
            until = done[-MOST_REBOOTS].finished + RECENT
            return Wait(message=f"{self._trouble()}; {why}", until=until, reason_code=Reason.THROTTLED)
        return None

    def _given_time(self, remedy: StepKind) -> datetime | None:
        """Until when wdrip waits for the last such remedy on any master to take effect; None when it does
        not."""
        tried = (self._plane.memory.tried(each.id, (remedy,), self._at - RECENT) for each in self._masters)
        done = [each.finished for on in tried for each in on if each.outcome is Outcome.DONE]
        until = max(done) + GRACE_PERIODS[remedy] if done else self._at
        return until if until > self._at else None

    def _spent(self, master: Master, remedy: StepKind) -> bool:
        """Whether the remedy was tried since the API server stopped answering, and not too long ago."""
        return self._tried(master, remedy, max(self._since, self._at - RECENT))

    def _tried(self, master: Master, remedy: StepKind, since: datetime) -> bool:
        """A failed restart is followed by a reboot. A reboot that the cloud refused does not count, and one
        that began before the outage may be its cause."""
        tried = [
            each for each in self._plane.memory.tried(master.id, (remedy,), since) if each.started >= since
        ]
        return any(remedy is StepKind.RESTART_SERVICES or each.outcome is Outcome.DONE for each in tried)

    def _without_effect(self) -> QuorumLost | None:
        """The verdict, when the recorded remedies left too few voters."""
        votes = voters(self._plane.members)
        exhausted = [each for each in self._voting() if not each.etcd_healthy and self._exhausted(each)]
        # Nothing was tried on a machine that could not be observed.
        hopeless = sum(bool(self._beyond_return(each)) for each in votes if not self._just_gone(each))
        hopeless += len(exhausted)
        left = self._total - hopeless
        if left >= quorum(self._total):
            return None
        steps = " and ".join(step.value for step in _REMEDIES)
        tried = f"; {steps} of {in_words(exhausted)} were without effect" if exhausted else ""
        silent = [each.id for each in exhausted if not self._seen_ill(each)]
        needed = left + len(silent) >= quorum(self._total)
        lost = self._verdict(f"{left} of {self._total} voters can come back{tried}")
        return lost.model_copy(update={"silent": tuple(silent)}) if needed else lost

    def _voting(self) -> list[Master]:
        """Masters that may restore the quorum: voters that run, or every running master when no voter is
        known."""
        known = bool(self._plane.members)
        return [
            each
            for each in self._masters
            if each.running
            and (each.votes or not known)
            and (each.member is None or not self._beyond_return(each.member))
        ]

    def _suspects(self) -> list[Master]:
        """Masters that may be the cause and may be touched, the likeliest first: machines that do not answer,
        then those whose etcd does not even report its own status."""
        if self._quorate:
            return [each for each in self._masters if each.running]
        ill = [each for each in self._voting() if not each.etcd_healthy]
        if self._may_serve():
            ill = [each for each in ill if self._seen_ill(each)]
        return sorted(
            ill, key=lambda each: (each.id in self._plane.observation.responding_masters, self._tells(each))
        )

    def _tells(self, master: Master) -> bool:
        """Whether its etcd reports its own status, so that it lacks other members and is not at fault
        itself."""
        return self._listed and master.member is not None and master.member.revision is not None

    def _may_serve(self) -> bool:
        """Whether etcd may have its quorum, counting voters that no source able to know reports unhealthy.

        An isolated member reports all others as unhealthy; so a master is judged only by its own machine. A
        single master has no other source, and counts as down when it is silent on every channel, unless the
        cloud did not even ask it.
        """
        if self._quorate:
            return True
        votes = voters(self._plane.members)
        # While no voter is known, a machine that could not be looked up may be another master.
        only = len(self._voting()) == 1 == self._total and (
            votes or not self._plane.observation.lookup_failure
        )
        if self._plane.observation.api is Health.UNHEALTHY and only and not self._refusal:
            return False
        ill = [each for each in self._voting() if self._seen_ill(each)]
        gone = sum(bool(self._beyond_return(each)) for each in votes)
        return self._total - gone - len(ill) >= quorum(self._total)

    @property
    def _refusal(self) -> str:
        """Why the cloud did not ask the masters; empty when one has listed the members all the same."""
        return "" if self._listed else self._plane.observation.commands_refused

    @property
    def _total(self) -> int:
        """How many voters there are, as far as is known."""
        return len(voters(self._plane.members)) or len(self._masters)

    def _seen_ill(self, master: Master) -> bool:
        """Whether its own machine answers but etcd on it does not."""
        if master.id not in self._plane.observation.responding_masters:
            return False
        return not self._listed or (master.member is not None and master.member.health is Health.UNHEALTHY)

    def _exhausted(self, master: Master) -> bool:
        """Whether every remedy that keeps its data has been tried since the API server stopped answering."""
        return all(self._tried(master, remedy, self._since) for remedy in _REMEDIES)

    def _trouble(self) -> str:
        if self._quorate:
            return "the API server does not answer"
        if self._refusal:
            return f"the cloud takes no commands for the masters: {self._refusal}"
        running = [each.id for each in self._masters if each.running]
        silent = [each for each in running if each not in self._plane.observation.responding_masters]
        heard = [each for each in running if each in self._plane.observation.responding_masters]
        away = [] if self._plane.observation.api is Health.HEALTHY else ["the API server"]
        if silent:
            away.append(f"Cloud Assistant and etcd of {', '.join(silent)}")
        if heard and not self._listed:
            away.append(f"etcd of {', '.join(heard)}")
        words = [f"no answer from {'; '.join(away)}"] if away else []
        if self._listed:
            words.insert(0, f"etcd has no quorum: {describe_quorum(self._plane.members)}")
        return "; ".join(words) or "no master runs"

    def _beyond_return(self, member: EtcdMember) -> str:
        """Why the voter cannot come back; empty when it can."""
        if member.data_missing:
            return "its data is gone"
        if not member.started:
            return "it never started"
        master = next((each for each in self._masters if belongs(member, each.machine)), None)
        if master is None:
            return "its machine is gone"
        return "its machine does not start" if self._does_not_start(master) else ""

    def _gone_since(self, member: EtcdMember) -> datetime | None:
        """Since when the voter's machine is no longer listed; None when it is, or was never seen."""
        return self._plane.since(symptoms.GONE, instance_of(member.name))

    def _just_gone(self, member: EtcdMember) -> bool:
        since = self._gone_since(member)
        return since is not None and self._at - since < LOST_AFTER

    def _does_not_start(self, master: Master) -> bool:
        """Whether every start of the stopped machine has failed, for long enough."""
        if master.running or not self._plane.has_given_up(master.id, StepKind.START_MACHINE):
            return False
        tried = self._plane.memory.tried(master.id, (StepKind.START_MACHINE,), self._at - RECENT)
        failed = tried[-self._plane.failures(master.id, StepKind.START_MACHINE) :]
        return self._at - failed[0].finished >= START_TIMEOUT

    def _verdict(self, reason: str) -> QuorumLost:
        evidence = [self._evidence(each) for each in voters(self._plane.members)]
        if not evidence:
            evidence = [f"{each.id}: {self._health_in_words(each)}" for each in self._masters]
        return QuorumLost(
            reason=f"etcd has lost its quorum: {reason}",
            evidence=tuple(evidence) or ("no member is known and no master's machine exists",),
        )

    def _evidence(self, member: EtcdMember) -> str:
        """The voter's present state."""
        name = member.name or member.id
        if gone := self._beyond_return(member):
            return f"{name}: {gone}"
        master = next(each for each in self._masters if belongs(member, each.machine))
        return f"{name}: {self._health_in_words(master)}"

    def _health_in_words(self, master: Master) -> str:
        how = {Health.HEALTHY: "healthy", Health.UNHEALTHY: "not healthy", Health.UNKNOWN: "does not answer"}
        health = master.member.health if master.member is not None else Health.UNKNOWN
        tried = describe_remediations(self._plane.memory, master.id, self._at, self._since)
        words = f"{how[health]}, machine {master.machine.status} {tried}".rstrip()
        restart = self._plane.memory.last(master.id, StepKind.RESTART_SERVICES)
        # It may say what no remedy cures, such as a full disk.
        return f"{words}; {restart.detail}" if tried and restart is not None and restart.detail else words
