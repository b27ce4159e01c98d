"""What proves that the kubelet of a Node from a backup runs, if its lease does not look fresh."""

from datetime import UTC, datetime, timedelta

import pytest

from wdrip.models.observation.cluster import ClusterObservation, NodeState
from wdrip.models.reconcile.members import Health
from wdrip.planning.facts.leases import is_renewed, lease_symptoms

START = datetime(2026, 3, 1, 12, tzinfo=UTC)
OLD, NEWER = START - timedelta(hours=2), START - timedelta(hours=1)


@pytest.mark.parametrize(
    ("renewals", "runs"),
    [((OLD, NEWER), True), ((OLD, OLD), False), ((OLD, None), False), ((None, OLD), False)],
    ids=["renewed", "unchanged", "becomes unreadable", "becomes readable"],
)
def test_only_a_renewal_of_the_lease_is_proof(renewals, runs):
    first_seen = {}
    for minutes, renewed in enumerate(renewals):
        at = START + timedelta(minutes=minutes)
        node = NodeState(name="192.168.0.3.i-w1", ready=Health.HEALTHY, lease_renewed=renewed)
        symptoms = lease_symptoms(ClusterObservation(at=at, api=Health.HEALTHY, nodes=(node,)), {"i-w1"})
        first_seen = {key: first_seen.get(key, at) for key in symptoms}
    assert is_renewed(node, first_seen, at) == runs
