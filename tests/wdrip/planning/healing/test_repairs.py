"""Controller manager, scheduler and joins: what is observed, what is repaired, and what is left alone."""

from datetime import datetime, timedelta

import pytest

from tests.wdrip.planning.masters.leased import LeasedCluster, leased
from wdrip.models.api.conditions import ConditionType
from wdrip.models.base.refusal import find_refusal
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.blockers import find_problems
from workflows.cluster.steps import make_failed_attempts

DENIED = 'admission webhook "guard.example.com" denied the request: not today'
DAMAGE = "ConfigMap kube-system/kubeadm-config is missing"
HOURS = timedelta(hours=3)


def refuse(cluster: LeasedCluster, step: StepKind, monkeypatch: pytest.MonkeyPatch) -> None:
    effect = cluster._effect

    def refusing(act: Act, started: datetime) -> tuple[Attempt, ...]:
        if act.step is step:
            cause = Cause(refusal=find_refusal(DENIED))
            return make_failed_attempts(act, started, cluster.now(), "it failed", cause)
        return effect(act, started)

    monkeypatch.setattr(cluster, "_effect", refusing)


def serious(cluster: LeasedCluster) -> list[str]:
    return [
        problem.reason for problem in find_problems(cluster.looked, cluster.memory) if problem.is_unhealthy
    ]


def assert_names_the_webhook(condition: tuple[str, str, str] | None, reason: str) -> None:
    assert condition is not None
    assert condition[:2] == ("False", reason)
    assert "guard.example.com" in condition[2]
    assert "kubectl get validatingwebhookconfigurations" in condition[2]


@pytest.mark.parametrize("masters", [1, 3])
def test_missing_controllers_are_reported_and_restored_on_every_master(masters: int) -> None:
    cluster = leased(masters)
    for master in cluster.masters():
        master.controllers = False
    cluster.advance(timedelta(minutes=1))
    cluster.turn()
    status, reason, message = cluster.condition(ConditionType.CONTROLLERS_RUNNING)
    assert (status, reason, serious(cluster)) == ("False", "ControllersStalled", ["ControllersStalled"])
    assert "kube-controller-manager" in message
    assert "kube-scheduler" in message
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.RESTART_CONTROLLERS]
    assert all(master.controllers for master in cluster.masters())
    assert cluster.condition(ConditionType.CONTROLLERS_RUNNING)[0] == "True"


def test_controllers_are_restored_on_the_only_master_so_that_it_can_be_replaced() -> None:
    cluster = leased(1, workers=1)
    (master,) = cluster.masters()
    master.controllers = False
    cluster.advance(timedelta(minutes=1))
    cluster.delete_node(master.node_name)
    cluster.live(timedelta(minutes=30))
    assert StepKind.RESTART_CONTROLLERS in cluster.steps()
    (replacement,) = cluster.masters()
    assert replacement.id != master.id
    assert cluster.decide() == Settled()


