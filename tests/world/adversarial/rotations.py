"""Rotations of the CAs and keys in the adversarial world: what users request, and the rules that hold."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta

from activities.reconcile.tasks import Pass
from starters.client.health import build_status
from starters.status import _exit_code
from tests.world.adversarial.changes import ChangeJudge, ChangeLoop, ChangeWorld, Request
from tests.world.adversarial.history import POOL, Event
from tests.world.adversarial.sources import HostileCluster, Source
from tests.world.adversarial.stalls import DETECTION, STALLED_AFTER
from tests.world.credentials import FIRST_TRUST, Interruption, accepted, can_connect
from tests.world.effects import Failures
from tests.world.machines import Host
from wdrip.errors import InvalidInput
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.rotation import Rotation, RotationAction, RotationPhase
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.rotation import plan_rotation

_UPDATE = StepKind.UPDATE_CREDENTIALS
_JOINS = StepKind.PROMOTE_MEMBER, StepKind.JOIN_CONTROL_PLANE

REACHABLE_AFTER = timedelta(minutes=5)
"""How long a machine must have taken commands again before wdrip must know that."""
TRIES = 3
"""A machine that fails this many updates in a row, although it takes commands, is broken."""


class RotationJudge(ChangeJudge):
    """Also knows the credentials of each machine."""

    def __init__(self, cluster: HostileCluster, record: Callable[[], ClusterRecord]) -> None:
        super().__init__(cluster, record)
        self._unreachable: dict[str, datetime] = {}
        """When no update could last have succeeded on a machine."""
        self._failures: Counter[str] = Counter()
        self._failed_in: dict[str, str] = {}
        """The stage in which an update of each machine has last failed."""
        self._retired: set[int] = set()

    def look(self) -> None:
        super().look()
        hosts = self.cluster.hosts.values()
        self._unreachable |= {host.id: self.cluster.now() for host in hosts if not self._takes_update(host)}

    def note(self, attempts: tuple[Attempt, ...]) -> None:
        super().note(attempts)
        for attempt in attempts:
            if attempt.step is _UPDATE and attempt.outcome is Outcome.DONE:
                del self._failures[attempt.subject]
            elif attempt.step is _UPDATE and (host := self.cluster.hosts.get(attempt.subject)):
                self._failures[host.id] += self._takes_update(host)
                self._failed_in[host.id] = change.position if (change := self.record().change) else ""

    def begin(self, act: Act) -> None:
        super().begin(act)
        if act.step is StepKind.FINISH_STAGE and self.record().stage_kind is StageKind.UPDATE_CREDENTIALS:
            # A worker node that was down before gets one attempt. It loses nothing, and catches up later.
            awaited = (host for host in self.cluster.workers(POOL) if not self._was_tried_while_down(host))
            reachable = filter(self._is_reachable, awaited)
            trust = self.record().rotation.trust
            behind = [host.id for host in (*self._members(), *reachable) if host.trust != trust]
            self._require(not behind, f"leaves {behind} behind", act)
        if act.step is StepKind.FINISH_STAGE:
            coming = [stage.trust for stage in self.record().change.remaining[1:2] if stage.trust]
            for trust in coming:
                dropped = accepted(self.cluster.bundle) - accepted(trust)
                users = [host.id for host in self._working() if host.trust.issuer in dropped]
                self._require(not users, f"drops the CA that {users} need", act)

    def carry_out(self, act: Act, effect: Callable[[], Failures]) -> Failures:
        cluster, bundle = self.cluster, self.cluster.bundle
        before = {host.id: host.trust for host in cluster.hosts.values()}
        working = self._working()
        if act.step in _JOINS:
            # The quorum does not wait for a worker node that has returned only after its CA was dropped.
            working = [
                host for host in working if not host.node_pool or host.trust.issuer in accepted(bundle)
            ]
        members = self._members()
        failures = super().carry_out(act, effect)
        strangers = [host.id for host in members if not can_connect(cluster.bundle, before[host.id])]
        self._require(not strangers, f"issues credentials that {strangers} do not trust", act)
        cut_off = [host.id for host in working if host.rejected and not host.half_updated]
        self._require(not cut_off, f"cuts off {cut_off}, in which nothing was wrong", act)
        self._retired |= accepted(bundle) - accepted(cluster.bundle)
        delivered = [host.trust for host in cluster.hosts.values() if host.trust != before.get(host.id)]
        revived = any(accepted(trust) & self._retired for trust in (cluster.bundle, *delivered))
        self._require(not revived, "trusts a retired generation again", act)
        masters = [host for host in members if host.id in act.target.instance_ids]
        self._require(act.step is not _UPDATE or len(masters) <= 1, "restarts several masters at once", act)
        return failures

    def _working(self) -> list[Host]:
        return [host for host in self.cluster.hosts.values() if self.is_sound(host) and self._was_sound(host)]

    def _members(self) -> list[Host]:
        return [host for host in self.cluster.masters() if (own := self.cluster.member_of(host)) and own.name]

    def _is_to_stay(self, host: Host) -> bool:
        """A machine that only needs an update must be neither drained, rebooted nor replaced."""
        is_wanted = len(self._group(host.node_pool)) <= min(self._wanted(host.node_pool))
        return super()._is_to_stay(host) or (host.rejected and is_wanted and self._is_reachable(host))

    def _was_tried_while_down(self, host: Host) -> bool:
        """Whether an update has failed on a machine whose credentials were rejected before this rotation."""
        old = self.record().rotation.old
        is_from_before = old not in (host.trust.issuer, host.trust.other)
        was_tried = self._failed_in.get(host.id) == self.record().change.position
        return host.rejected and is_from_before and was_tried

    def _is_reachable(self, host: Host) -> bool:
        last = self._unreachable.get(host.id)
        is_back = last is None or self.cluster.now() - last > REACHABLE_AFTER
        return is_back and self._failures[host.id] < TRIES

    def _takes_update(self, host: Host) -> bool:
        """Whether the step can find and update the machine, and nothing but its credentials is wrong."""
        cluster = self.cluster
        is_broken = host.fault or host.loops or host.load or host.blank or host.cut_off
        has_joined = host.node_name in cluster.nodes and (host.node_pool or cluster.member_of(host))
        is_found = Source.IDS not in cluster.lies and cluster.answers(host) and cluster.serves()
        is_spared = host.rejected and (cluster.is_paused(host) or host.id in cluster.untagged)
        return bool(has_joined and is_found and not is_broken and not is_spared)


class RotationLoop(ChangeLoop):
    """Also forbids the silent stall of a rotation, which leaves no group short of machines."""

    def __init__(
        self, cluster: HostileCluster, record: ClusterRecord, pass_time: Callable[[float], None]
    ) -> None:
        super().__init__(cluster, record, pass_time)
        self.judge = RotationJudge(cluster, lambda: self._record)
        self._progress: tuple[object, datetime] = None, cluster.now()

    def exit_code(self) -> int:
        """Return that of `wdrip status`."""
        return _exit_code([build_status(self.read_facts(), None, "test", self._cluster.now())])

    def _idle(self, seconds: float) -> None:
        """A request wakes the workflow, so that the faults which follow it meet the rotation."""
        while seconds > 0 and not (self.requests and self.bucket.is_reachable):
            self._pass_time(min(seconds, 30))
            seconds -= 30

    def _note_pass(self, found: Pass) -> None:
        super()._note_pass(found)
        cluster, change, now = self._cluster, self._record.change, self._cluster.now()
        paused = filter(cluster.is_paused, cluster.hosts.values())
        is_paused = self.pause or any(not host.node_pool or cluster.is_ready(host) for host in paused)
        is_seen = cluster.serves() and not cluster.lies.keys() & {Source.API, Source.BUCKET}
        state = None
        if change and change.is_active and change.is_rotation and is_seen and not is_paused:
            annotations = {name: node.credentials for name, node in cluster.nodes.items()}
            state = change.position, annotations, set(cluster.hosts)
        if state is None or state != self._progress[0]:
            self._progress = state, now
        elif now - self._progress[1] > STALLED_AFTER + DETECTION and self.exit_code() != 1:
            self.judge._fail(f"a silent stall of the rotation: {found.decision!r}")


@dataclass
class RotationWorld(ChangeWorld):
    """A cluster whose credentials can be rotated."""

    def _start_loop(self) -> RotationLoop:
        return RotationLoop(self.cluster, super()._start_loop().record, self.pass_time)

    @property
    def rotation(self) -> Rotation | None:
        return self.loop.record.rotation

    def unfinished(self) -> str:
        cluster, rotation = self.cluster, self.rotation
        if not cluster.is_quorate():
            voters = [host for host in cluster.voting_masters() if cluster.member_of(host).data]
            intact = sum(host.runs and not host.fault for host in voters)
            return (
                "a quorum that an update has cost" if intact > cluster.voting() // 2 else super().unfinished()
            )
        if why := super().unfinished():
            return why
        trust = rotation.trust if rotation else FIRST_TRUST
        if any(host.trust != trust for host in cluster.hosts.values()):
            return "a machine with outdated credentials"
        if rotation and not rotation.unfinished and cluster.published != trust:
            return "the published CAs"
        is_waiting = rotation and rotation.phase is RotationPhase.WAITING
        return (
            "a stall during the wait for the user" if is_waiting and self.loop.stalls.alerts.watched else ""
        )


@dataclass(frozen=True)
class Rotates(Request):
    """`wdrip certificates rotate`, with the flag of this action. wdrip may reject it."""

    action: str = ""
    """Empty: whatever continues or completes the rotation, or else starts one."""

    def handle(self, world: RotationWorld) -> None:
        change, rotation, cluster = world.change, world.rotation, world.cluster
        following = (rotation.unfinished or "complete") if rotation and rotation.is_open else "start"
        action = RotationAction(self.action or following)
        if change and change.is_active and not (change.is_rotation and action is RotationAction.STOP):
            return
        with suppress(InvalidInput):
            plan = plan_rotation(world.loop.record, action, cluster._report_members()[0], cluster.now())
            world.loop.begin(plan.stages)
            world.loop.judge.log.append(f"         {plan.summary}")


@dataclass(frozen=True)
class UpdateFails(Event):
    """After so many updates of a machine's credentials that succeed, the next ones fail."""

    where: Interruption
    spared: int = 0
    times: int = 1

    def happen(self, stage: RotationWorld) -> None:
        stage.cluster.interruptions = [*[None] * self.spared, *[self.where] * self.times]


@dataclass(frozen=True)
class SwitchedOff(Event):
    """A user pauses a worker node and stops it. After so many seconds, the user starts and resumes it."""

    which: int
    lasts: int

    def happen(self, stage: RotationWorld) -> None:
        cluster = stage.cluster
        workers = [host for host in cluster.workers(POOL) if host.node_name in cluster.nodes]
        # wdrip cannot honour a pause that a lying API server hides.
        if workers and Source.API not in cluster.lies:
            host = workers[self.which % len(workers)]
            node = cluster.nodes[host.node_name]
            node.paused, host.status = True, "Stopped"
            stage.later(self.lasts, lambda: setattr(host, "status", "Running"))
            stage.later(self.lasts + 60, lambda: setattr(node, "paused", False))
