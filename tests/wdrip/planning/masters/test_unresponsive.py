"""An unresponsive control plane: no response is not evidence that the quorum is lost."""

from datetime import timedelta

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.wdrip.backup_entries import CLUSTER, entry
from tests.wdrip.planning.healing_helpers import assert_converges, remediations
from tests.world.machines import ZONES
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.models.api.conditions import Reason
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.observation.cluster import UNKNOWN_STATUS, ClusterObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.healing.outage import plan_control_plane
from wdrip.planning.recovery.approval import AutoApproval, decide_auto_approval

Decision = Act | Wait | Settled | QuorumLost

AUTOMATIC = QuorumLossPolicy(act_after_seconds=300)


def observed_cluster(masters: int) -> PlannedCluster:
    """Masters whose members were healthy at the last observation."""
    cluster = PlannedCluster.of(masters)
    assert cluster.decide() == Settled()
    return cluster


def cut_connections(cluster: PlannedCluster) -> None:
    """The API server and Cloud Assistant are unreachable; the masters are healthy."""
    cluster.api_up = cluster.assistant_up = False


def run_for(cluster: PlannedCluster, time: timedelta) -> list[Decision]:
    """Every decision until the time is over."""
    end, decisions = cluster.now() + time, list[Decision]()
    while cluster.now() < end:
        decisions.append(cluster.turn())
        cluster.advance(timedelta(seconds=0 if isinstance(decisions[-1], Act | Wait) else 30))
    return decisions


def plan() -> RecoveryPlan:
    return RecoveryPlan(
        target=CLUSTER,
        source=CLUSTER,
        backup=entry("20211002-0950"),
        loss="every change after 09:50",
        wanted_masters=1,
        steps=(),
    )


# One master.


def test_hung_only_master_is_restarted_then_rebooted() -> None:
    cluster = observed_cluster(1)
    cluster.masters()[0].hung = True
    begin = cluster.now()
    decisions = run_for(cluster, timedelta(minutes=6))
    assert not any(isinstance(decision, QuorumLost) for decision in decisions)
    restart, reboot = cluster.memory.attempts
    assert (restart.step, restart.outcome) == (StepKind.RESTART_SERVICES, Outcome.FAILED)
    assert (reboot.step, reboot.outcome) == (StepKind.REBOOT, Outcome.DONE)
    # The restart has already waited a minute for its command to start.
    assert reboot.started - restart.finished < timedelta(seconds=30)
    assert reboot.finished - begin < timedelta(minutes=4)
    assert decisions[-1] == Settled()


def test_last_known_health_is_not_reported_as_current() -> None:
    cluster = observed_cluster(1)
    cluster.masters()[0].hung = True
    wait = cluster.decide()
    assert isinstance(wait, Wait)
    assert "healthy" not in wait.reason
    assert "the API server" in wait.reason
    assert all(name in wait.reason for name in ("Cloud Assistant", "etcd", cluster.masters()[0].id))


def test_only_master_is_lost_if_it_stays_unresponsive_after_a_reboot() -> None:
    cluster = observed_cluster(1)
    machine = cluster.masters()[0]
    machine.fault = StepKind.DELETE_MACHINE
    cluster.assistant_up = False
    decisions = run_for(cluster, timedelta(minutes=10))
    first = next(number for number, decision in enumerate(decisions) if isinstance(decision, QuorumLost))
    lost = decisions[first]
    assert isinstance(lost, QuorumLost)
    assert [decision.step for decision in decisions[:first] if isinstance(decision, Act)] == [
        StepKind.RESTART_SERVICES,
        StepKind.REBOOT,
    ]
    assert isinstance(decisions[first - 1], Wait)
    assert "RestartServices and Reboot of" in lost.reason and "had no effect" in lost.reason
    assert "RestartServices (failed), Reboot" in lost.evidence[0]
    assert "Cloud Assistant" in lost.evidence[0]
    # Only a user may approve the recovery: the master may still serve where wdrip cannot see it.
    later = cluster.now() + timedelta(days=5)
    wait = decide_auto_approval(AUTOMATIC, lost, cluster.now(), plan(), later)
    assert isinstance(wait, Wait)
    assert f"Cloud Assistant of {machine.id}" in wait.reason
    # The machine responds, and its etcd is dead.
    cluster.assistant_up = True
    seen = cluster.decide()
    assert isinstance(seen, QuorumLost)
    assert isinstance(decide_auto_approval(AUTOMATIC, seen, cluster.now(), plan(), later), AutoApproval)


