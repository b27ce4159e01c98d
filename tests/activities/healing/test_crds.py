"""The step that recreates deleted CRDs and their objects."""

from datetime import UTC, datetime

import pytest

from activities.healing.crds import CrdSteps
from activities.tasks import StepResult
from tests.activities.conftest import Run
from tests.activities.scripted import DEFINITIONS, ScriptedCloud, pool_item
from tests.activities.step_helpers import (
    cloud,
    record,
    task,
    worker,
)
from wdrip import names
from wdrip.models.api.resources import NODE_POOL_CRD, POOL_FINALIZER
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]


@pytest.fixture
def stored(cloud: ScriptedCloud, record: ClusterRecord) -> StoredObjects:
    """Two pools with finalizers and a MasterSet, as stored in the bucket."""
    cloud.api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}
    for name in ("p", "q"):
        cloud.api.pools[name] = pool_item(name, desired=2, labels={"tier": name})
        cloud.api.pools[name]["metadata"] |= {"finalizers": [POOL_FINALIZER], "labels": {"team": "a"}}
    uids = dict.fromkeys(DEFINITIONS, "1")
    return StoredObjects.of(record.uid, datetime.now(UTC), cloud.api.masters, cloud.api.pools.values(), uids)


def restore(cloud: ScriptedCloud, run: Run, record: ClusterRecord, stored: StoredObjects | None) -> Attempt:
    if stored is not None:
        cloud.oss.objects[names.stored_objects_key(record.name)] = stored.model_dump_json().encode()
    step = task(record, StepKind.RESTORE_DEFINITIONS)
    result: StepResult = run(CrdSteps(cloud.clients()).restore_definitions, step)
    return result.attempts[0]


@pytest.mark.parametrize("which", [DEFINITIONS[:1], DEFINITIONS[1:], DEFINITIONS])
def test_deleted_crds_are_recreated_with_their_objects(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, stored: StoredObjects, which: tuple[str, ...]
) -> None:
    worker(cloud, record)
    for name in which:
        cloud.api.delete_definition(name)
    for _ in range(2):
        assert restore(cloud, run, record, stored).outcome is Outcome.DONE

    assert [change[1] for change in cloud.api.changes if change[0] == "define"] == list(which)
    assert cloud.api.masters is not None
    assert cloud.api.masters["spec"] == {"replicas": 3}
    for name in ("p", "q"):
        found = cloud.api.pools[name]
        assert found["spec"] == {"infra": {"desiredCapacity": 2}, "labels": {"tier": name}}
        assert (found["metadata"]["labels"], found["metadata"]["finalizers"]) == (
            {"team": "a"},
            [POOL_FINALIZER],
        )
        assert "deletionTimestamp" not in found["metadata"]
    assert list(cloud.machines.machines) == ["i-w"]


def test_objects_that_a_user_recreated_are_not_overwritten(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, stored: StoredObjects
) -> None:
    cloud.api.pools = {"p": pool_item("p", desired=9)}
    cloud.api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 5}}
    assert restore(cloud, run, record, stored).outcome is Outcome.DONE
    assert cloud.api.changes == [("create", "q")]
    assert cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] == 9


def test_pool_that_a_user_had_deleted_is_deleted_again(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, stored: StoredObjects
) -> None:
    cloud.api.delete_definition(NODE_POOL_CRD)
    assert restore(cloud, run, record, stored.model_copy(update={"deleted": ("q",)})).outcome is Outcome.DONE
    assert "deletionTimestamp" in cloud.api.pools["q"]["metadata"]
    assert "deletionTimestamp" not in cloud.api.pools["p"]["metadata"]


def test_finalizer_that_blocks_a_crd_is_named_and_nothing_is_lost(
    cloud: ScriptedCloud, run_late: Run, record: ClusterRecord, stored: StoredObjects
) -> None:
    cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    cloud.api.pools["new"] = pool_item("new")
    cloud.api.pools["new"]["metadata"]["finalizers"] = [POOL_FINALIZER]
    cloud.api.delete_definition(NODE_POOL_CRD)
    attempt = restore(cloud, run_late, record, stored)
    assert attempt.outcome is Outcome.FAILED
    assert "NodePool p with theirs" in attempt.detail
    assert "NodePool new" in attempt.detail
    assert cloud.api.pools["new"]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert "define" not in [change[0] for change in cloud.api.changes]


@pytest.mark.parametrize("foreign", [False, True])
def test_pool_terminating_with_an_earlier_crd_is_recreated(
    cloud: ScriptedCloud, run_late: Run, record: ClusterRecord, stored: StoredObjects, foreign: bool
) -> None:
    for pool in cloud.api.pools.values():
        pool["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    if foreign:
        cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    attempt = restore(cloud, run_late, record, stored)
    assert attempt.outcome is (Outcome.FAILED if foreign else Outcome.DONE)
    assert ("theirs" in attempt.detail) == foreign
    for name in ("q",) if foreign else ("p", "q"):
        assert "deletionTimestamp" not in cloud.api.pools[name]["metadata"]
        assert cloud.api.pools[name]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert "define" not in [change[0] for change in cloud.api.changes]


def test_pool_without_a_stored_copy_keeps_its_finalizer(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, stored: StoredObjects
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    only = stored.model_copy(update={"node_pools": stored.node_pools[1:]})
    attempt = restore(cloud, run, record, only)
    assert attempt.outcome is Outcome.FAILED
    assert "no copy of p" in attempt.detail
    assert cloud.api.changes == []


def test_without_a_stored_copy_only_the_crds_are_created(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.crds, cloud.api.pools, cloud.api.masters = {}, {}, None
    assert restore(cloud, run, record, None).outcome is Outcome.DONE
    assert [change[0] for change in cloud.api.changes] == ["define", "define"]
    assert cloud.api.masters is None
