"""A full etcd is defragmented at once; one with much free space, one member at a time."""

from datetime import timedelta

import pytest

from tests.world.planes import config
from tests.world.planned import PlannedCluster
from wdrip.models.observation.cluster import ApiRead, Observed
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.space import describe_database_size
from wdrip.planning.reconcile.decide import decide
from wdrip.planning.reconcile.findings import Plan

GIB = 1024**3


def decide_with_sizes(
    cluster: PlannedCluster, *sizes: tuple[float, float], full: bool = False, minutes: float = 0, **faults
) -> Plan:
    """sizes: GiB of each master's database file, and how much of it is in use. minutes: since the last
    observation. faults: other fields of the observation."""
    cluster.advance(timedelta(minutes=minutes))
    seen = cluster.look()
    changes = {
        master.node_name: {"db_size": int(size * GIB), "db_in_use": int(used * GIB), "full": full}
        for master, (size, used) in zip(cluster.masters(), sizes, strict=True)
    }
    members = tuple(member.model_copy(update=changes[member.name]) for member in seen.members or ())
    observed = Observed(observation=seen.model_copy(update={"members": members, **faults}))
    return decide(observed, cluster.memory, config())


def record_defragmentation(cluster: PlannedCluster, act: object) -> str:
    """The instance id that the act defragments; the attempt is recorded."""
    assert isinstance(act, Act)
    assert act.step is StepKind.DEFRAGMENT
    cluster.memory = cluster.memory.record(
        Attempt(
            subject=act.target.instance_id,
            group=act.group,
            step=act.step,
            started=cluster.now(),
            finished=cluster.now(),
            outcome=Outcome.DONE,
        )
    )
    return act.target.instance_id


@pytest.mark.parametrize("masters", [1, 3])
def test_every_member_of_a_full_etcd_is_defragmented_and_nothing_else_happens(masters: int) -> None:
    cluster = PlannedCluster.of(masters, target=3)
    cluster.apply_pool("default", 5)
    sizes = [(8.0, 7.9)] * masters
    leader = next(
        machine.id
        for machine in cluster.masters()
        if cluster.members[cluster.leader].name == machine.node_name
    )
    order = [
        record_defragmentation(cluster, decide_with_sizes(cluster, *sizes, full=True).chosen)
        for _ in range(masters)
    ]
    assert sorted(order) == sorted(master.id for master in cluster.masters())
    assert order[-1] == leader
    # All of it is in use: only a user can say what is not needed.
    result = decide_with_sizes(cluster, *sizes, full=True)
    assert isinstance(result.chosen, Wait)
    assert result.chosen == result.masters
    assert result.chosen.reason_code == "EtcdFull"
    assert "8.0 of 8.0 GiB" in result.chosen.reason
    assert "7.9 GiB" in result.chosen.reason
    # What was deleted since is freed without a request.
    record_defragmentation(cluster, decide_with_sizes(cluster, *sizes, full=True, minutes=11).chosen)


def test_full_etcd_with_a_dead_member_is_defragmented() -> None:
    """Without space nothing else would ever happen: no write, no healing of the dead member."""
    cluster = PlannedCluster.of(3)
    dead, *healthy = cluster.masters()
    dead.fault = StepKind.REBOOT
    order = [
        record_defragmentation(cluster, decide_with_sizes(cluster, *[(8, 1)] * 3, full=True).chosen)
        for _ in healthy
    ]
    assert sorted(order) == sorted(master.id for master in healthy)


@pytest.mark.parametrize(
    "faults", [{}, {"join_problem": "cluster-info is missing"}, {"unreadable": {ApiRead.JOIN: "forbidden"}}]
)
def test_learner_is_removed_from_a_full_etcd_even_if_no_machine_can_join(faults) -> None:
    cluster = PlannedCluster.of(2)
    first, learner = cluster.masters()
    for member in cluster.members.values():
        member.learner = member.name == learner.node_name
    cluster.leader = next(id_ for id_, member in cluster.members.items() if not member.learner)
    backup = decide_with_sizes(cluster, (8, 1), (8, 1), full=True, **faults).chosen
    assert isinstance(backup, Act)
    assert backup.step is StepKind.BACK_UP
    cluster.carry_out(backup)
    removal = decide_with_sizes(cluster, (8, 1), (8, 1), full=True, **faults).chosen
    assert isinstance(removal, Act)
    assert (removal.step, removal.target.instance_id) == (StepKind.REMOVE_MEMBER, learner.id)
    cluster.carry_out(removal)
    assert (
        record_defragmentation(cluster, decide_with_sizes(cluster, (8, 1), (8, 1), full=True).chosen)
        == first.id
    )


def test_mostly_free_databases_are_defragmented_leader_last() -> None:
    cluster = PlannedCluster.of(3)
    sizes = {master.id: (2.0, 0.5) for master in cluster.masters()}
    for _ in range(2):
        sizes[record_defragmentation(cluster, decide_with_sizes(cluster, *sizes.values()).chosen)] = (
            0.5,
            0.5,
        )
    # Another member leads first.
    act = decide_with_sizes(cluster, *sizes.values()).chosen
    assert isinstance(act, Act)
    assert act.step is StepKind.MOVE_LEADER
    assert sizes[act.target.instance_id] == (2.0, 0.5)
    cluster.leader = act.target.to_member_id
    sizes[record_defragmentation(cluster, decide_with_sizes(cluster, *sizes.values()).chosen)] = (0.5, 0.5)
    assert decide_with_sizes(cluster, *sizes.values()).chosen == Settled()


@pytest.mark.parametrize(
    ("masters", "size", "in_use", "pays"),
    [
        (3, 0.5, 0.1, False),
        (3, 4.0, 2.5, False),
        (3, 6.0, 5.0, True),
        (3, 6.0, 5.8, False),
        (1, 4.0, 0.5, False),
        (1, 6.0, 0.5, True),
    ],
    ids=["little to win", "mostly used", "nearly full", "all used", "an only master", "it must"],
)
def test_member_is_defragmented_only_if_enough_is_freed(
    masters: int, size: float, in_use: float, *, pays: bool
) -> None:
    found = decide_with_sizes(PlannedCluster.of(masters), *[(size, in_use)] * masters).chosen
    assert isinstance(found, Act) == pays


def test_no_member_is_defragmented_while_a_master_is_unhealthy() -> None:
    cluster = PlannedCluster.of(5)
    cluster.masters()[0].fault = StepKind.REBOOT
    found = decide_with_sizes(cluster, *[(6, 1)] * 5).chosen
    assert not isinstance(found, Act) or found.step is not StepKind.DEFRAGMENT


@pytest.mark.parametrize(
    ("size", "in_use", "text"),
    [
        (5.84, 2.1, "5.8 of 8.0 GiB, 2.1 GiB in use"),
        (0.02, 0.01, "less than 0.1 of 8.0 GiB, less than 0.1 GiB in use"),
    ],
)
def test_database_size_is_described(size: float, in_use: float, text: str) -> None:
    member = EtcdMember(id="1", peer_url="", db_size=int(size * GIB), db_in_use=int(in_use * GIB))
    assert describe_database_size([EtcdMember(id="2", peer_url=""), member]) == text
