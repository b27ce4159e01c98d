"""Whether a master is overloaded or broken, and when its load is measured."""

from datetime import timedelta

import pytest

from tests.world.load import ANSWERED, CALM, HTTP_ERROR, REFUSED, STARVED, TIMED_OUT, load_output
from tests.world.planes import config, marked, plane
from tests.world.planned import NOW, RECORD, PlannedCluster
from tests.world.planners import plan_healing, with_verdict
from wdrip.models.api.conditions import ConditionType, Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.load import LoadCheck, MasterLoad
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.nodes.load import parse_load
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.load_checks import confirm_only_member, is_check_due, plan_etcd_queries
from wdrip.planning.facts.overload import Verdict, judge_sample, list_overloaded
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.overload import wait_for_overload
from wdrip.planning.masters.status import masters_status
from wdrip.planning.reconcile.decide import decide

API = "kube-apiserver"
STOPPED = STARVED | {API: ("T", 0, 0)}
DEADLOCKED = STARVED | {API: ("S", 0, 0)}
SPINNING = STARVED | {API: ("R", 1.9, 2)}
MINUTE = timedelta(minutes=1)


def without(name):
    return {other: times for other, times in STARVED.items() if other != name}


@pytest.mark.parametrize(
    ("processes", "curl", "verdict"),
    [
        (CALM, ANSWERED, Verdict.ENOUGH_CPU),
        (CALM, REFUSED, Verdict.ENOUGH_CPU),
        (CALM, TIMED_OUT, Verdict.ENOUGH_CPU),
        (CALM | {API: ("R", 3, 0.2)}, ANSWERED, Verdict.ENOUGH_CPU),
        (STARVED, ANSWERED, Verdict.STARVED),
        (STARVED, TIMED_OUT, Verdict.STARVED),
        (STARVED, None, Verdict.STARVED),
        (SPINNING, ANSWERED, Verdict.STARVED),
        (without(API), REFUSED, Verdict.STARVED),
        (SPINNING, TIMED_OUT, Verdict.SPINNING),
        (STOPPED, TIMED_OUT, Verdict.BROKEN),
        (STOPPED, None, Verdict.BROKEN),
        (DEADLOCKED, TIMED_OUT, Verdict.BROKEN),
        (STARVED | {"etcd": ("T", 0, 0)}, ANSWERED, Verdict.BROKEN),
        (STARVED | {"etcd": ("Z", 0, 0)}, ANSWERED, Verdict.BROKEN),
        *((without(name), ANSWERED, Verdict.BROKEN) for name in ("etcd", "kubelet", "containerd")),
    ],
)
def test_only_waiting_for_a_cpu_is_evidence_of_an_overload(processes, curl, verdict):
    assert judge_sample(parse_load(load_output(processes, curl))) is verdict


@pytest.mark.parametrize(
    ("curl", "verdict"),
    [(ANSWERED, Verdict.ENOUGH_CPU), (HTTP_ERROR, Verdict.ENOUGH_CPU), (REFUSED, Verdict.STARVED)],
)
def test_a_busy_master_whose_api_server_responds_quickly_has_enough_cpu(curl, verdict):
    assert judge_sample(parse_load(load_output(STARVED, curl, took=0.2))) is verdict


class Measured:
    """A single master whose load is measured once a minute."""

    def __init__(self):
        self.cluster = PlannedCluster.of(1)
        self.cluster.decide()
        self.id = self.cluster.masters()[0].id

    def observe(self, **check):
        cluster = self.cluster
        checks = {self.id: LoadCheck(**check)}
        self.seen = cluster.look().model_copy(update={"load_checks": checks})
        cluster.memory = refresh_memory(cluster.memory, self.seen)
        return plane(self.seen, cluster.memory)

    def measure(self, processes=None, curl=ANSWERED) -> bool:
        """Return whether the master counts as overloaded afterwards. processes: None for no result."""
        self.observe(started="t-1")
        self.cluster.advance(MINUTE)
        sample = parse_load(load_output(processes, curl)) if processes else None
        return self.id in self.observe(is_read=True, has_ended=True, sample=sample).overloaded


@pytest.fixture
def master():
    return Measured()


def test_a_missing_result_is_no_overload(master):
    assert not master.measure(None)


def test_an_overload_expires_without_new_evidence(master):
    assert master.measure(STARVED)
    assert [master.measure(None) for _ in range(9)] == [True] * 8 + [False]


def test_an_overload_lasts_as_long_as_the_api_server_answers(master):
    assert all(master.measure(STARVED, curl) for curl in [ANSWERED, *[TIMED_OUT] * 7] * 4)


@pytest.mark.parametrize("curl", [TIMED_OUT, REFUSED, HTTP_ERROR])
def test_an_overload_excuses_silence_for_ten_minutes(master, curl):
    assert [master.measure(STARVED, curl) for _ in range(12)] == [True] * 9 + [False] * 3
    assert master.measure(STARVED, ANSWERED)


def test_the_time_between_two_measurements_does_not_count_as_silence(master):
    assert master.measure(STARVED, ANSWERED)
    master.cluster.advance(4 * MINUTE)
    assert [master.measure(STARVED, TIMED_OUT) for _ in range(10)] == [True] * 9 + [False]


@pytest.mark.parametrize("processes", [STOPPED, DEADLOCKED, CALM])
def test_an_api_server_that_hangs_ends_the_overload_at_once(master, processes):
    assert master.measure(STARVED)
    assert not master.measure(processes, TIMED_OUT)


