"""Certificates are renewed before they expire, one master at a time, and at once when they have expired."""

import pytest

from tests.wdrip.planning.masters.certificates import DAY, HOUR, certificates_expiring_in
from tests.world.planes import config
from tests.world.planned import PlannedCluster
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import CertificateEnd
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.masters.certificates import certificates_to_read, describe_expiry, expires_soon
from wdrip.planning.reconcile.decide import decide


def decide_with_expiry(cluster: PlannedCluster, *days: float, api: Health | None = None) -> object:
    observation = cluster.look()
    if api is not None:
        observation = observation.model_copy(update={"api": api, "nodes": None, "master_set": None})
    memory = cluster.memory.model_copy(update={"certificates": certificates_expiring_in(cluster, *days)})
    return decide(Observed(observation=observation), memory, config()).chosen


@pytest.mark.parametrize("masters", [1, 3])
def test_renewal_starts_a_month_before_expiry_earliest_first(masters: int) -> None:
    cluster = PlannedCluster.of(masters)
    assert decide_with_expiry(cluster, *[31] * masters) == Settled()
    found = decide_with_expiry(cluster, *[300] * (masters - 1), 29)
    assert isinstance(found, Act)
    assert (found.step, found.target.instance_id) == (
        StepKind.RENEW_CERTIFICATES,
        cluster.masters()[-1].id,
    )


def test_certificates_older_than_a_renewal_request_are_renewed() -> None:
    cluster = PlannedCluster.of(3)
    memory = cluster.memory.model_copy(
        update={"certificates": certificates_expiring_in(cluster, 300, 364, 364)}
    )
    observed = Observed(observation=cluster.look())

    def chosen(days_ago: float, *attempts: Attempt) -> object:
        asked = config().model_copy(update={"certificates_after": cluster.now() - days_ago * DAY})
        return decide(observed, memory.model_copy(update={"attempts": attempts}), asked).chosen

    assert chosen(70) == Settled()
    assert chosen(-1) == Settled()
    found = chosen(30)
    assert isinstance(found, Act)
    assert (found.step, found.target.instance_id, found.reason) == (
        StepKind.RENEW_CERTIFICATES,
        cluster.masters()[0].id,
        "new certificates were requested",
    )

    # Its clock is behind: what is new looks old, and is left alone all the same.
    before = cluster.now() - 2 * HOUR
    renewed = Attempt(
        subject=cluster.masters()[0].id,
        step=StepKind.RENEW_CERTIFICATES,
        started=before,
        finished=before,
        outcome=Outcome.DONE,
    )
    assert chosen(30, renewed) == Settled()


def test_no_api_server_restarts_while_no_other_serves() -> None:
    cluster = PlannedCluster.of(3)
    cluster.backends = (cluster.masters()[0].id,)
    found = decide_with_expiry(cluster, 29, 300, 300)
    assert not isinstance(found, Act) or found.step is not StepKind.RENEW_CERTIFICATES


def test_expired_certificates_are_renewed_before_any_remediation() -> None:
    """wdrip does not trust such an API server: it appears to be down."""
    cluster = PlannedCluster.of(3)
    found = decide_with_expiry(cluster, 1, -1, -2, api=Health.UNHEALTHY)
    assert isinstance(found, Act)
    assert (found.step, found.target.instance_id) == (
        StepKind.RENEW_CERTIFICATES,
        cluster.masters()[2].id,
    )


@pytest.mark.parametrize("masters", [1, 3])
def test_urgent_renewal_comes_before_adding_a_master(masters: int) -> None:
    """A launch and a join would take longer than that."""
    cluster = PlannedCluster.of(masters, masters + 2)
    found = decide_with_expiry(cluster, *[300] * (masters - 1), 2 / 60 / 24)
    assert isinstance(found, Act)
    assert (found.step, found.target.instance_id) == (
        StepKind.RENEW_CERTIFICATES,
        cluster.masters()[-1].id,
    )
    launch = decide_with_expiry(cluster, *[300] * (masters - 1), 2)
    assert isinstance(launch, Act) and launch.step is StepKind.LAUNCH_MASTER


