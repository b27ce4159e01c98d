"""wdrip's own metrics."""

import dataclasses
from datetime import timedelta

import pytest
from temporalio.testing import ActivityEnvironment

from activities.reconcile.reconcile import Reconcile
from activities.reconcile.tasks import PassTask
from tests.activities.collected_metrics import collect_metrics
from tests.world.cloud import MemoryCloud
from wdrip.clients.alibaba import CloudCalls
from wdrip.clients.errors import ThrottledError
from wdrip.errors import RecordGoneError
from wdrip.models.cluster.record import ClusterRecord


def test_calls_that_the_cloud_refuses_are_counted_by_provider_and_region(cloud: MemoryCloud) -> None:
    provider = dataclasses.replace(cloud.provider("alibaba.dev"), access_key_id="a-busy-account")
    calls = CloudCalls(provider)

    def refuse(_: object) -> None:
        raise ThrottledError("Throttling.User")

    def call_twice() -> None:
        for _ in range(2):
            with pytest.raises(ThrottledError):
                calls(refuse, object(), "describe it")

    labels = [provider.key, provider.region]
    assert collect_metrics(call_twice) == [
        ("wdrip_throttled_calls", 1, [*labels, "refused"]),
        ("wdrip_throttled_calls", 1, [*labels, "postponed"]),
    ]
    # The `wdrip` command calls the cloud as well, and has no metrics.
    call_twice()


def test_a_pass_reports_how_late_it_begins(cloud: MemoryCloud, record: ClusterRecord) -> None:
    started = ActivityEnvironment().info.started_time
    task = PassTask(cluster=record.key, due=started - timedelta(seconds=90))

    def begin() -> None:
        with pytest.raises(RecordGoneError):
            Reconcile(cloud.clients()).reconcile_pass(task)

    ((name, seconds, _),) = collect_metrics(begin)
    assert (name, round(seconds)) == ("wdrip_pass_delay", 90)
