"""The sizes that a recovered cluster gets, and how they are known."""

from datetime import UTC, datetime

import pytest

from activities.recovery.objects import RecoverySizes
from activities.tasks import SizesTask
from tests.activities.indexed import add_to_index as indexed
from tests.activities.recovery.recoveries import Recovery
from tests.activities.scripted import pool_item
from wdrip import names
from wdrip.models.api.resources import NODE_POOL_CRD, POOL_FINALIZER
from wdrip.models.api.stored_objects import StoredObjects

MASTER_SET = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}


def kept(recovery: Recovery, **pools: int) -> StoredObjects:
    """The last requested sizes: three masters, and these pools."""
    items = [pool_item(name, desired) for name, desired in pools.items()]
    return StoredObjects.of(recovery.record.uid, datetime(2026, 1, 1, tzinfo=UTC), MASTER_SET, items)


def write(recovery: Recovery, objects: StoredObjects | None, *, in_place: bool = True) -> tuple[str, ...]:
    """Write the sizes; objects: the copy in the bucket."""
    if objects is not None:
        key = names.stored_objects_key(recovery.record.name)
        recovery.objects[key] = objects.model_dump_json().encode()
    task = SizesTask(cluster=indexed(recovery.cloud, recovery.record), in_place=in_place, masters=2)
    notes: tuple[str, ...] = recovery.run(RecoverySizes(recovery.cloud.clients()).write_sizes, task)
    return notes


@pytest.fixture(autouse=True)
def restored(recovery: Recovery) -> None:
    """The backup is of one master and one worker; two workers are there."""
    api = recovery.cloud.api
    api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 1}}
    api.pools = {"p": pool_item("p", 1), "gone": pool_item("gone", 2)}
    for name in ("i-w1", "i-w2"):
        recovery.cloud.machines.add(name, recovery.tags(), names.ROLE_WORKER, "p")


def test_current_sizes_are_written_once(recovery: Recovery) -> None:
    api = recovery.cloud.api
    assert write(recovery, kept(recovery, p=2, since=1)) == ()
    assert api.masters is not None
    assert api.masters["spec"] == {"replicas": 3}
    assert {name: each["spec"]["infra"]["desiredCapacity"] for name, each in api.pools.items()} == {
        "p": 2,
        "since": 1,
    }
    assert "nodepools.alibabacloud.com" in api.definitions
    api.changes.clear()
    write(recovery, kept(recovery, p=2, since=1))
    assert {change[0] for change in api.changes} == {"define"}


def test_pool_deleted_since_the_backup_is_deleted(recovery: Recovery) -> None:
    write(recovery, kept(recovery, p=5))
    assert recovery.cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] == 5
    assert "gone" not in recovery.cloud.api.pools


def test_without_stored_objects_no_pool_shrinks(recovery: Recovery) -> None:
    recovery.cloud.machines.add("i-s1", recovery.tags(), names.ROLE_WORKER, "since")
    notes = write(recovery, None)
    api = recovery.cloud.api
    assert api.masters is not None
    assert api.masters["spec"] == {"replicas": 2}
    assert {name: each["spec"]["infra"]["desiredCapacity"] for name, each in api.pools.items()} == {
        "p": 2,
        "gone": 2,
    }
    (note,) = notes
    assert "pool since" in note
    assert "apply it again" in note


def test_retired_workers_count_towards_the_targets_sizes(recovery: Recovery) -> None:
    for name in ("i-r1", "i-r2", "i-r3"):
        tags = {**recovery.tags(), names.TAG_FORMER_ROLE: names.ROLE_WORKER}
        recovery.cloud.machines.add(name, tags, names.ROLE_RETIRED, "gone")
    write(recovery, None, in_place=False)
    assert recovery.cloud.api.pools["gone"]["spec"]["infra"]["desiredCapacity"] == 3


def test_a_pool_that_was_being_deleted_at_the_backup_is_made_again(recovery: Recovery) -> None:
    going = pool_item("p", 1)
    going["metadata"] |= {"deletionTimestamp": "then", "finalizers": [POOL_FINALIZER]}
    recovery.cloud.api.pools["p"] = going
    write(recovery, kept(recovery, p=2))
    made = recovery.cloud.api.pools["p"]
    assert "deletionTimestamp" not in made["metadata"]
    assert made["spec"]["infra"]["desiredCapacity"] == 2


def test_crd_being_deleted_at_the_backup_does_not_delete_current_pools(
    recovery: Recovery,
) -> None:
    api = recovery.cloud.api
    for pool in api.pools.values():
        pool["metadata"]["finalizers"] = [POOL_FINALIZER]
    api.delete_definition(NODE_POOL_CRD)
    write(recovery, kept(recovery, p=2))
    assert api.crds[NODE_POOL_CRD]["metadata"]["uid"] != "1"
    assert list(api.pools) == ["p"]
    assert "deletionTimestamp" not in api.pools["p"]["metadata"]
    assert api.pools["p"]["spec"]["infra"]["desiredCapacity"] == 2
