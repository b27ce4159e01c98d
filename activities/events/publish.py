"""Writes a cluster's events to its history, and sends them to the receivers."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from logging import getLogger

from temporalio import activity

from activities.events.batches import Batches
from activities.support import clock
from activities.support.clients import Clients
from wdrip.clients.notifications.settings import NotificationSettings
from wdrip.errors import WdripError
from wdrip.models.config.notifications import Receiver
from wdrip.models.events.event import Event
from wdrip.models.events.stream import Delivery, Published, PublishTask
from wdrip.planning.events.delivery import plan_message
from wdrip.planning.events.messages import describe_event
from wdrip.security.redaction import redact
from wdrip.store.history import append_events, remove_history

STORE_SECONDS = 10.0
"""A write that takes longer is repeated later, so that the next notification need not wait for it."""

_log = getLogger(__name__)

_threads = ThreadPoolExecutor(16, thread_name_prefix="history")


class Events:
    """Uses none of the threads of steps and passes, however many receivers hang."""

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
        if task.erase:
            remove_history(bucket, cluster.name)
        else:
            append_events(bucket, cluster.name, cluster.uid, task.unstored)


async def publish(
    task: PublishTask, settings: NotificationSettings, batches: Batches, store: Callable[[], None]
) -> Published:
    """See `Events.publish_events`. store: updates the history; it may block, and raise WdripError."""
    errors, deliveries, due = list[str](), dict[str, Delivery](), list[datetime | None]()

    async def update_history() -> bool:
        try:
            if task.unstored or task.erase:
                await asyncio.wait_for(asyncio.wrap_future(_threads.submit(store)), STORE_SECONDS)
        except (WdripError, TimeoutError) as error:
            errors.append(f"the history was not written: {str(error) or 'the bucket does not answer'}")
            return False
        except Exception:  # noqa: BLE001 - if the activity failed, its messages would be sent again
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
        due.append(planned.held_until or delivery.retry_at)

    stored, _ = await asyncio.gather(
        update_history(), asyncio.gather(*map(notify, settings.section.receivers))
    )
    for error in errors:
        _log.warning("%s: %s", task.cluster.name, error)
    next_at = min(filter(None, due), default=None)
    return Published(stored=stored, deliveries=deliveries, next_at=next_at, errors=tuple(errors))


def _redacted(event: Event) -> Event:
    """Errors quote the cluster and its machines, and a message leaves the operator's systems."""
    return event.model_copy(update={"message": redact(event.message), "detail": redact(event.detail)})
