"""Every membership of up to seven, in every health, while scaling up, down or not at all.

Each step that is chosen preserves the quorum, also when all unknown members are dead and a joining one fails
at once.

etcd admits one learner. Memberships of up to five are tried with any number of them, larger ones with two.
"""

from collections.abc import Iterator
from datetime import timedelta
from itertools import combinations_with_replacement, product

import pytest

from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory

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
        cluster.memory = refresh_memory(cluster.memory, cluster.look())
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


def memberships(size: int) -> Iterator[tuple[str, ...]]:
    for states in combinations_with_replacement(STATES, size):
        if size <= 5 or states.count("learner") + states.count("unstarted") <= 2:
            yield states


def play(cluster: PlannedCluster, target: int) -> bool:
    """Check each decision. Returns whether any observation showed the MasterSet, and with it the target."""
    saw_target = False
    # Steps that do not change the membership may come first.
    for _ in range(TURNS):
        decision = cluster.turn()
        members = cluster.looked.members or ()
        saw_target |= cluster.looked.master_set is not None
        if isinstance(decision, Act):
            check(decision, members)
            continue
        if isinstance(decision, QuorumLost):
            assert 2 * surely_healthy(members) <= sum(not member.learner for member in members)
            assert decision.evidence
        elif isinstance(decision, Wait):
            # Everything has been seen for hours, or nothing has: time alone changes little.
            assert decision.reason
        else:
            assert isinstance(decision, Settled)
            assert saw_target
            assert surely_healthy(members) == len(cluster.masters()) == target
        break
    return saw_target


@pytest.mark.parametrize("size", range(1, 8))
@pytest.mark.long
def test_no_step_breaks_the_quorum(size: int) -> None:
    seen: set[StepKind] = set()
    for states, prepared in product(memberships(size), (False, True)):
        for target in sorted({1, size, size + 1}):
            cluster = plane_of(states, target, prepared)
            saw_target = play(cluster, target)
            seen.update(cluster.steps())
            if not saw_target:
                # With any other target, the planners would get the same observations.
                break
    assert StepKind.BACK_UP in seen
    if size >= 3:
        assert StepKind.REMOVE_MEMBER in seen