def test_only_master_is_not_remediated_if_the_cloud_rejects_commands() -> None:
    """The quota of commands is used up and the API server is unreachable: the master may be healthy."""
    cluster = observed_cluster(1)
    cluster.api_up, cluster.commands_refused = False, "CmdCount.ExceedQuota"
    decisions = run_for(cluster, timedelta(minutes=10))
    assert not any(isinstance(decision, Act | QuorumLost) for decision in decisions)
    last = decisions[-1]
    cluster.api_up = True
    for wait in (last, cluster.decide()):
        assert isinstance(wait, Wait)
        assert (wait.reason_code, "CmdCount.ExceedQuota" in wait.reason) == (Reason.COMMANDS_REFUSED, True)
    cluster.commands_refused = ""
    assert cluster.decide() == Settled()


def test_one_masters_report_counts_if_the_other_queries_were_rejected() -> None:
    cluster = observed_cluster(3)
    for master in cluster.masters()[1:]:
        master.fault = StepKind.RESTART_SERVICES
    looked = cluster.look().model_copy(update={"commands_refused": "Throttling.User"})
    wait = plan_control_plane(plane(looked, refresh_memory(cluster.memory, looked)))
    assert isinstance(wait, Wait)
    assert "etcd has no quorum" in wait.reason


def test_rejected_reboot_is_retried_and_does_not_count_as_ineffective() -> None:
    cluster = observed_cluster(1)
    cluster.masters()[0].hung = True
    cluster.failing = {StepKind.REBOOT: 100}
    decisions = run_for(cluster, timedelta(hours=3))
    assert not any(isinstance(decision, QuorumLost) for decision in decisions)
    wait = decisions[-1]
    assert isinstance(wait, Wait)
    assert f"Reboot of {cluster.masters()[0].id}" in wait.reason
    assert "retried: broken on purpose" in wait.reason
    cluster.failing = {}
    assert run_for(cluster, timedelta(minutes=12))[-1] == Settled()


@pytest.mark.parametrize("minutes", [3, 10, 30, 50])
def test_only_master_that_hangs_again_is_rebooted_again(minutes: int) -> None:
    """What helped the last time is no proof that nothing helps now."""
    cluster = observed_cluster(1)
    for _ in range(3):
        cluster.masters()[0].hung = True
        decisions = run_for(cluster, timedelta(minutes=8))
        assert not any(isinstance(decision, QuorumLost) for decision in decisions)
        assert cluster.masters()[0].works
        cluster.run(3)
        cluster.advance(timedelta(minutes=minutes))
    assert cluster.steps().count(StepKind.REBOOT) == 3


def test_only_master_is_rebooted_at_most_three_times_an_hour() -> None:
    cluster = observed_cluster(1)
    begin = cluster.now()
    while cluster.now() - begin < timedelta(minutes=55):
        cluster.masters()[0].hung = True
        decision = cluster.turn()
        while isinstance(decision, Wait | Act) and not cluster.masters()[0].works:
            if cluster.now() - begin >= timedelta(minutes=55):
                break
            decision = cluster.turn()
        assert not isinstance(decision, QuorumLost)
        cluster.decide()
    assert cluster.steps().count(StepKind.REBOOT) == 3
    assert isinstance(decision, Wait) and decision.reason_code == "Throttled"


