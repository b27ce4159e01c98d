"""What cannot be seen is unknown: nothing is lost because a source is silent, and hardly anything touched."""

from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.backup_entries import CLUSTER, entry
from tests.wdrip.planning.masters.test_scale import settled
from tests.wdrip.planning.test_healing import remedies
from tests.world.machines import ZONES
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.models.api.conditions import Reason
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.observation.cluster import UNKNOWN_STATUS, ClusterObservation
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, StepKind, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Memory, Outcome
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.healing.symptoms import refresh_memory
from wdrip.planning.masters.outage import plan_control_plane
from wdrip.planning.recovery.approval import AutoApproval, decide_auto_approval

Decision = Act | Wait | Settled | QuorumLost

AUTOMATIC = QuorumLossPolicy(act_after_seconds=300)


def seen_before(masters: int) -> PlannedCluster:
    """Masters whose members were healthy when they were last looked at."""
    cluster = PlannedCluster.of(masters)
    assert cluster.decide() == Settled()
    return cluster


def silence(cluster: PlannedCluster) -> None:
    """The way to the API server and Cloud Assistant are away; the masters are well."""
    cluster.api_up = cluster.assistant_up = False


def during(cluster: PlannedCluster, time: timedelta) -> list[Decision]:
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


def test_a_hung_only_master_is_restarted_then_rebooted_and_is_never_lost() -> None:
    cluster = seen_before(1)
    cluster.masters()[0].hung = True
    begin = cluster.now()
    decisions = during(cluster, timedelta(minutes=6))
    assert not any(isinstance(each, QuorumLost) for each in decisions)
    restart, reboot = cluster.memory.attempts
    assert (restart.step, restart.outcome) == (StepKind.RESTART_SERVICES, Outcome.FAILED)
    assert (reboot.step, reboot.outcome) == (StepKind.REBOOT, Outcome.DONE)
    # A restart that nobody took up has had its minute.
    assert reboot.started - restart.finished < timedelta(seconds=30)
    assert reboot.finished - begin < timedelta(minutes=4)
    assert decisions[-1] == Settled()


def test_what_is_remembered_of_a_member_is_not_called_healthy() -> None:
    cluster = seen_before(1)
    cluster.masters()[0].hung = True
    held = cluster.decide()
    assert isinstance(held, Wait)
    assert "healthy" not in held.reason
    assert "the API server" in held.reason
    assert f"Cloud Assistant and etcd of {cluster.masters()[0].id}" in held.reason


def test_an_only_master_that_stays_silent_after_its_reboot_is_lost_by_what_is_on_record() -> None:
    cluster = seen_before(1)
    machine = cluster.masters()[0]
    machine.fault = StepKind.DELETE_MACHINE
    cluster.assistant_up = False
    decisions = during(cluster, timedelta(minutes=10))
    first = next(number for number, each in enumerate(decisions) if isinstance(each, QuorumLost))
    lost = decisions[first]
    assert isinstance(lost, QuorumLost)
    assert [each.step for each in decisions[:first] if isinstance(each, Act)] == [
        StepKind.RESTART_SERVICES,
        StepKind.REBOOT,
    ]
    assert isinstance(decisions[first - 1], Wait)
    assert "RestartServices and Reboot of" in lost.reason and "were without effect" in lost.reason
    assert "after RestartServices (failed), Reboot; the Cloud Assistant of" in lost.evidence[0]
    # A person may approve what is offered for it. It may still serve where wdrip cannot see it.
    later = cluster.now() + timedelta(days=5)
    held = decide_auto_approval(AUTOMATIC, lost, cluster.now(), plan(), later)
    assert isinstance(held, Wait)
    assert f"neither the API server nor Cloud Assistant of {machine.id} answers" in held.reason
    # It is heard of, and its etcd is dead.
    cluster.assistant_up = True
    seen = cluster.decide()
    assert isinstance(seen, QuorumLost)
    assert isinstance(decide_auto_approval(AUTOMATIC, seen, cluster.now(), plan(), later), AutoApproval)


def test_an_only_master_is_not_touched_because_the_cloud_refuses_to_ask_it() -> None:
    """Its quota of commands is used up, and the way to the API server is down: the master may be well."""
    cluster = seen_before(1)
    cluster.api_up, cluster.commands_refused = False, "CmdCount.ExceedQuota"
    decisions = during(cluster, timedelta(minutes=10))
    assert not any(isinstance(each, Act | QuorumLost) for each in decisions)
    last = decisions[-1]
    cluster.api_up = True
    for held in (last, cluster.decide()):
        assert isinstance(held, Wait)
        assert (held.condition, "CmdCount.ExceedQuota" in held.reason) == (Reason.COMMANDS_REFUSED, True)
    cluster.commands_refused = ""
    assert cluster.decide() == Settled()


