"""Faulty etcd memberships converge. Each case names the upstream report of a similar fault."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta

import pytest

from tests.wdrip.planning.healing_helpers import assert_converges
from tests.world.machines import ZONES, Host
from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.step_kind import StepKind


@dataclass(frozen=True)
class Scenario:
    """A faulty state, and the steps that must resolve it."""

    source: str
    what: str
    state: Callable[[], PlannedCluster]
    never: tuple[StepKind, ...] = ()
    """Steps that must not be taken."""
    order: tuple[StepKind, ...] = ()
    """Steps that must come, in this order, perhaps with others between them."""
    limits: dict[StepKind, int] | None = None
    """How often steps may come at most."""


def leader(cluster: PlannedCluster) -> Host:
    return next(
        machine for machine in cluster.masters() if machine.node_name == cluster.members[cluster.leader].name
    )


def dead_leader() -> PlannedCluster:
    cluster = PlannedCluster.of(3)
    leader(cluster).fault = StepKind.DELETE_MACHINE
    return cluster


def leader_without_kubelet(failing_moves: int = 0) -> PlannedCluster:
    cluster = PlannedCluster.of(3)
    leader(cluster).fault, leader(cluster).etcd_hit = StepKind.DELETE_MACHINE, False
    cluster.failing = {StepKind.MOVE_LEADER: failing_moves}
    return cluster


def two_of_five_dead() -> PlannedCluster:
    cluster = PlannedCluster.of(5)
    for master in cluster.masters()[3:]:
        master.fault = StepKind.DELETE_MACHINE
    return cluster


def unstarted_learner(of_a_lost_machine: bool) -> PlannedCluster:
    cluster = PlannedCluster.of(1, 3)
    machine = cluster.add_host("new", ZONES[1])
    cluster.announce(machine)
    if of_a_lost_machine:
        cluster.lose(machine.id)
    else:
        machine.fault = StepKind.DELETE_MACHINE
    return cluster


def unstarted_voter() -> PlannedCluster:
    cluster = PlannedCluster.of(3)
    ghost = cluster.add_host("new", ZONES[0])
    cluster.announce(ghost).learner = False
    cluster.lose(ghost.id)
    return cluster


def stalled_learner() -> PlannedCluster:
    cluster = PlannedCluster.of(3, 4)
    machine = cluster.add_host("new", ZONES[1])
    cluster.announce(machine).name = machine.node_name
    machine.fault = StepKind.DELETE_MACHINE
    return cluster


def endless_drain() -> PlannedCluster:
    cluster = PlannedCluster.of(3, 1)
    cluster.failing = {StepKind.DRAIN: 100}
    return cluster


def shrinking(begin: int, end: int) -> PlannedCluster:
    return PlannedCluster.of(begin, end)


def removed_in_the_cloud_only() -> PlannedCluster:
    cluster = PlannedCluster.of(3)
    cluster.lose(cluster.masters()[2].id)
    return cluster


def voter_before_its_replacement() -> PlannedCluster:
    cluster = PlannedCluster.of(1)
    cluster.decide()
    cluster.delete_node(cluster.masters()[0].node_name)
    return cluster


def join_that_fails() -> PlannedCluster:
    cluster = PlannedCluster.of(3, 5)
    cluster.bad_joins = 2
    return cluster


SCENARIOS = [
    Scenario(
        "kubernetes-sigs/cluster-api#8465",
        "etcd's leader is on the machine that died; the remediation went through it",
        dead_leader,
        order=(StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE, StepKind.LAUNCH_MASTER),
        never=(StepKind.MOVE_LEADER,),
    ),
    Scenario(
        "kubernetes-sigs/cluster-api#8465, kubelet only",
        "etcd still leads under a dead kubelet",
        leader_without_kubelet,
        order=(StepKind.MOVE_LEADER, StepKind.REBOOT),
    ),
    Scenario(
        "kubernetes-sigs/cluster-api#8465, leadership does not move",
        "after two tries the leader is removed all the same",
        lambda: leader_without_kubelet(100),
        limits={StepKind.MOVE_LEADER: 6},
    ),
    Scenario(
        "kubernetes-sigs/cluster-api#10125",
        "five masters, two lost: stuck",
        two_of_five_dead,
        order=(StepKind.REMOVE_MEMBER, StepKind.REMOVE_MEMBER),
    ),
    Scenario(
        "kubernetes-sigs/cluster-api#13221",
        "an unstarted learner of a machine that is gone blocks every later join",
        lambda: unstarted_learner(of_a_lost_machine=True),
        order=(StepKind.REMOVE_MEMBER, StepKind.LAUNCH_MASTER, StepKind.JOIN_ETCD),
    ),
    Scenario(
        "kubernetes/kubeadm#2997",
        "a learner never starts on a machine that is there",
        lambda: unstarted_learner(of_a_lost_machine=False),
        order=(StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE, StepKind.LAUNCH_MASTER),
    ),
    Scenario(
        "kubernetes/kubeadm#3269",
        "an unstarted voter counts against the quorum",
        unstarted_voter,
        order=(StepKind.REMOVE_MEMBER,),
        never=(StepKind.LAUNCH_MASTER,),
    ),
    Scenario(
        "siderolabs/talos#13710, k3s-io/k3s#2329",
        "a learner stalls",
        stalled_learner,
        order=(StepKind.REMOVE_MEMBER, StepKind.LAUNCH_MASTER, StepKind.PROMOTE_MEMBER),
    ),
    Scenario(
        "cluster-api's book, scaling.md; rancher/rancher#37499",
        "a drain that never ends",
        endless_drain,
        order=(StepKind.DRAIN, StepKind.REMOVE_MEMBER),
        limits={StepKind.DRAIN: 2},
    ),
    Scenario(
        "rancher/rancher#43173",
        "one master less takes two machines",
        lambda: shrinking(4, 3),
        limits={StepKind.DELETE_MACHINE: 1, StepKind.REMOVE_MEMBER: 1},
    ),
    Scenario(
        "aoxn/wdrip masterset.go",
        "5 → 3 → 1: machines were killed first, and their members removed later",
        lambda: shrinking(5, 1),
        order=(StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE) * 4,
    ),
    Scenario(
        "rancher/rancher#42034, CAPRKE2#263",
        "scaling to one lost the quorum",
        lambda: shrinking(3, 1),
        order=(StepKind.BACK_UP, StepKind.REMOVE_MEMBER) * 2,
    ),
    Scenario(
        "sealerio/sealer#2337, labring/sealos#380",
        "a deleted master stays a member of etcd",
        removed_in_the_cloud_only,
        order=(StepKind.REMOVE_MEMBER, StepKind.DELETE_NODE, StepKind.LAUNCH_MASTER),
    ),
    Scenario(
        "k0sproject/k0smotron#1481",
        "the voter was removed before the learner that replaces it was promoted",
        voter_before_its_replacement,
        order=(StepKind.PROMOTE_MEMBER, StepKind.REMOVE_MEMBER),
    ),
    Scenario(
        "aoxn/wdrip etcd.go",
        "new members joined as voters, before they were known to start",
        join_that_fails,
        order=(StepKind.JOIN_ETCD, StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE),
    ),
]


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.what)
def test_faulty_membership_converges(scenario: Scenario) -> None:
    cluster = scenario.state()
    assert_converges(cluster)
    steps = cluster.steps()
    assert not set(scenario.never) & set(steps)
    rest = iter(steps)
    assert all(step in rest for step in scenario.order), (scenario.source, steps)
    for step, times in (scenario.limits or {}).items():
        assert steps.count(step) <= times, (scenario.source, step)


def test_endless_drain_delays_only_until_its_deadline() -> None:
    """The drain's own deadline is the step's; the plan goes on after it, with the failure recorded."""
    cluster = endless_drain()
    begin = cluster.now()
    assert_converges(cluster)
    assert cluster.now() - begin < timedelta(minutes=10)
