"""A master that cannot be helped does not delay the healing of another, and users learn what would help."""

import pytest

from tests.world.adversarial.history import Breaks, NodeDeleted, Part, Released, Stage, Stops
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.reports import run
from wdrip.models.reconcile.step_kind import StepKind


def lose_nodes(stage, *machines):
    """Break the kubelets, and delete their Nodes before wdrip has noticed that."""
    faults = [Breaks(0, which, StepKind.DELETE_MACHINE, Part.KUBELET) for which in machines]
    stage.happen([*faults, *(NodeDeleted(0, which) for which in machines)])
    run(stage, 7)
    assert stage.loop.decision.reason_code == "Brake"


@pytest.mark.parametrize(("which", "remedy"), [(2, StepKind.RESTART_SERVICES), (0, StepKind.REBOOT)])
def test_etcd_is_healed_while_two_masters_have_lost_their_nodes(which, remedy):
    stage = Stage(3, 0)
    lose_nodes(stage, 0, 1)
    stage.happen([Breaks(0, which, remedy)])
    run(stage, 10)
    assert all(host.etcd_works for host in stage.cluster.masters())


def test_a_master_that_has_lost_its_node_with_others_keeps_its_disk_and_no_needed_vote_is_advised_away():
    stage = Stage(3, 0)
    lose_nodes(stage, 0, 1)
    stage.happen([Breaks(0, 1, StepKind.DELETE_MACHINE)])
    run(stage, 15)
    assert not any("RemoveMember" in line for line in stage.loop.judge.log)
    assert f"if {stage.cluster.masters()[1].id} is broken, release it" in stage.loop.decision.message


@pytest.mark.long
@pytest.mark.parametrize(("masters", "workers"), [(3, 0), (1, 2)])
def test_the_advice_for_broken_machines_without_nodes_brings_the_cluster_back(masters, workers):
    stage = Stage(masters, workers)
    lose_nodes(stage, 1, 2)
    stage.play([])


def test_a_master_is_healed_if_one_that_failed_to_join_cannot_leave_without_its_vote():
    stage = Stage(3, 0)
    stage.happen([Released(0, 2)])
    while not any(" PromoteMember i-" in line for line in stage.loop.judge.log):
        stage.loop.turn()
    stage.loop.mishaps += [Mishap.BREAKS] * 3
    while stage.loop.mishaps:
        stage.loop.turn()
    Breaks(0, 1, StepKind.RESTART_SERVICES, Part.ETCD).happen(stage)
    run(stage, 10)
    assert stage.cluster.masters()[1].etcd_works


@pytest.mark.long
def test_a_pause_whose_end_an_outage_hides_is_no_stall():
    stage = Stage(1, 0)
    stage.cluster.nodes[stage.cluster.masters()[0].node_name].paused = True
    stage.play([NodeDeleted(10, 0), Stops(100, 0)])
    assert stage.loop.stalls.events[0].reason == "ApiUnreachable"


@pytest.mark.parametrize("masters_with_nodes", [0, 1])
def test_a_released_master_is_replaced_although_no_other_kubelet_works(masters_with_nodes):
    stage = Stage(3, 0)
    lose_nodes(stage, *range(3 - masters_with_nodes))
    stage.happen([Breaks(0, 2, StepKind.DELETE_MACHINE, Part.KUBELET)])
    assert stage._release_if_advised()
    run(stage, 15)
    assert len(stage.cluster.members) == 3
    assert any(host.works for host in stage.cluster.masters())


def test_a_lost_master_is_replaced_while_the_circuit_breaker_protects_the_others():
    stage = Stage(3, 0)
    stage.happen([*(Breaks(0, which, StepKind.DELETE_MACHINE, Part.KUBELET) for which in range(3))])
    run(stage, 20)
    stage.happen([Released(0, 2)])
    run(stage, 15)
    assert len(stage.cluster.members) == 3


def test_a_healthy_etcd_member_stays_while_its_kubelet_fails_and_the_others_have_no_nodes():
    stage = Stage(3, 0)
    lose_nodes(stage, 0, 1)
    stage.happen([Breaks(0, 2, StepKind.DELETE_MACHINE, Part.KUBELET)])
    run(stage, 30)
    assert not any("RemoveMember" in line for line in stage.loop.judge.log)
