"""A replica's local volume is deleted only while the other replicas are Ready."""

from datetime import UTC, datetime

import pytest

from wdrip.models.observation.workload import PodState
from wdrip.planning.workloads.copies import find_replicated, why_last_copy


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
    ((workload, claims),) = find_replicated({"shop/data-db-1"}, pods).items()
    replicas = [pod for pod in pods if pod.workload == workload]
    assert (unready in why_last_copy("drained", claims, replicas, 0, {"other"})) == stays


def test_evicted_replica_does_not_block_another_claim_on_its_node():
    pods = [replica("db-0", is_ready=False), replica("db-1", is_ready=True)]
    assert why_last_copy("drained", ["shop/data-db-0", "shop/data-db-3"], pods, 2, {"other"}) == ""


@pytest.mark.parametrize(("desired", "stays"), [(2, False), (3, True)])
def test_volume_stays_while_another_replica_has_no_pod(desired, stays):
    pods = [replica("db-0", is_ready=False), replica("db-1", is_ready=True)]
    claims = ["shop/data-db-0", "shop/log-db-0"]
    assert ("has no pod" in why_last_copy("drained", claims, pods, desired, {"other"})) == stays


@pytest.mark.parametrize(
    ("own", "is_ready", "stays"),
    [
        ([], True, False),
        ([], False, True),
        (["shop/data-db-0"], True, False),
        (["shop/data-db-0"], False, True),
    ],
)
@pytest.mark.parametrize("shared", ["shared", "config-db-1"])
def test_claim_that_all_replicas_share_neither_blocks_a_removal_nor_hides_a_replica(
    shared, own, is_ready, stays
):
    pods = [replica(f"db-{number}", is_ready=is_ready or number != 1) for number in range(3)]
    pods = [pod.model_copy(update={"claims": (*pod.claims, shared)}) for pod in pods]
    why = why_last_copy("drained", [*own, f"shop/{shared}"], pods, 3, {"other"})
    assert why.endswith("db-1 is not Ready") if stays else not why


@pytest.mark.parametrize("node", ["", "drained"])
def test_replica_that_needs_the_shared_volume_of_the_drained_node_is_no_other_copy(node):
    pods = [replica(f"db-{number}", is_ready=False) for number in range(2)]
    pods = [pod.model_copy(update={"claims": ("shared",), "node": node}) for pod in pods]
    assert why_last_copy("drained", ["shop/shared"], pods, 2, {"drained", "other"}) == ""


def test_claim_stays_one_replicas_own_if_another_replica_mounts_it_too():
    reader = replica("db-1", is_ready=True).model_copy(update={"claims": ("data-db-0", "data-db-1")})
    pods = [replica("db-0", is_ready=True), reader]
    assert "has no pod" in why_last_copy("drained", ["shop/data-db-0"], pods, 3, {"other"})
