"""Builds and delivers streams of events."""

from datetime import timedelta

from tests.receivers import T0, receiver
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.events.stream import EventStream, Published
from wdrip.planning.events.delivery import plan_message

KEY = ClusterKey(name="prod", uid="u1", provider="p")
LINK = "http://ui.test/namespaces/default/workflows/prod"


def deliver(stream: EventStream, seconds: float, *, works: bool = True, **fields):
    """Return the events that one receiver is sent at that time."""
    now, task = T0 + timedelta(seconds=seconds), stream.make_task(KEY, None)
    planned = plan_message(receiver(**fields), task, now)
    after = planned.succeeded(now) if works or not planned.events else planned.failed(now)
    stream.confirm(task, Published(deliveries={"webhook": after}))
    return planned.events


def stream_of(*events) -> EventStream:
    stream = EventStream()
    for item in events:
        stream.add(item)
    return stream
