"""Which problems a pass reports."""

from dataclasses import replace
from datetime import timedelta

from tests.receivers import T0
from tests.world.cluster import SimulatedCluster
from tests.world.planes import config, plane, record
from wdrip.models.api.conditions import Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind as Kind
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.planning.events.problems import list_notifications, list_unknown
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import wait_for_annotation
from wdrip.planning.reconcile.decide import decide
from wdrip.planning.reconcile.verdict import list_problems

GOOD = BackupHealth(ok=True, reason=Reason.BACKUP_RECENT, message="")


class Observer:
    """Passes over a simulated cluster, whose steps never run."""

    def __init__(self, masters: int = 3, workers: int = 0) -> None:
        self.cluster, self.memory = SimulatedCluster(), Memory()
        self.cluster.stop_clock(T0)
        self.cluster.start_masters(masters)
        if workers:
            self.cluster.start_workers("blue", workers)
        self.observe()

    def observe(self, backups: BackupHealth | None = GOOD, **remembered):
        observed = self.cluster.observed(record(T0), self.memory)
        self.memory = refresh_memory(self.memory, observed.observation).model_copy(update=remembered)
        found = plane(observed.observation, self.memory), decide(observed, self.memory, config()), backups
        self.unknown = list_unknown(*found)
        return {problem.kind: problem for problem in list_notifications(list_problems(*found))}


def test_a_healthy_cluster_has_no_problem_even_while_it_grows() -> None:
    observer = Observer(workers=2)
    assert observer.observe() == {}
    assert Kind.UNHEALTHY not in observer.unknown
    observer.cluster.scale(5)
    assert observer.observe() == {}


def test_a_hung_master_makes_the_cluster_unhealthy() -> None:
    observer = Observer()
    master = observer.cluster.masters()[1]
    observer.cluster.hang(master.id)
    assert master.id in observer.observe()[Kind.UNHEALTHY].message


def test_a_change_that_waits_for_a_paused_master_is_healthy_unless_a_master_is_missing() -> None:
    observer, unknown = Observer(), []
    paused = wait_for_annotation("the replacement of an outdated master is held")
    for _ in range(2):
        observed = observer.cluster.observed(record(T0), observer.memory)
        plan = replace(decide(observed, observer.memory, config()), masters=paused)
        unknown += [Kind.UNHEALTHY in list_unknown(plane(observed.observation, observer.memory), plan, GOOD)]
        observer.cluster.lose(observer.cluster.masters()[-1].id)
    assert unknown == [False, True]


def test_an_unreachable_cluster_is_unhealthy_and_resolves_nothing() -> None:
    observer = Observer()
    observer.cluster.set_unreachable()
    assert list(observer.observe(None)) == [Kind.UNHEALTHY]
    assert {Kind.CIRCUIT_BREAKER, Kind.BACKUPS_FAILING} <= set(observer.unknown)


def test_many_lost_workers_are_a_circuit_breaker() -> None:
    observer = Observer(workers=5)
    for worker in observer.cluster.workers("blue")[:4]:
        observer.cluster.lose(worker.id)
    observer.observe()
    observer.cluster.advance(timedelta(seconds=30))
    assert observer.observe()[Kind.CIRCUIT_BREAKER].urgent


def test_a_bad_backup_is_urgent_and_a_missed_one_is_not() -> None:
    observer = Observer()
    for reason, urgent in ((Reason.BACKUP_BAD, True), (Reason.BACKUP_MISSED, False)):
        found = observer.observe(BackupHealth(ok=False, reason=reason, message=""))
        assert found[Kind.BACKUPS_FAILING].urgent is urgent


def test_certificates_are_a_problem_when_they_expire_soon_and_again_when_not_renewed() -> None:
    observer, reasons = Observer(), []
    for days in (90, 50, 10):
        end = CertificateEnd(file="apiserver.crt", ends=T0 + timedelta(days=days), read=T0)
        found = observer.observe(certificates={observer.cluster.masters()[0].id: end})
        reasons += [problem.reason for problem in found.values()]
    assert reasons == [Reason.EXPIRING, "RenewalOverdue"]