def test_joining_machine_does_not_count_as_a_second_master() -> None:
    """Machines that do not vote yet can neither prove nor save anything."""
    cluster = observed_cluster(1)
    machine = cluster.masters()[0]
    joining = cluster.add_host("new", ZONES[1])
    machine.hung = True
    cluster.turn()
    run_for(cluster, timedelta(minutes=4))
    assert remediations(cluster, machine) == [StepKind.RESTART_SERVICES, StepKind.REBOOT]
    assert not {StepKind.RESTART_SERVICES, StepKind.REBOOT} & set(remediations(cluster, joining))
    assert machine.works


# Several masters.


@pytest.mark.parametrize(("masters", "hours"), [(2, 0.5), (3, 0.5), (5, 0.5), (7, 0.5), (3, 26)])
def test_several_unresponsive_masters_are_not_remediated(masters: int, hours: float) -> None:
    cluster = observed_cluster(masters)
    cut_connections(cluster)
    decisions = run_for(cluster, timedelta(hours=hours))
    assert {type(decision) for decision in decisions} == {Wait}
    assert cluster.log == []
    wait = decisions[-1]
    assert isinstance(wait, Wait)
    assert wait.reason_code == "ControlPlaneSilent"
    assert "the API server" in wait.reason
    assert all(master.id in wait.reason for master in cluster.masters())
    cluster.api_up = cluster.assistant_up = True
    assert cluster.decide() == Settled()


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_nothing_is_done_if_the_api_server_could_not_be_queried(masters: int) -> None:
    """The API server rejects wdrip, or its secrets cannot be read, while Cloud Assistant is throttled."""
    cluster = observed_cluster(masters)
    for heard in ((), tuple(master.id for master in cluster.masters())):
        for members in (None, cluster.look().members):
            look = cluster.look().model_copy(
                update={"api": Health.UNKNOWN, "nodes": None, "members": members, "responding_masters": heard}
            )
            memory = cluster.memory
            if members is None and heard:
                # Then etcd is known to be down.
                continue
            for _ in range(60):
                look = look.model_copy(update={"at": look.at + timedelta(minutes=1)})
                memory = refresh_memory(memory, look)
                wait = plan_control_plane(plane(look, memory))
                assert isinstance(wait, Wait) and wait.reason_code == "ApiUnknown"


def test_two_released_of_three_are_a_lost_quorum() -> None:
    cluster = observed_cluster(3)
    unresponsive, *released = cluster.masters()
    unresponsive.hung = True
    for host in released:
        cluster.lose(host.id)
    lost = cluster.run()
    assert isinstance(lost, QuorumLost)
    assert cluster.log == []
    assert sum("its machine is gone" in line for line in lost.evidence) == 2
    assert sum("not responding" in line for line in lost.evidence) == 1
    assert "had no effect" not in lost.reason


def test_two_stopped_of_three_are_started_while_the_third_is_unresponsive() -> None:
    cluster = observed_cluster(3)
    unresponsive, *stopped = cluster.masters()
    unresponsive.hung = True
    for machine in stopped:
        machine.status = "Stopped"
    run_for(cluster, timedelta(minutes=3))
    starts = [StepKind.START_MACHINE] * 2
    assert cluster.steps()[:2] == starts
    assert cluster.is_quorate()
    assert not any(isinstance(decision, QuorumLost) for decision in run_for(cluster, timedelta(minutes=20)))


def test_two_of_three_that_cannot_start_are_a_lost_quorum() -> None:
    cluster = observed_cluster(3)
    unresponsive, *stopped = cluster.masters()
    unresponsive.hung = True
    cluster.failing = {StepKind.START_MACHINE: 100}
    for machine in stopped:
        machine.status = "Stopped"
    lost = cluster.run()
    assert isinstance(lost, QuorumLost)
    assert set(cluster.steps()) == {StepKind.START_MACHINE}
    assert sum("cannot be started" in line for line in lost.evidence) == 2


