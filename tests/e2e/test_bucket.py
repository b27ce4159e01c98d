"""A cluster whose bucket is unreachable, or names another installation as its owner.

One cluster goes through all of it; every test leaves it healthy.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.fault import trigger_pass
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "two-owners"


@pytest.fixture(scope="module")
def three(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """Three masters and one worker."""
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME) as cluster:
        cluster.scale_masters(3)
        cluster.await_healthy(3)
        yield cluster


def test_a_released_master_leaves_etcd_while_the_bucket_is_away_for_ten_minutes(three: LiveCluster) -> None:
    stack, since = three.stack, datetime.now(UTC)
    *left, released = (master.instance_id for master in three.masters())
    with Writer(three.kubeconfig) as writer:
        stack.admin.add_fault("oss", "*", "error", count=None, code="ServiceUnavailable", status=503)
        try:
            three.ecs.delete_instance(released)
            stack.until(lambda: datetime.now(UTC) > since + timedelta(minutes=10), 660, "ten minutes to pass")
            assert len(three.members()) == 2
            assert [master.instance_id for master in three.masters()] == left
            assert three.condition("Ready")["reason"] == "BucketSilent"
        finally:
            stack.admin.clear_faults()
        three.await_healthy(3)
    assert writer.lost() == []
    assert set(left) < {master.instance_id for master in three.masters()}


def test_of_two_installations_only_the_one_that_took_over_acts(three: LiveCluster) -> None:
    first, bought = three.stack, len(three.stack.admin.calls("ecs", "RunInstances"))
    with Writer(three.kubeconfig) as writer, _installation(first, "second") as second:
        refused = answered(lambda: "another installation" in second.wdrip("adopt", NAME, fails=2).err)
        second.until(refused, 120, "its worker to start, and to refuse")
        second.wdrip("adopt", NAME, "--take-over")
        three.scale_pool(2)
        three.await_pool(POOL, 2, JOINED_SECONDS)
        first.until(lambda: _has_ended(first), 120, "the former owner's workflow to end")
        assert "another installation" in first.wdrip("backup", NAME, fails=2).err
        first.wdrip("adopt", NAME, "--take-over")
        trigger_pass(three, 0)
        second.until(lambda: _has_ended(second), 120, "the second owner's workflow to end")
    assert writer.lost() == []
    assert len(first.admin.calls("ecs", "RunInstances")) == bought + 1


@contextmanager
def _installation(first: Stack, namespace: str) -> Iterator[Stack]:
    """Another namespace of Temporal with a worker of its own, for the same cloud and bucket."""
    first.temporal("operator", "namespace", "create", "--namespace", namespace)
    second = Stack(first.home)
    second.environment["TEMPORAL_NAMESPACE"] = namespace
    attributes = [word for name in names.SEARCH_ATTRIBUTES for word in ("--name", name, "--type", "Keyword")]
    add = ("operator", "search-attribute", "create", *attributes)
    second.until(answered(lambda: bool(second.temporal(*add))), 60, "the namespace")
    with subprocess.Popen([sys.executable, "-m", "worker"], env=second.environment) as worker:
        try:
            yield second
        finally:
            worker.kill()


def _has_ended(stack: Stack) -> bool:
    described = stack.temporal("workflow", "describe", "--workflow-id", NAME, "--output", "json")
    return "closeTime" in json.loads(described.out)["workflowExecutionInfo"]