@pytest.mark.parametrize(("days", "is_renewed"), [(2 / 60 / 24, True), (2, False)])
def test_urgent_renewal_of_the_only_master_does_not_wait_for_launched_masters_to_join(
    days: float, is_renewed: bool
) -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.turn()
    assert cluster.steps() == [StepKind.LAUNCH_MASTER]
    found = decide_with_expiry(cluster, days, 300, 300)
    assert isinstance(found, Act)
    assert (found.step is StepKind.RENEW_CERTIFICATES) == is_renewed


def test_renewed_certificates_are_read_again_and_not_renewed_twice() -> None:
    cluster = PlannedCluster.of(1)
    (master,) = cluster.masters()
    machines = cluster.look().machines
    memory = cluster.memory.model_copy(update={"certificates": certificates_expiring_in(cluster, 20)})
    assert certificates_to_read(memory, machines, cluster.now()) == frozenset()
    assert certificates_to_read(memory, machines, cluster.now() + DAY) == {master.id}
    renewed = Attempt(
        subject=master.id,
        step=StepKind.RENEW_CERTIFICATES,
        started=cluster.now(),
        finished=cluster.now(),
        outcome=Outcome.DONE,
    )
    cluster.memory = memory.record(renewed)
    assert decide_with_expiry(cluster, 20) == Settled()
    assert certificates_to_read(cluster.memory, machines, cluster.now()) == {master.id}


def test_failed_renewal_blocks_nothing_else() -> None:
    cluster = PlannedCluster.of(1)
    (master,) = cluster.masters()
    failed = Attempt(
        subject=master.id,
        step=StepKind.RENEW_CERTIFICATES,
        started=cluster.now(),
        finished=cluster.now(),
        outcome=Outcome.FAILED,
    )
    cluster.memory = cluster.memory.record(failed)
    assert decide_with_expiry(cluster, 20) == Settled()
    assert decide_with_expiry(cluster, -1) == Settled()


def test_status_says_when_certificates_expire() -> None:
    cluster = PlannedCluster.of(3)
    assert describe_expiry({}, cluster.now()) == ""
    far = describe_expiry(certificates_expiring_in(cluster, 300, 200, 365), cluster.now())
    assert far == f"valid until {cluster.now() + 200 * DAY:%Y-%m-%d}"
    near = describe_expiry(certificates_expiring_in(cluster, 300, 50, 365), cluster.now())
    assert cluster.masters()[1].id in near
    assert "starts renewing" in near


@pytest.mark.parametrize(
    ("file", "told"),
    [
        ("kubernetes/pki/ca.crt", True),
        ("kubernetes/pki/front-proxy-ca.crt", True),
        ("etcd/pki/ca.crt", True),
        ("etcd/pki/peer.crt", True),
        ("kubernetes/pki/apiserver-etcd-client.crt", True),
        ("kubernetes/pki/apiserver.crt", False),
    ],
)
def test_status_warns_half_a_year_before_a_ca_expires(file: str, told: bool) -> None:
    cluster = PlannedCluster.of(1)
    ((machine, found),), now = certificates_expiring_in(cluster, 364).items(), cluster.now()

    def ending(days: int) -> dict[str, CertificateEnd]:
        return {machine: found.model_copy(update={"every": {f"/etc/{file}": now + days * DAY}})}

    assert not expires_soon(ending(181), now)
    assert expires_soon(ending(179), now) == told
    assert ("create another cluster" in describe_expiry(ending(179), now)) == told


def test_a_new_master_is_asked_for_its_certificates_only_once_it_is_an_etcd_voter() -> None:
    cluster = PlannedCluster.of(1, 3)

    def count_asked() -> int:
        return len(certificates_to_read(cluster.memory, cluster.look().machines, cluster.now() + DAY))

    cluster.turn()
    assert (len(cluster.masters()), count_asked()) == (3, 1)
    for _ in range(20):
        cluster.turn()
    assert count_asked() == 3