def test_started_machines_that_do_not_respond_are_waited_for() -> None:
    """The start is on record, and the machine runs: that it says nothing proves nothing."""
    cluster = observed_cluster(3)
    for machine in cluster.masters():
        machine.status = "Stopped"
    cut_connections(cluster)
    decisions = run_for(cluster, timedelta(minutes=40))
    assert cluster.steps() == [StepKind.START_MACHINE] * 3
    assert {type(decision) for decision in decisions} == {Act, Wait}


def test_one_masters_report_does_not_reboot_unresponsive_others() -> None:
    """It says that it has no quorum. It may be the one that is cut off, and the two others serve."""
    cluster = observed_cluster(3)
    witness, *hung = cluster.masters()
    for host in hung:
        host.hung = True
    decisions = run_for(cluster, timedelta(hours=3))
    assert {type(decision) for decision in decisions} == {Act, Wait}
    assert {act.target.instance_id for act in cluster.log} == {witness.id}
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES}
    wait = decisions[-1]
    assert isinstance(wait, Wait) and wait.reason_code == "ControlPlaneSilent"
    assert all(host.id in wait.reason for host in hung)
    # A user reboots one of them.
    hung[0].hung = False
    assert_converges(cluster)


@pytest.mark.parametrize(("masters", "hung"), [(2, 1), (5, 2), (7, 3)])
def test_unresponsive_masters_are_rebooted_first_if_there_is_provably_no_quorum(
    masters: int, hung: int
) -> None:
    """The unresponsive masters are too few for a quorum, so none of them can be serving."""
    cluster = observed_cluster(masters)
    unresponsive, others = cluster.masters()[-hung:], cluster.masters()[:-hung]
    for host in unresponsive:
        host.hung = True
    # One more master reports that its etcd is down.
    others[0].fault = StepKind.DELETE_MACHINE if masters > 2 else None
    begin = cluster.now()
    while not cluster.is_quorate() and cluster.now() - begin < timedelta(minutes=20):
        cluster.turn()
    rebooted = [act.target.instance_id for act in cluster.log if act.step is StepKind.REBOOT]
    assert rebooted and set(rebooted) <= {host.id for host in unresponsive}
    assert cluster.is_quorate()


@pytest.mark.parametrize("masters", [3, 5])
def test_dead_etcd_on_responding_machines_is_remediated(masters: int) -> None:
    """Cloud Assistant answers everywhere, so it is known that etcd does not."""
    cluster = observed_cluster(masters)
    for master in cluster.masters():
        master.fault = StepKind.REBOOT
    assert_converges(cluster)
    assert set(remediations(cluster)) == {StepKind.RESTART_SERVICES, StepKind.REBOOT}


def test_quorum_stays_lost_when_remediated_masters_stop_responding() -> None:
    cluster = observed_cluster(3)
    for master in cluster.masters():
        master.fault = StepKind.DELETE_MACHINE
    assert isinstance(cluster.run(), QuorumLost)
    cluster.assistant_up = False
    decisions = run_for(cluster, timedelta(hours=3))
    assert {type(decision) for decision in decisions} == {QuorumLost}
    lost = decisions[-1]
    assert isinstance(lost, QuorumLost)
    assert "RestartServices and Reboot of" in lost.reason and "had no effect" in lost.reason


def test_remediation_delay_counts_from_the_api_server_outage() -> None:
    cluster = observed_cluster(1)
    cluster.assistant_up = False
    run_for(cluster, timedelta(hours=2))
    assert cluster.log == []
    cluster.api_up = False
    run_for(cluster, timedelta(seconds=70))
    assert cluster.log == []


def test_machines_of_unknown_status_are_not_lost() -> None:
    """Two of three could not be looked up; every remediation was tried on the third."""
    cluster = observed_cluster(3)
    visible, *unclear = cluster.masters()
    visible.hung = True
    cluster.api_up = False
    for machine in unclear:
        machine.hung, machine.status = True, UNKNOWN_STATUS
    for step in (StepKind.RESTART_SERVICES, StepKind.REBOOT):
        cluster.memory = cluster.memory.record(
            Attempt(
                subject=visible.id,
                step=step,
                started=cluster.now(),
                finished=cluster.now(),
                outcome=Outcome.DONE,
            )
        )
    decisions = run_for(cluster, timedelta(minutes=50))
    assert {type(decision) for decision in decisions} == {Wait}


