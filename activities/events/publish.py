"""Writes a cluster's events to its history, and sends them to the receivers."""

import asyncio
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime
from logging import getLogger

from temporalio import activity

from activities.support import clock
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.errors import ThrottledError
from wdrip.clients.notifications.formats import RATE_LIMIT_CODES
from wdrip.clients.notifications.send import NotificationSettings, send
from wdrip.errors import WdripError
from wdrip.models.config.notifications import Language, Receiver
from wdrip.models.events.event import Event
from wdrip.models.events.stream import Delivery, Published, PublishTask
from wdrip.planning.events.delivery import plan_message
from wdrip.planning.events.messages import Item, compose, describe_event
from wdrip.security.redaction import redact
from wdrip.store.history import append_events, remove_history

GAP_SECONDS = 6.0
"""The minimum interval between two messages from one worker to a chat or mailbox."""

_ROBOT_GAP_SECONDS = 16.0
"""DingTalk and WeCom take 20 messages a minute for a robot, and DingTalk then blocks it for ten minutes. At
four a minute, five workers can share a robot."""

_THROTTLED_GAP_SECONDS = 31.0
_THROTTLED_FOR_SECONDS = 86_400.0
"""A robot that throttles anyway gets two messages a minute for a day. With a longer gap, a message would not
be sent within the deadline of `publish_events`."""

_WEBHOOK_GAP_SECONDS = 1.0

STORE_SECONDS = 10.0
"""A write that takes longer is repeated later, so that the next notification need not wait for it."""

_log = getLogger(__name__)

_threads = ThreadPoolExecutor(16, thread_name_prefix="history")


@dataclass
class _Batch:
    items: list[Item]
    sending: "asyncio.Task[None]" = field(init=False)


class Batches:
    """Batches each receiver's messages. Callers wait until their items are sent, so a crash loses none."""

    def __init__(self, gap_seconds: float = GAP_SECONDS) -> None:
        self._gap_seconds = gap_seconds
        self._unsent: dict[str, _Batch] = {}
        self._next_send_at: dict[str, float] = {}
        """When each receiver may get its next message."""
        self._throttled_until: dict[str, float] = {}

    async def send(self, receiver: Receiver, items: Sequence[Item], language: Language) -> None:
        """Add the items to the receiver's next message, and wait until it is sent. Raises TemporaryError."""
        if batch := self._unsent.get(receiver.name):
            batch.items += items
        else:
            batch = self._unsent[receiver.name] = _Batch(list(items))
            batch.sending = asyncio.create_task(self._send_when_due(receiver, batch, language))
            # Retrieve the error, or asyncio would log it if all callers have been cancelled.
            batch.sending.add_done_callback(lambda task: task.cancelled() or task.exception())
        # A cancelled caller must not cancel the message, which has other callers' items too.
        await asyncio.shield(batch.sending)

    async def _send_when_due(self, receiver: Receiver, batch: _Batch, language: Language) -> None:
        try:
            await asyncio.sleep(self._next_send_at.get(receiver.name, 0) - time.monotonic())
        finally:
            # From now on, new items go into the next batch.
            del self._unsent[receiver.name]
        self._next_send_at[receiver.name] = time.monotonic() + self._choose_gap(receiver)
        try:
            await send(receiver, compose(batch.items, language))
        except ThrottledError:
            self._throttled_until[receiver.name] = time.monotonic() + _THROTTLED_FOR_SECONDS
            raise

    def _choose_gap(self, receiver: Receiver) -> float:
        """Return the seconds to leave between two messages to the receiver."""
        if time.monotonic() < self._throttled_until.get(receiver.name, 0):
            return _THROTTLED_GAP_SECONDS
        if receiver.type in RATE_LIMIT_CODES:
            return _ROBOT_GAP_SECONDS
        if receiver.type == "webhook":
            return min(self._gap_seconds, _WEBHOOK_GAP_SECONDS)
        return self._gap_seconds


class Events:
    """The activity that publishes events. It is asynchronous, so hanging receivers block no step or pass."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._batches = Batches()

    @activity.defn
    async def publish_events(self, task: PublishTask) -> Published:
        """Try every destination once, all at the same time. The result says what remains to be done.

        A receiver gets a message twice if the worker dies between sending it and reporting that.
        """
        settings = self._clients.notifications()
        return await publish(task, settings, self._batches, lambda: self._store(task))

    def _store(self, task: PublishTask) -> None:
        cluster = task.cluster
        bucket = self._clients.bucket(cluster.provider)
        if not task.erase:
            append_events(bucket, cluster.name, cluster.uid, task.unstored)
        elif bucket.head(names.cluster_key(cluster.name)) is None:
            # Otherwise the name is in use again, and the history is no longer the deleted cluster's alone.
            remove_history(bucket, cluster.name)


async def publish(
    task: PublishTask, settings: NotificationSettings, batches: Batches, store: Callable[[], None]
) -> Published:
    """Update the history and notify the receivers. store: a blocking write that may raise WdripError."""
    errors: list[str] = []
    deliveries: dict[str, Delivery] = {}
    retry_times: list[datetime | None] = []

    async def update_history() -> bool:
        try:
            if task.unstored or task.erase:
                await asyncio.wait_for(asyncio.wrap_future(_threads.submit(store)), STORE_SECONDS)
        except (WdripError, TimeoutError) as error:
            errors.append(f"the history was not written: {str(error) or 'the bucket does not answer'}")
            return False
        except Exception:  # noqa: BLE001 - raising would make the notifications be sent again
            _log.exception("%s: the history was not written", task.cluster.name)
            return False
        return True

    async def notify(receiver: Receiver) -> None:
        name, language = task.cluster.name, receiver.language or settings.section.language
        planned = plan_message(receiver, task, clock.now())
        items = [
            describe_event(name, _redacted(event), language, settings.link(name), task.paused_until)
            for event in planned.events
        ]
        try:
            if items:
                await batches.send(receiver, items, language)
            delivery = planned.succeeded(clock.now())
        except WdripError as error:
            errors.append(f"receiver {receiver.name} was not notified: {error}")
            delivery = planned.failed(clock.now())
        deliveries[receiver.name] = delivery
        retry_times.append(planned.held_until or delivery.retry_at)

    stored, _ = await asyncio.gather(
        update_history(), asyncio.gather(*map(notify, settings.section.receivers))
    )
    for error in errors:
        _log.warning("%s: %s", task.cluster.name, error)
    next_at = min(filter(None, retry_times), default=None)
    return Published(stored=stored, deliveries=deliveries, next_at=next_at, errors=tuple(errors))


def _redacted(event: Event) -> Event:
    """Remove secrets from the event, which may quote errors and is sent to outside services."""
    return event.model_copy(update={"message": redact(event.message), "detail": redact(event.detail)})
