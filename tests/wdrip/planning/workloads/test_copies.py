"""A replica's local volume is deleted only while the other replicas are Ready."""

from datetime import UTC, datetime

import pytest

from wdrip.models.observation.workload import PodState
from wdrip.planning.workloads.copies import why_last_copy


def replica(name, *, is_ready):
    workload = name.rpartition("-")[0]
    return PodState(
        namespace="shop",
        name=name,
        node="other",
        phase="Running" if is_ready else "Pending",
        created=datetime(2026, 1, 1, tzinfo=UTC),
        owner="StatefulSet",
        workload=f"shop/StatefulSet/{workload}",
        claims=(f"data-{name}",),
    )


@pytest.mark.parametrize(
    ("unready", "stays"),
    [("db-0", True), ("db-10", True), ("db-1", False), ("web-0", False), ("my-db-0", False)],
)
def test_claim_without_a_pod_is_matched_to_its_stateful_set_by_name(unready, stays):
    pods = [replica("db-2", is_ready=True), replica(unready, is_ready=False)]
    assert (unready in why_last_copy({"shop/data-db-1"}, pods, {"other"})) == stays
