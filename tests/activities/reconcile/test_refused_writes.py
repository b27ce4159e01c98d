"""A write that the cluster refuses stops no other, and is reported where users can see it."""

from datetime import UTC, datetime
from functools import partial

import pytest

from activities.healing.crds import _recreate_objects
from activities.reconcile.context import CloudAccess
from activities.reconcile.reconcile import reconcile
from activities.reconcile.tasks import PassTask
from tests.activities.observation.failing_reads import fail
from tests.activities.observation.idle_cluster import cloud, record  # noqa: F401 - fixtures
from tests.activities.scripted import ScriptedApi, node_item, pool_item
from wdrip.clients.errors import ConflictError, ForbiddenError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind

# ruff: noqa: F811 - the imported fixtures are arguments

DENIED = ForbiddenError('cannot write: admission webhook "guard" denied the request: no')
DOWN = TemporaryError('cannot write: failed calling webhook "guard": context deadline exceeded')


@pytest.fixture
def one_pass(cloud, run, record):
    """Runs a pass that has three Events to write; returns its result and the stored blockers."""
    cloud.api.pools = {name: pool_item(name, desired=0) for name in "pq"}
    access, now = CloudAccess(cloud.clients()), datetime.now(UTC)
    done = tuple(
        Attempt(subject=name, step=StepKind.UNCORDON, started=now, finished=now, outcome=Outcome.DONE)
        for name in "abc"
    )

    def one_pass():
        found = run(partial(reconcile, access, PassTask(cluster=record.key, unreported=done)))
        return found, access.memory(record.key).memory.problems

    return one_pass


def conditions(item):
    return {condition["type"]: condition["message"] for condition in item["status"]["conditions"]}


@pytest.mark.parametrize("error", [DENIED, DOWN], ids=["denied", "down"])
@pytest.mark.parametrize("write", ["set_finalizers", "add_event", "set_status"])
def test_refused_write_is_reported_until_it_succeeds_and_stops_no_other(cloud, one_pass, write, error):
    fail(cloud.api, write, error)

    found, (blocker,) = one_pass()

    assert (found.reported, found.write_failed) == (False, True)
    assert (blocker.message, blocker.is_unhealthy) == (str(error), True)
    others = {"set_finalizers": "finalizers", "add_event": "event", "set_status": "status"}
    del others[write]
    assert {change[0] for change in cloud.api.changes} == set(others.values())
    if write != "set_status":
        assert conditions(cloud.api.masters)["WritesAccepted"] == str(error)

    delattr(cloud.api, write)
    found, blockers = one_pass()

    assert (found.reported, found.write_failed, blockers) == (True, False, ())
    assert "WritesAccepted" not in conditions(cloud.api.masters)


def test_one_refused_pool_does_not_stop_the_next(cloud, one_pass):
    fail(cloud.api, "set_finalizers", DENIED, times=1)

    one_pass()

    assert cloud.api.pools["q"]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert any('"guard"' in message for message in conditions(cloud.api.pools["p"]).values())


@pytest.mark.parametrize(("write", "error"), [("add_event", DENIED), ("set_finalizers", DOWN)])
def test_writes_that_would_fail_the_same_way_are_tried_once_per_pass(cloud, one_pass, write, error):
    calls = fail(cloud.api, write, error)

    one_pass()

    assert len(calls) == 1


def test_step_does_not_wait_for_a_webhook_that_timed_out_before(cloud, one_pass):
    calls = fail(cloud.api, "add_event", DOWN)
    one_pass()
    cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] = 1

    found, blockers = one_pass()

    assert isinstance(found.decision, Act)
    assert (len(calls), len(blockers)) == (1, 1)


def test_conflict_is_retried_but_not_reported(cloud, one_pass):
    fail(cloud.api, "set_finalizers", ConflictError("the object has been modified"))

    found, blockers = one_pass()

    assert (found.reported, blockers) == (False, ())


def test_failed_read_and_terminating_node_are_reported(cloud, one_pass):
    fail(cloud.api, "list_kubelet_events", TemporaryError("cannot list the Events: junk in etcd"))
    node = cloud.api.node_items["192.168.0.9.i-gone"] = node_item("192.168.0.9.i-gone", "Unknown")
    node["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.com/hold"]}

    _, (read, terminating) = one_pass()

    assert read.is_unhealthy
    assert "Events: junk in etcd" in read.message
    assert "example.com/hold" in terminating.message
    assert "kubectl patch node 192.168.0.9.i-gone" in terminating.message
    shown = conditions(cloud.api.masters)
    assert (shown["ApiReadable"], shown["NodesRemoved"]) == (read.message, terminating.message)


def test_refused_master_set_does_not_stop_the_pools_from_being_recreated():
    api, masters = ScriptedApi(), {"metadata": {"name": "masterset"}, "spec": {"replicas": 1}}
    stored = StoredObjects.of("uid", datetime.now(UTC), masters, [pool_item("p")], {})
    fail(api, "create_if_missing", DOWN, times=1)

    with pytest.raises(PermanentError, match='"guard"'):
        _recreate_objects(api, stored)

    assert list(api.pools) == ["p"]


@pytest.mark.parametrize("reason", ["AdmissionBlocks", "AddOnsNotReady"])
def test_unhealthy_add_ons_after_a_recovery_are_a_blocker(cloud, run, record, reason):
    access, left = CloudAccess(cloud.clients()), AddonHealth(ok=False, reason=reason, message="left")
    run(partial(reconcile, access, PassTask(cluster=record.key, addons=left)))
    (blocker,) = access.memory(record.key).memory.problems
    assert (blocker.message, blocker.is_unhealthy) == ("left", True)