def test_what_one_master_says_counts_though_the_cloud_refused_to_ask_the_others() -> None:
    cluster = seen_before(3)
    for each in cluster.masters()[1:]:
        each.fault = StepKind.RESTART_SERVICES
    looked = cluster.look().model_copy(update={"commands_refused": "Throttling.User"})
    held = plan_control_plane(plane(looked, refresh_memory(cluster.memory, looked)))
    assert isinstance(held, Wait)
    assert "etcd has no quorum" in held.reason


def test_a_reboot_that_the_cloud_refuses_is_tried_again_and_is_not_called_without_effect() -> None:
    cluster = seen_before(1)
    cluster.masters()[0].hung = True
    cluster.failing = {StepKind.REBOOT: 100}
    decisions = during(cluster, timedelta(hours=3))
    assert not any(isinstance(each, QuorumLost) for each in decisions)
    held = decisions[-1]
    assert isinstance(held, Wait)
    assert f"Reboot of {cluster.masters()[0].id} failed and will be retried: broken on purpose" in held.reason
    cluster.failing = {}
    assert during(cluster, timedelta(minutes=12))[-1] == Settled()


@pytest.mark.parametrize("minutes", [3, 10, 30, 50])
def test_an_only_master_that_hangs_again_is_rebooted_again(minutes: int) -> None:
    """What helped the last time is no proof that nothing helps now."""
    cluster = seen_before(1)
    for _ in range(3):
        cluster.masters()[0].hung = True
        decisions = during(cluster, timedelta(minutes=8))
        assert not any(isinstance(each, QuorumLost) for each in decisions)
        assert cluster.masters()[0].works
        cluster.run(3)
        cluster.advance(timedelta(minutes=minutes))
    assert cluster.steps().count(StepKind.REBOOT) == 3


def test_an_only_master_that_hangs_all_the_time_is_rebooted_three_times_an_hour() -> None:
    cluster = seen_before(1)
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


def test_a_master_that_is_to_be_joined_by_others_is_still_the_only_one() -> None:
    """Machines that do not vote yet can neither prove nor save anything."""
    cluster = seen_before(1)
    machine = cluster.masters()[0]
    joining = cluster.add_host("new", ZONES[1])
    machine.hung = True
    cluster.turn()
    during(cluster, timedelta(minutes=4))
    assert remedies(cluster, machine) == [StepKind.RESTART_SERVICES, StepKind.REBOOT]
    assert not {StepKind.RESTART_SERVICES, StepKind.REBOOT} & set(remedies(cluster, joining))
    assert machine.works


# Several masters.


@pytest.mark.parametrize("masters", [2, 3, 5, 7])
@pytest.mark.parametrize("lasts", [timedelta(minutes=30), timedelta(hours=26)])
def test_silence_of_several_masters_is_waited_out(masters: int, lasts: timedelta) -> None:
    cluster = seen_before(masters)
    silence(cluster)
    decisions = during(cluster, lasts)
    assert {type(each) for each in decisions} == {Wait}
    assert cluster.log == []
    held = decisions[-1]
    assert isinstance(held, Wait)
    assert held.condition == "ControlPlaneSilent"
    assert "the API server" in held.reason
    assert all(each.id in held.reason for each in cluster.masters())
    cluster.api_up = cluster.assistant_up = True
    assert cluster.decide() == Settled()


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_nothing_is_done_for_an_answer_that_wdrip_could_not_ask_for(masters: int) -> None:
    """The API server rejects wdrip, or its secrets cannot be read, while Cloud Assistant is throttled."""
    cluster = seen_before(masters)
    for heard in ((), tuple(each.id for each in cluster.masters())):
        for members in (None, cluster.look().members):
            look = cluster.look().model_copy(
                update={"api": Health.UNKNOWN, "nodes": None, "members": members, "responding_masters": heard}
            )
            memory = cluster.memory
            if members is None and heard:
                # Then it is etcd that is seen to be away.
                continue
            for _ in range(60):
                look = look.model_copy(update={"at": look.at + timedelta(minutes=1)})
                memory = refresh_memory(memory, look)
                held = plan_control_plane(plane(look, memory))
                assert isinstance(held, Wait) and held.condition == "ApiUnknown"


