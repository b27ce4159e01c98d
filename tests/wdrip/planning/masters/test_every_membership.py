"""Every membership of up to seven, in every health, while scaling up, down or not at all.

Each step that is chosen preserves the quorum, also when all unknown members are dead and a joining one fails
at once.
"""

from collections.abc import Iterator
from datetime import timedelta
from itertools import combinations_with_replacement

import pytest

from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, StepKind, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Attempt, Memory, Outcome

STATES = ("healthy", "unhealthy", "unknown", "learner", "unstarted")
TURNS = 6
"""As many passes as lead from any state through backup, drain and leader to the change itself."""


def plane_of(states: tuple[str, ...], target: int, prepared: bool) -> PlannedCluster:
    """prepared: backed up, symptoms old, everything tried that comes before a master's replacement."""
    cluster = PlannedCluster.of(len(states), target)
    cluster.leader = ""
    for machine, state in zip(cluster.masters(), states, strict=True):
        member = cluster.member_of(machine)
        assert member is not None
        match state:
            case "unhealthy":
                machine.fault = StepKind.DELETE_MACHINE
            case "unknown":
                cluster.unclear.add(member.id)
            case "learner" | "unstarted":
                member.learner = True
                member.name = "" if state == "unstarted" else member.name
                cluster.delete_node(machine.node_name)
                cluster.backends = tuple(
                    instance_id for instance_id in cluster.backends if instance_id != machine.id
                )
    if prepared:
        cluster.decide()
        cluster.advance(timedelta(hours=2))
        cluster.memory = tried(cluster)
    return cluster


def tried(cluster: PlannedCluster) -> Memory:
    """A fresh backup, and every remediation but the last on every unhealthy master."""
    memory = cluster.memory
    ended = cluster.now() - timedelta(minutes=15)
    remediations = (StepKind.RESTART_SERVICES, StepKind.DRAIN, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK)
    attempts = [
        (master.id, step)
        for master in cluster.masters()
        if master.fault is not None or not cluster.is_ready(master)
        for step in remediations
    ]
    for subject, step in [*attempts, ("", StepKind.BACK_UP)]:
        finished = ended if subject else cluster.now()
        memory = memory.record(
            Attempt(subject=subject, step=step, started=finished, finished=finished, outcome=Outcome.DONE)
        )
    return memory


def surely_healthy(members: tuple[EtcdMember, ...]) -> int:
    return sum(
        member.health is Health.HEALTHY and bool(member.name) and not member.learner for member in members
    )


def check(act: Act, members: tuple[EtcdMember, ...]) -> None:
    """Count the voters that are certainly healthy after the step; a joining member counts as dead."""
    votes = sum(not member.learner for member in members)
    healthy = surely_healthy(members)
    subject = next((member for member in members if member.id == act.target.member_id), None)
    quorum_holds = 2 * healthy > votes
    voted = subject is not None and not subject.learner
    sure = subject is not None and subject.health is Health.HEALTHY and bool(subject.name)
    match act.step:
        case StepKind.JOIN_ETCD:
            assert quorum_holds
            assert subject is not None or not any(member.learner for member in members), "a second learner"
        case StepKind.REMOVE_MEMBER:
            assert quorum_holds and subject is not None
            assert not voted or 2 * (healthy - sure) > votes - 1
        case StepKind.PROMOTE_MEMBER:
            assert quorum_holds and sure and not voted
            assert votes == 1 or 2 * healthy > votes + 1
        case StepKind.REBOOT | StepKind.REPLACE_SYSTEM_DISK:
            # Without quorum a reboot has nothing left to cost.
            assert not quorum_holds or 2 * (healthy - (voted and sure)) > votes
        case StepKind.DELETE_MACHINE:
            assert subject is None


def cases(size: int) -> Iterator[tuple[PlannedCluster, int]]:
    for states in combinations_with_replacement(STATES, size):
        for target in sorted({1, size, size + 1}):
            for prepared in (False, True):
                yield plane_of(states, target, prepared), target


@pytest.mark.parametrize("size", range(1, 8))
def test_no_step_breaks_the_quorum(size: int) -> None:
    seen: set[StepKind] = set()
    for cluster, target in cases(size):
        # Steps that do not change the membership may come first.
        for _ in range(TURNS):
            decision = cluster.turn()
            members = cluster.looked.members or ()
            if isinstance(decision, Act):
                check(decision, members)
                seen.add(decision.step)
            elif isinstance(decision, QuorumLost):
                assert 2 * surely_healthy(members) <= sum(not member.learner for member in members)
                assert decision.evidence
                break
            elif isinstance(decision, Wait):
                # Everything has been seen for hours, or nothing has: time alone changes little.
                assert decision.reason
                break
            else:
                assert isinstance(decision, Settled)
                assert surely_healthy(members) == len(cluster.masters()) == target
                break
    assert StepKind.BACK_UP in seen
    if size >= 3:
        assert StepKind.REMOVE_MEMBER in seen