def test_refused_leases_are_reported_and_cause_no_reboot_or_replacement(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = leased(3, workers=2)
    cluster.leases_frozen = cluster.now()
    refuse(cluster, StepKind.RESTART_CONTROLLERS, monkeypatch)
    cluster.live(timedelta(minutes=3))
    cluster.scale(5)
    cluster.apply_pool("a", 4)
    cluster.live(HOURS)
    assert set(cluster.steps()) == {StepKind.RESTART_CONTROLLERS}
    assert len(cluster.log) <= 6
    assert_names_the_webhook(cluster.condition(ConditionType.CONTROLLERS_RUNNING), "ControllersStalled")


def test_components_without_leader_election_are_checked_once() -> None:
    result = {"detail": "any", "cause": Cause(unelected=("kube-controller-manager", "kube-scheduler"))}
    cluster = leased()
    cluster.leases_frozen = cluster.now()
    while not cluster.log:
        cluster.live(timedelta(seconds=1))
    *earlier, last = cluster.memory.attempts
    attempts = (*earlier, last.model_copy(update=result))
    cluster.memory = cluster.memory.model_copy(update={"attempts": attempts})
    cluster.live(timedelta(minutes=5))
    cluster.advance(timedelta(days=2))
    cluster.live(timedelta(minutes=5))
    assert (len(cluster.log), cluster.decide(), serious(cluster)) == (1, Settled(), [])
    assert cluster.condition(ConditionType.CONTROLLERS_RUNNING)[:2] == ("Unknown", "NotElected")
    cluster.leases_frozen = None
    assert cluster.condition(ConditionType.CONTROLLERS_RUNNING)[0] == "True"


@pytest.mark.parametrize("minutes", [-5, 5])
def test_clock_skew_in_leases_is_no_symptom(minutes: int) -> None:
    cluster = leased(3, workers=2)
    cluster.masters()[0].ahead = cluster.workers("a")[0].ahead = timedelta(minutes=minutes)
    cluster.live(timedelta(minutes=20))
    assert (cluster.log, cluster.decide()) == ([], Settled())


def test_controllers_are_restored_although_their_leases_are_dated_in_the_future():
    cluster = leased(1)
    (master,) = cluster.masters()
    master.ahead = timedelta(hours=8)
    cluster.live(timedelta(minutes=10))
    master.controllers = False
    cluster.live(timedelta(minutes=15))
    assert (cluster.steps(), master.controllers) == ([StepKind.RESTART_CONTROLLERS], True)


@pytest.mark.parametrize("hours_ahead", [0, 8])
def test_stopped_lease_triggers_healing_without_a_controller_manager(hours_ahead) -> None:
    cluster = leased(3, workers=3)
    cluster.workers("a")[0].ahead = timedelta(hours=hours_ahead)
    cluster.live(timedelta(minutes=2))
    for master in cluster.masters():
        master.controllers = False
    cluster.failing[StepKind.RESTART_CONTROLLERS] = 100
    worker = cluster.workers("a")[0]
    worker.fault = StepKind.RESTART_SERVICES
    cluster.live(timedelta(minutes=6))
    assert worker.fault is None
    assert [act.target.instance_id for act in cluster.log if act.step is StepKind.RESTART_SERVICES] == [
        worker.id
    ]


def test_ready_node_of_a_gone_machine_is_deleted_without_a_controller_manager() -> None:
    cluster = leased(3, workers=3)
    for master in cluster.masters():
        master.controllers = False
    cluster.failing[StepKind.RESTART_CONTROLLERS] = 100
    cluster.lose(cluster.workers("a")[0].id)
    cluster.live(timedelta(minutes=6))
    assert not cluster.stale_nodes()


@pytest.mark.parametrize("role", ["master", "worker"])
def test_join_objects_are_repaired_before_a_machine_is_replaced(role: str) -> None:
    cluster = leased(3, workers=3)
    machine = (cluster.masters() if role == "master" else cluster.workers("a"))[0]
    cluster.join_problem = DAMAGE
    cluster.delete_node(machine.node_name)
    assert cluster.condition(ConditionType.JOINABLE) == ("False", "JoinsBroken", DAMAGE)
    assert cluster.run() == Settled()
    assert cluster.steps()[0] is StepKind.REPAIR_JOINS
    assert machine.id not in cluster.hosts
    assert all(attempt.outcome is Outcome.DONE for attempt in cluster.memory.attempts)
    assert cluster.condition(ConditionType.JOINABLE) is None


def test_no_machine_is_launched_or_replaced_while_the_repair_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = leased(3, workers=6)
    cluster.join_problem, before = DAMAGE, set(cluster.hosts)
    refuse(cluster, StepKind.REPAIR_JOINS, monkeypatch)
    unwanted, broken, *_ = cluster.workers("a")
    cluster.delete_node(unwanted.node_name)
    broken.fault = cluster.masters()[0].fault = StepKind.REPLACE_SYSTEM_DISK
    cluster.apply_pool("a", 8)
    cluster.live(timedelta(hours=1))
    assert set(cluster.hosts) == before
    assert not {StepKind.REPLACE_SYSTEM_DISK, StepKind.REMOVE_MEMBER} & set(cluster.steps())
    assert cluster.steps().count(StepKind.REBOOT) == 2
    assert cluster.steps().count(StepKind.REPAIR_JOINS) <= 12
    assert_names_the_webhook(cluster.condition(ConditionType.JOINABLE), "JoinsBroken")


def test_masters_are_scaled_down_although_no_machine_could_join(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = leased()
    cluster.join_problem = DAMAGE
    refuse(cluster, StepKind.REPAIR_JOINS, monkeypatch)
    cluster.scale(1)
    cluster.live(timedelta(minutes=10))
    assert len(cluster.masters()) == 1


def test_refused_join_is_named_and_retried_on_the_same_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = leased(1)
    refuse(cluster, StepKind.JOIN_CONTROL_PLANE, monkeypatch)
    cluster.scale(3)
    cluster.live(HOURS)
    assert_names_the_webhook(cluster.condition(ConditionType.JOINABLE), "JoinRefused")
    assert serious(cluster) == ["JoinRefused"]
    monkeypatch.undo()
    assert cluster.run() == Settled()
    assert len(cluster.backends) == 3
    assert cluster.steps().count(StepKind.LAUNCH_MASTER) == 1
    assert StepKind.DELETE_MACHINE not in cluster.steps()


def test_refused_join_does_not_keep_a_healthy_master_out_of_the_load_balancer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = leased()
    refuse(cluster, StepKind.JOIN_CONTROL_PLANE, monkeypatch)
    cluster.scale(5)
    cluster.live(timedelta(minutes=10))
    serving = set(cluster.backends)
    cluster.backends = cluster.backends[1:]
    cluster.live(timedelta(minutes=1))
    assert set(cluster.backends) == serving


def test_refused_uncordon_is_named_and_delays_no_growth(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = leased()
    cluster.scale(2)
    while StepKind.DRAIN not in cluster.steps():
        cluster.turn()
    refuse(cluster, StepKind.UNCORDON, monkeypatch)
    cluster.scale(5)
    cluster.live(timedelta(minutes=15))
    assert len(cluster.backends) == 5
    assert "guard.example.com" in cluster.condition("Ready")[2]
