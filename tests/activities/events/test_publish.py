"""One attempt to publish events: no destination waits for another, and a fleet shares a receiver."""

import asyncio
import threading
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from activities.events import publish as publishing
from activities.events.publish import Batches, publish
from activities.reconcile.status import build_cluster_events
from tests.receivers import TOKEN, event, receiver, running_hook
from wdrip.clients.notifications.send import NotificationSettings
from wdrip.models.base.event_kind import EventKind
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.config.notifications import Notifications
from wdrip.models.events.stream import EventStream, PublishTask


def task_of(cluster: str = "c1", **fields) -> PublishTask:
    stream = EventStream()
    stream.add(event(at=datetime.now(UTC), **fields))
    return stream.make_task(ClusterKey(name=cluster, uid="u1", provider="p"), None)


def settings(*receivers) -> NotificationSettings:
    return NotificationSettings(Notifications(receivers=list(receivers)), "http://ui.test")


async def test_a_hanging_bucket_and_a_failing_hook_do_not_stop_another_receiver(monkeypatch, caplog) -> None:
    monkeypatch.setattr(publishing, "STORE_SECONDS", 0.2)
    released = threading.Event()
    with running_hook() as good, running_hook(status=500) as bad:
        both = settings(receiver(bad.url, name="bad"), receiver(good.url, name="good"))
        result = await publish(task_of(), both, Batches(), released.wait)
    released.set()
    assert (result.stored, result.deliveries["good"].sent, result.deliveries["bad"].sent) == (False, 1, 0)
    assert result.next_at == result.deliveries["bad"].retry_at
    assert "receiver bad was not notified: it answered 500" in caplog.text
    assert TOKEN not in caplog.text + result.model_dump_json()


async def test_a_storm_in_a_fleet_becomes_one_message() -> None:
    batches = Batches()
    with running_hook() as hook:
        tasks = [task_of(f"c{number}") for number in range(200)]
        results = await asyncio.gather(
            *(publish(task, settings(receiver(hook.url)), batches, int) for task in tasks)
        )
    assert {result.deliveries["webhook"].sent for result in results} == {1}
    assert (len(hook.requests), len(hook.events())) == (1, 200)
    assert hook.requests[0].json["title"].endswith("(and 199 more)")


async def test_a_secret_that_an_error_quotes_is_not_sent() -> None:
    with running_hook() as hook:
        task = task_of(detail="kubeadm join --token abcdef.0123456789abcdef failed")
        await publish(task, settings(receiver(hook.url)), Batches(), int)
    assert b"0123456789abcdef" not in hook.requests[0].body


def test_requests_and_problems_become_kubernetes_events_on_the_master_set() -> None:
    events = [
        event(EventKind.OPERATION_DONE, reason="write-sizes"),
        event(EventKind.UNHEALTHY, message="down"),
    ]
    built = build_cluster_events((), events, {("MasterSet", "masterset"): "uid-1"})
    assert [(item["reason"], item["type"], item["message"]) for item in built] == [
        ("WriteSizes", "Normal", "write-sizes done"),
        ("Unhealthy", "Warning", "Unhealthy: down"),
    ]
    assert {item["involvedObject"]["uid"] for item in built} == {"uid-1"}


@pytest.mark.parametrize(("kind", "code"), [("dingtalk", 130101), ("wecom", 45009)])
async def test_five_workers_stay_within_a_robots_limit_and_ten_once_it_has_objected(
    kind, code, monkeypatch
) -> None:
    clock, batches = SimpleNamespace(now=1.0, monotonic=lambda: clock.now), Batches()

    async def sleep(seconds: float) -> None:
        clock.now += max(seconds, 0)

    monkeypatch.setattr("activities.events.publish.time", clock)
    monkeypatch.setattr(
        "activities.events.publish.asyncio", SimpleNamespace(**vars(asyncio) | {"sleep": sleep})
    )
    with running_hook(answer=b'{"errcode":0}') as hook:
        robot = settings(receiver(hook.url, kind))

        async def count_a_minute() -> int:
            times = []
            while not times or times[-1] <= times[0] + 60:
                assert not (await publish(task_of(), robot, batches, int)).errors
                times.append(clock.now)
            return len(times) - 1

        assert 5 * await count_a_minute() == 20
        hook.answer = b'{"errcode":%d}' % code
        refused = await publish(task_of(), robot, batches, int)
        assert (refused.deliveries[kind].sent, bool(refused.next_at)) == (0, True)
        assert "20 messages a minute" in refused.errors[0]
        hook.answer = b'{"errcode":0}'
        assert 10 * await count_a_minute() == 20
