"""A master that cannot serve leaves the load balancer quickly, and one that wdrip deleted is gone at once."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.masters.leased import DROPPED_AFTER, leased
from tests.world.planes import plane
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.healing.outage import plan_control_plane


@pytest.mark.parametrize("number", [0, 2])
def test_isolated_master_is_removed_by_the_first_pass_and_added_back(number: int) -> None:
    cluster = leased()
    master, all_masters = cluster.masters()[number], set(cluster.backends)
    master.cut_off = True
    cluster.advance(DROPPED_AFTER)
    cluster.turn()
    assert set(cluster.backends) == all_masters - {master.id}
    assert isinstance(cluster.turn(), Wait)
    master.cut_off = False
    assert cluster.run() == Settled()
    assert set(cluster.backends) == all_masters
    assert cluster.steps() == [StepKind.SET_BACKENDS] * 2


def test_hanging_api_server_with_a_healthy_member_is_removed_by_the_first_pass() -> None:
    cluster = leased()
    master = cluster.masters()[0]
    master.fault, master.etcd_hit = StepKind.RESTART_SERVICES, False
    cluster.advance(DROPPED_AFTER)
    cluster.turn()
    assert master.id not in cluster.backends


def test_last_backend_stays() -> None:
    cluster = leased()
    first, second, third = cluster.masters()
    cluster.backends = (first.id,)
    for master in (first, second, third):
        master.fault, master.etcd_hit = StepKind.REBOOT, False
    cluster.endpoints_frozen = (second.ip,)
    cluster.advance(timedelta(minutes=1))
    cluster.live(timedelta(minutes=1))
    assert cluster.backends
    assert all(act.target.instance_ids for act in cluster.log if act.step is StepKind.SET_BACKENDS)


@pytest.mark.parametrize("behind", [0, 5])
def test_endpoints_frozen_by_a_webhook_remove_no_healthy_master(behind: int) -> None:
    cluster = leased()
    first, second, _ = cluster.masters()
    cluster.endpoints_frozen, second.ahead = (first.ip,), timedelta(minutes=-behind)
    cluster.live(timedelta(minutes=10))
    assert not cluster.log
    assert cluster.decide() == Settled()


def test_isolated_master_is_removed_if_it_got_every_request_of_the_pass() -> None:
    cluster = leased()
    first, *others = cluster.masters()
    first.cut_off = True
    cluster.advance(timedelta(minutes=1))
    seen = cluster.look().model_copy(update={"api": Health.UNHEALTHY, "nodes": None})
    act = plan_control_plane(plane(seen, refresh_memory(cluster.memory, seen)))
    assert isinstance(act, Act)
    assert (act.step, act.target.instance_ids) == (StepKind.SET_BACKENDS, tuple(m.id for m in others))


def test_stack_that_rejects_updates_does_not_delay_remediation() -> None:
    cluster = leased()
    master = cluster.masters()[0]
    master.fault, cluster.failing[StepKind.SET_BACKENDS] = StepKind.RESTART_SERVICES, 100
    cluster.live(timedelta(minutes=3))
    assert master.fault is None


def test_scale_down_does_not_wait_for_nodes_of_deleted_machines() -> None:
    cluster = leased()
    cluster.scale(1)
    decisions = []
    while (decision := cluster.turn()) != Settled():
        decisions.append(decision)
    assert len(cluster.nodes) == len(cluster.masters()) == 1
    assert [decision for decision in decisions if not isinstance(decision, Act)] == []


def test_deleted_machine_is_not_gone_while_its_lease_is_renewed() -> None:
    cluster = leased()
    cluster.scale(2)
    while StepKind.DELETE_MACHINE not in cluster.steps():
        cluster.turn()
    (name,) = cluster.stale_nodes()
    cluster.advance(timedelta(seconds=10))
    cluster.renewed[name] = cluster.now()
    decision = cluster.decide()
    assert isinstance(decision, Wait)
    assert decision.reason_code == "MachinesUnclear"