def test_a_spinning_api_server_is_excused_only_if_it_has_answered(master):
    assert not master.measure(SPINNING, TIMED_OUT)
    assert master.measure(SPINNING, ANSWERED)
    assert [master.measure(SPINNING, TIMED_OUT) for _ in range(9)] == [True] * 8 + [False]


def test_two_calm_measurements_in_a_row_end_an_overload(master):
    results = [master.measure(processes) for processes in (STARVED, CALM, STARVED, CALM, CALM)]
    assert results == [True, True, True, True, False]


def test_a_measurement_that_is_read_twice_counts_once(master):
    master.measure(STARVED)
    master.observe(started="t-2")
    for _ in range(2):
        assert master.observe(is_read=True, sample=parse_load(load_output(CALM, None))).overloaded


def test_an_overload_from_a_clock_that_was_ahead_is_dropped(master):
    master.measure(STARVED)
    master.cluster.advance(-timedelta(hours=1))
    assert not master.observe().overloaded


def test_the_condition_appears_when_the_overload_lasts(master):
    def find_condition():
        conditions = masters_status(
            with_verdict(plane(master.seen, master.cluster.memory)), Settled()
        ).conditions
        return next((one for one in conditions if one.type == ConditionType.CPU_SUFFICES), None)

    master.measure(STARVED)
    assert find_condition() is None
    master.measure(STARVED)
    condition = find_condition()
    assert (condition.status, condition.reason) == ("False", Reason.MASTER_OVERLOADED)
    assert "larger instance type" in condition.message


def test_the_advice_is_never_cut(master):
    longest = config().model_copy(update={"clusterid": "c" * 54})
    down = master.observe().observation.model_copy(update={"api": Health.UNHEALTHY})
    message = wait_for_overload(ControlPlane(down, Memory(), longest), "i-" + "x" * 20).message
    assert len(message) <= MAX_TEXT_LENGTH
    assert "cut" not in message


def test_a_restart_waits_briefly_for_the_first_measurement(master):
    master.cluster.api_up = False
    master.observe()
    master.cluster.advance(2 * MINUTE)
    assert isinstance(plan_healing(master.observe(started="t-1")), Wait)
    master.cluster.advance(timedelta(seconds=45))
    assert plan_healing(master.observe()).step is StepKind.RESTART_SERVICES


@pytest.mark.parametrize(("days", "is_renewed"), [(25, False), (2, True)])
def test_only_an_urgent_renewal_restarts_an_overloaded_control_plane(master, days, is_renewed):
    def is_planned():
        ends = CertificateEnd(file="kube-apiserver", ends=NOW + timedelta(days=days), read=NOW)
        memory = master.cluster.memory.model_copy(update={"certificates": {master.id: ends}})
        chosen = decide(Observed(observation=master.seen), memory, config()).chosen
        return isinstance(chosen, Act) and chosen.step is StepKind.RENEW_CERTIFICATES

    master.observe()
    assert is_planned()
    master.measure(STARVED)
    assert is_planned() is is_renewed


@pytest.mark.parametrize(
    ("symptom", "age", "is_slow", "interval"),
    [
        ("", 0, False, None),
        ("", 0, True, 5),
        ("unready/i-worker", 9, False, None),
        ("unready/i-m", 9, False, 1),
        ("api-away/", 9, False, 1),
        ("member-ill/i-m", 60, False, 5),
        ("leader-old/kube-scheduler", 60, False, 5),
    ],
)
def test_the_load_is_measured_only_while_something_is_wrong(symptom, age, is_slow, interval):
    first_seen = {symptom: NOW - age * MINUTE} if symptom else {}

    def is_due(minutes):
        loads = {"i-m": MasterLoad(requested=NOW - minutes * MINUTE)}
        memory = marked(Memory(first_seen=first_seen, loads=loads), joined=["i-m"])
        assert not list_overloaded(memory, NOW)
        return is_check_due(memory, "i-m", NOW, is_slow=is_slow)

    assert next(filter(is_due, range(8)), None) == interval


def test_the_only_master_is_queried_in_every_pass_while_a_member_has_lost_its_machine(master):
    def is_spared(*lost):
        memory = master.cluster.memory
        memory = memory.model_copy(update={"last_members": (*memory.last_members, *lost)})
        return plan_etcd_queries(memory, RECORD, master.seen.machines, master.seen.at).are_spared

    master.measure(STARVED)
    master.observe(is_spared=False)
    assert is_spared()
    # The member is removed only if consecutive observations list it.
    assert not is_spared(EtcdMember(id="f", peer_url="https://192.168.0.250:2380", learner=True))


def test_remembered_sizes_do_not_repeat_the_defragmentation_of_an_overloaded_master(master):
    def is_planned(memory):
        members = confirm_only_member(memory, master.seen.machines, None, at)
        assert members
        seen = master.seen.model_copy(update={"members": members})
        chosen = decide(Observed(observation=seen), memory, config()).chosen
        return isinstance(chosen, Act) and chosen.step is StepKind.DEFRAGMENT

    master.measure(STARVED)
    at, (member,) = master.seen.at, master.cluster.memory.last_members
    nearly_full = member.model_copy(update={"db_size": 7 * 2**30, "db_in_use": 2**30})
    remembered = {"last_members": (nearly_full,), "members_read": at - MINUTE}
    memory = master.cluster.memory.model_copy(update=remembered)
    assert is_planned(memory)
    done = Attempt(subject=master.id, step=StepKind.DEFRAGMENT, started=at, finished=at, outcome=Outcome.DONE)
    assert not is_planned(memory.record(done))