def test_two_released_of_three_are_a_lost_quorum_whatever_the_third_says() -> None:
    cluster = seen_before(3)
    silent, *released = cluster.masters()
    silent.hung = True
    for each in released:
        cluster.lose(each.id)
    lost = cluster.run()
    assert isinstance(lost, QuorumLost)
    assert cluster.log == []
    assert sum("its machine is gone" in each for each in lost.evidence) == 2
    assert sum("does not answer" in each for each in lost.evidence) == 1
    assert "without effect" not in lost.reason


def test_two_stopped_of_three_are_started_while_the_third_is_silent() -> None:
    cluster = seen_before(3)
    silent, *stopped = cluster.masters()
    silent.hung = True
    for each in stopped:
        each.status = "Stopped"
    during(cluster, timedelta(minutes=3))
    starts = [StepKind.START_MACHINE] * 2
    assert cluster.steps()[:2] == starts
    assert cluster.is_quorate()
    assert not any(isinstance(each, QuorumLost) for each in during(cluster, timedelta(minutes=20)))


def test_two_that_do_not_start_are_a_lost_quorum_whatever_the_third_says() -> None:
    cluster = seen_before(3)
    silent, *stopped = cluster.masters()
    silent.hung = True
    cluster.failing = {StepKind.START_MACHINE: 100}
    for each in stopped:
        each.status = "Stopped"
    lost = cluster.run()
    assert isinstance(lost, QuorumLost)
    assert set(cluster.steps()) == {StepKind.START_MACHINE}
    assert sum("does not start" in each for each in lost.evidence) == 2


def test_machines_that_run_again_but_stay_silent_are_waited_for() -> None:
    """The start is on record, and the machine runs: that it says nothing proves nothing."""
    cluster = seen_before(3)
    for each in cluster.masters():
        each.status = "Stopped"
    silence(cluster)
    decisions = during(cluster, timedelta(minutes=40))
    assert cluster.steps() == [StepKind.START_MACHINE] * 3
    assert {type(each) for each in decisions} == {Act, Wait}


def test_the_word_of_one_master_reboots_no_other_that_is_silent() -> None:
    """It says that it has no quorum. It may be the one that is cut off, and the two others serve."""
    cluster = seen_before(3)
    witness, *hung = cluster.masters()
    for each in hung:
        each.hung = True
    decisions = during(cluster, timedelta(hours=3))
    assert {type(each) for each in decisions} == {Act, Wait}
    assert {each.target.instance_id for each in cluster.log} == {witness.id}
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES}
    held = decisions[-1]
    assert isinstance(held, Wait) and held.condition == "ControlPlaneSilent"
    assert all(each.id in held.reason for each in hung)
    # A person reboots one of them.
    hung[0].hung = False
    settled(cluster)


@pytest.mark.parametrize(("masters", "hung"), [(2, 1), (5, 2), (7, 3)])
def test_silent_masters_are_rebooted_first_when_the_others_prove_the_quorum_gone(
    masters: int, hung: int
) -> None:
    """The silent ones are too few for a quorum, so nothing that serves can be among them."""
    cluster = seen_before(masters)
    silent, others = cluster.masters()[-hung:], cluster.masters()[:-hung]
    for each in silent:
        each.hung = True
    # Etcd is away on one more, whose machine says so.
    others[0].fault = StepKind.DELETE_MACHINE if masters > 2 else None
    begin = cluster.now()
    while not cluster.is_quorate() and cluster.now() - begin < timedelta(minutes=20):
        cluster.turn()
    rebooted = [each.target.instance_id for each in cluster.log if each.step is StepKind.REBOOT]
    assert rebooted and set(rebooted) <= {each.id for each in silent}
    assert cluster.is_quorate()


@pytest.mark.parametrize("masters", [3, 5])
def test_etcd_that_no_machine_finds_is_seen_not_silent(masters: int) -> None:
    """Cloud Assistant answers everywhere, so it is known that etcd does not."""
    cluster = seen_before(masters)
    for each in cluster.masters():
        each.fault = StepKind.REBOOT
    settled(cluster)
    assert set(remedies(cluster)) == {StepKind.RESTART_SERVICES, StepKind.REBOOT}