def test_master_is_not_the_only_one_while_other_machines_are_uncertain() -> None:
    cluster = PlannedCluster.of(3)
    for machine in cluster.masters()[1:]:
        machine.status = UNKNOWN_STATUS
    cut_connections(cluster)
    decisions = run_for(cluster, timedelta(minutes=30))
    assert {type(decision) for decision in decisions} == {Wait}
    assert cluster.log == []


@given(
    masters=st.integers(2, 7),
    outages=st.lists(st.tuples(st.booleans(), st.booleans(), st.integers(1, 90)), min_size=1, max_size=4),
)
@example(masters=3, outages=[(True, True, 90), (True, False, 90), (False, True, 90), (True, True, 90)])
@settings(max_examples=25, deadline=None)
@pytest.mark.long
def test_healthy_but_unresponsive_masters_are_never_rebooted_or_lost(
    masters: int, outages: list[tuple[bool, bool, int]]
) -> None:
    cluster = observed_cluster(masters)
    for api, assistant, minutes in outages:
        cluster.api_up, cluster.assistant_up = not api, not assistant
        decisions = run_for(cluster, timedelta(minutes=minutes))
        assert not any(isinstance(decision, QuorumLost) for decision in decisions)
    assert set(cluster.steps()) <= {StepKind.RESTART_SERVICES}
    cluster.api_up = cluster.assistant_up = True
    assert cluster.run() == Settled()


def test_no_response_and_no_memory_is_no_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    cut_connections(cluster)
    look, memory = cluster.look(), Memory()
    for _ in range(60):
        look = look.model_copy(update={"at": look.at + timedelta(minutes=1)})
        memory = refresh_memory(memory, look)
        assert isinstance(plan_control_plane(plane(look, memory)), Wait)


def test_reboot_that_caused_the_outage_does_not_count_as_its_remediation() -> None:
    cluster = observed_cluster(1)
    machine = cluster.masters()[0]
    machine.hung = True
    start = cluster.now() - timedelta(minutes=1)
    cluster.decide()
    for step in (StepKind.RESTART_SERVICES, StepKind.REBOOT):
        cluster.memory = cluster.memory.record(
            Attempt(
                subject=machine.id,
                step=step,
                started=start,
                finished=cluster.now() + timedelta(seconds=5),
                outcome=Outcome.DONE,
            )
        )
    decisions = run_for(cluster, timedelta(minutes=8))
    assert not any(isinstance(decision, QuorumLost) for decision in decisions)
    assert remediations(cluster, machine) == [StepKind.RESTART_SERVICES, StepKind.REBOOT]
    assert decisions[-1] == Settled()


@pytest.mark.parametrize("looked_up", [True, False])
def test_only_visible_master_is_not_assumed_to_be_the_only_one(
    looked_up: bool,
) -> None:
    """The memory is empty and one machine is listed; the others could not be looked up, or are unclear."""
    cluster = PlannedCluster.of(3 if looked_up else 1)
    cut_connections(cluster)
    visible, *unclear = cluster.masters()
    for machine in unclear:
        machine.status = UNKNOWN_STATUS
    look = cluster.look

    def observe_uncertain() -> ClusterObservation:
        return look().model_copy(update={"lookup_failure": "" if looked_up else "ECS: ServiceUnavailable"})

    cluster.look = observe_uncertain  # type: ignore[method-assign]
    decisions = run_for(cluster, timedelta(minutes=40))
    assert {type(decision) for decision in decisions} == {Wait}
    assert cluster.log == []
    wait = decisions[-1]
    assert isinstance(wait, Wait) and visible.id in wait.reason
