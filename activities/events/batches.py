"""Merges the messages of all clusters to one receiver, so that a storm stays below its rate limit."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

from wdrip.clients.errors import ThrottledError
from wdrip.clients.notifications.formats import RATE_LIMIT_CODES
from wdrip.clients.notifications.send import send
from wdrip.models.config.notifications import Language, Receiver
from wdrip.planning.events.messages import Item, compose

GAP_SECONDS = 6.0
"""Between two messages of a worker to a chat or mailbox."""

_ROBOT_GAP_SECONDS = 16.0
"""DingTalk and WeCom take 20 messages a minute for a robot, and DingTalk then blocks it for ten minutes. At
four a minute, five workers can share one."""

_THROTTLED_GAP_SECONDS = 31.0
_THROTTLED_FOR_SECONDS = 86_400.0
"""A robot that reports its limit anyway gets two a minute for a day. With a longer gap, a message would not
be sent within the deadline of `publish_events`."""

_WEBHOOK_GAP_SECONDS = 1.0


@dataclass
class _Batch:
    items: list[Item]
    sending: "asyncio.Task[None]" = field(init=False)


class Batches:
    """Holds nothing that a crash could lose: every caller waits until its items are sent."""

    def __init__(self, gap_seconds: float = GAP_SECONDS) -> None:
        self._gap_seconds = gap_seconds
        self._open: dict[str, _Batch] = {}
        self._next: dict[str, float] = {}
        """When each receiver may get its next message."""
        self._throttled_until: dict[str, float] = {}

    async def send(self, receiver: Receiver, items: Sequence[Item], language: Language) -> None:
        """Send the items with those of other callers. Raises TemporaryError."""
        if batch := self._open.get(receiver.name):
            batch.items += items
        else:
            batch = self._open[receiver.name] = _Batch(list(items))
            batch.sending = asyncio.create_task(self._send_when_due(receiver, batch, language))
            batch.sending.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(batch.sending)

    async def _send_when_due(self, receiver: Receiver, batch: _Batch, language: Language) -> None:
        try:
            await asyncio.sleep(self._next.get(receiver.name, 0) - time.monotonic())
        finally:
            del self._open[receiver.name]
        self._next[receiver.name] = time.monotonic() + self._choose_gap(receiver)
        try:
            await send(receiver, compose(batch.items, language))
        except ThrottledError:
            self._throttled_until[receiver.name] = time.monotonic() + _THROTTLED_FOR_SECONDS
            raise

    def _choose_gap(self, receiver: Receiver) -> float:
        if time.monotonic() < self._throttled_until.get(receiver.name, 0):
            return _THROTTLED_GAP_SECONDS
        if receiver.type in RATE_LIMIT_CODES:
            return _ROBOT_GAP_SECONDS
        return (
            min(self._gap_seconds, _WEBHOOK_GAP_SECONDS) if receiver.type == "webhook" else self._gap_seconds
        )