def test_masters_that_were_all_tried_without_effect_can_be_recovered_although_they_are_silent() -> None:
    cluster = seen_before(3)
    for each in cluster.masters():
        each.fault = StepKind.DELETE_MACHINE
    assert isinstance(cluster.run(), QuorumLost)
    cluster.assistant_up = False
    decisions = during(cluster, timedelta(hours=3))
    assert {type(each) for each in decisions} == {QuorumLost}
    lost = decisions[-1]
    assert isinstance(lost, QuorumLost)
    assert "RestartServices and Reboot of" in lost.reason and "were without effect" in lost.reason


def test_patience_begins_when_the_api_server_is_away_not_when_etcd_could_not_be_asked() -> None:
    cluster = seen_before(1)
    cluster.assistant_up = False
    during(cluster, timedelta(hours=2))
    assert cluster.log == []
    cluster.api_up = False
    during(cluster, timedelta(seconds=70))
    assert cluster.log == []


def test_machines_that_ecs_does_not_show_for_sure_are_no_loss() -> None:
    """Two of three could not be looked up; of the third everything is on record."""
    cluster = seen_before(3)
    visible, *unclear = cluster.masters()
    visible.hung = True
    cluster.api_up = False
    for each in unclear:
        each.hung, each.status = True, UNKNOWN_STATUS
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
    decisions = during(cluster, timedelta(minutes=50))
    assert {type(each) for each in decisions} == {Wait}


def test_with_no_known_member_a_master_is_not_the_only_one_while_others_are_unclear() -> None:
    cluster = PlannedCluster.of(3)
    for each in cluster.masters()[1:]:
        each.status = UNKNOWN_STATUS
    silence(cluster)
    decisions = during(cluster, timedelta(minutes=30))
    assert {type(each) for each in decisions} == {Wait}
    assert cluster.log == []


@given(
    masters=st.integers(2, 7),
    silences=st.lists(st.tuples(st.booleans(), st.booleans(), st.integers(1, 90)), min_size=1, max_size=8),
)
@settings(max_examples=80, deadline=None)
def test_masters_that_are_well_are_never_rebooted_nor_lost_however_silent_they_are(
    masters: int, silences: list[tuple[bool, bool, int]]
) -> None:
    cluster = seen_before(masters)
    for api, assistant, minutes in silences:
        cluster.api_up, cluster.assistant_up = not api, not assistant
        decisions = during(cluster, timedelta(minutes=minutes))
        assert not any(isinstance(each, QuorumLost) for each in decisions)
    assert set(cluster.steps()) <= {StepKind.RESTART_SERVICES}
    cluster.api_up = cluster.assistant_up = True
    assert cluster.run() == Settled()


def test_a_look_without_any_answer_and_without_memory_is_no_loss() -> None:
    cluster = PlannedCluster.of(3)
    silence(cluster)
    look, memory = cluster.look(), Memory()
    for _ in range(60):
        look = look.model_copy(update={"at": look.at + timedelta(minutes=1)})
        memory = refresh_memory(memory, look)
        assert isinstance(plan_control_plane(plane(look, memory)), Wait)


def test_a_reboot_that_itself_took_the_api_server_away_is_no_attempt_against_the_outage() -> None:
    cluster = seen_before(1)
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
    decisions = during(cluster, timedelta(minutes=8))
    assert not any(isinstance(each, QuorumLost) for each in decisions)
    assert remedies(cluster, machine) == [StepKind.RESTART_SERVICES, StepKind.REBOOT]
    assert decisions[-1] == Settled()


@pytest.mark.parametrize("looked_up", [True, False])
def test_of_several_masters_whose_votes_nobody_knows_the_only_visible_one_is_not_the_only_one(
    looked_up: bool,
) -> None:
    """Nothing is remembered, one machine is listed; the others could not be looked up, or are unclear."""
    cluster = PlannedCluster.of(3 if looked_up else 1)
    silence(cluster)
    visible, *unclear = cluster.masters()
    for each in unclear:
        each.status = UNKNOWN_STATUS
    look = cluster.look

    def unsure() -> ClusterObservation:
        return look().model_copy(update={"lookup_failure": "" if looked_up else "ECS: ServiceUnavailable"})

    cluster.look = unsure  # type: ignore[method-assign]
    decisions = during(cluster, timedelta(minutes=40))
    assert {type(each) for each in decisions} == {Wait}
    assert cluster.log == []
    held = decisions[-1]
    assert isinstance(held, Wait) and visible.id in held.reason
