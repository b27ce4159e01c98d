"""A control plane that is down: what brings it back, and when the quorum counts as lost."""

import pytest

from tests.wdrip.planning.healing_helpers import ORDER, assert_converges, remediations
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from tests.world.planners import plan_healing
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_stopped_machines_are_started_and_nothing_is_restored(masters: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for machine in cluster.masters():
        machine.status = "Stopped"
    assert_converges(cluster)
    assert set(cluster.steps()) == {StepKind.START_MACHINE}


@pytest.mark.parametrize("fix", [StepKind.RESTART_SERVICES, StepKind.REBOOT])
@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_dead_processes_are_restarted(masters: int, fix: StepKind) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for master in cluster.masters():
        master.fault = fix
    assert_converges(cluster)
    assert set(remediations(cluster)) <= {StepKind.RESTART_SERVICES, StepKind.REBOOT}
    assert StepKind.REMOVE_MEMBER not in cluster.steps()


@pytest.mark.parametrize(("masters", "lost"), [(1, 1), (2, 1), (3, 2), (3, 3), (5, 3)])
def test_released_majority_is_a_lost_quorum(masters: int, lost: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for master in cluster.masters()[:lost]:
        cluster.lose(master.id)
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert cluster.log == []
    assert sum("its machine is gone" in line for line in decision.evidence) == lost
    assert len(decision.evidence) == masters


def test_lost_majority_of_data_is_a_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    for member in list(cluster.members.values())[:2]:
        member.data = False
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert sum("its data is gone" in line for line in decision.evidence) == 2
    assert not any(step in ORDER[1:] for step in cluster.steps())


def test_majority_that_no_remediation_repairs_is_a_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    for master in cluster.masters()[:2]:
        master.fault = StepKind.DELETE_MACHINE
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert "had no effect" in decision.reason
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES, StepKind.REBOOT}
    assert len(decision.evidence) == 3


def test_one_incomplete_list_is_no_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    gone = cluster.masters()[:2]
    for host in gone:
        cluster.lose(host.id)
    assert isinstance(cluster.turn(), Wait)
    for other in gone:
        cluster.hosts[other.id] = other
    assert cluster.run() == Settled()


def test_unreachable_api_server_causes_no_destructive_step() -> None:
    """The network is broken, not the masters: etcd is healthy."""
    cluster = PlannedCluster.of(3)
    cluster.api_up = False
    waits = [decision for decision in (cluster.turn() for _ in range(12)) if isinstance(decision, Wait)]
    assert {decision.reason_code for decision in waits} == {"ApiUnreachable"}
    assert any("wdrip recover" in decision.reason for decision in waits)
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES}


def test_empty_load_balancer_is_filled_first() -> None:
    cluster = PlannedCluster.of(3)
    cluster.backends = ()
    assert_converges(cluster)
    assert cluster.steps() == [StepKind.SET_BACKENDS]


def test_healthy_masters_replace_a_hanging_only_backend() -> None:
    cluster = PlannedCluster.of(3)
    hung = cluster.masters()[0]
    cluster.backends, hung.hung = (hung.id,), True
    first = cluster.run(1)
    assert isinstance(first, Act)
    assert (first.step, hung.id in first.target.instance_ids) == (StepKind.SET_BACKENDS, False)
    assert_converges(cluster)


def test_master_without_node_is_replaced_once_the_others_have_theirs_again() -> None:
    """Those that have registered again do not count as missing for ever."""
    cluster = PlannedCluster.of(3)
    cluster.decide()
    broken, other, _ = cluster.masters()
    broken.fault, broken.etcd_hit = StepKind.DELETE_MACHINE, False
    for machine in (broken, other):
        cluster.delete_node(machine.node_name)
    assert_converges(cluster)
    assert broken.id not in cluster.hosts
    assert other.id in cluster.hosts


def test_unqueryable_members_are_not_lost_while_the_api_server_responds() -> None:
    """Cloud Assistant is down; etcd is not."""
    cluster = PlannedCluster.of(3)
    cluster.unclear = set(cluster.members)
    cluster.run(100)
    assert cluster.log == []
    wait = cluster.decide()
    assert isinstance(wait, Wait) and wait.reason_code == "EtcdUnknown"


def test_quorum_is_lost_when_the_only_master_is_gone() -> None:
    cluster = PlannedCluster.of(1)
    cluster.decide()
    cluster.lose(cluster.masters()[0].id)
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert ["its machine is gone" in line for line in decision.evidence] == [True]


def test_healing_waits_with_a_message_while_the_api_server_is_unknown() -> None:
    cluster = PlannedCluster.of(1)
    seen = cluster.look().model_copy(update={"api": Health.UNKNOWN, "members": None, "nodes": None})
    decision = plan_healing(plane(seen, refresh_memory(Memory(), seen)))
    assert isinstance(decision, Wait) and decision.reason and decision.until
