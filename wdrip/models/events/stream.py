"""The events that have not reached all their destinations yet. They are part of the workflow's state."""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import TypeVar

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.events.alerts import Alerts
from wdrip.models.events.event import Event

MAX_UNSTORED_BYTES = 100_000
"""The limit of the events that are queued while the bucket is unreachable: about 400."""
MAX_UNSENT_BYTES = 20_000
MAX_UNREPORTED = 10
_MAX_STORED_AT_ONCE = 40

_Item = TypeVar("_Item", bound=BaseModel)


class Notice(WorkflowState):
    """An event that receivers may have to be told about."""

    number: int
    """Counts up from 1."""
    event: Event


class Delivery(WorkflowState):
    """The delivery state of one receiver."""

    sent: int = 0
    """The number of the last notice that was sent or skipped."""
    tried: int = 0
    """The number of the last notice in a message that failed."""
    failures: int = 0
    """The number of consecutive failures."""
    retry_at: AwareDatetime | None = None
    recent: tuple[AwareDatetime, ...] = ()
    """When the receiver got its latest messages about operations."""


class PublishTask(WorkflowState):
    """Write events to the history, and send the notifications that are due."""

    cluster: ClusterKey
    unstored: tuple[Event, ...] = ()
    unsent: tuple[Notice, ...] = ()
    deliveries: dict[str, Delivery] = Field(default_factory=dict)
    """By the receiver's name."""
    paused_until: AwareDatetime | None = None
    last: bool = False
    """True if the workflow is about to end, so that no message can be held back for a summary."""
    erase: bool = False
    """True to delete the history instead, because the cluster was deleted with its backups."""


class Published(WorkflowState):
    """The result of a `PublishTask`."""

    stored: bool = True
    deliveries: dict[str, Delivery] = Field(default_factory=dict)
    """For every receiver that is configured."""
    next_at: AwareDatetime | None = None
    """When a message that failed or was held back is due."""
    errors: tuple[Text, ...] = ()


class EventStream(BaseModel):
    """A queue for each destination, so that one that is unreachable delays no other."""

    model_config = ConfigDict(extra="ignore")

    alerts: Alerts = Field(default_factory=Alerts)
    count: int = 0
    """The number of the latest notice."""
    unstored: list[Event] = Field(default_factory=list)
    """Not in the bucket yet."""
    unsent: list[Notice] = Field(default_factory=list)
    """Not sent to every receiver yet."""
    unreported: list[Event] = Field(default_factory=list)
    """Not written as Kubernetes Events yet."""
    deliveries: dict[str, Delivery] = Field(default_factory=dict)
    errors: tuple[Text, ...] = ()
    """What failed in the last attempt, for the Web UI."""

    def add(self, event: Event, *, report: bool = True, notify: bool = True) -> list[Event]:
        """Queue the event for the bucket (`unstored`), Kubernetes (`unreported`) and receivers (`unsent`).

        Returns the events dropped from `unstored`, and those dropped from `unsent` unless they are good news.

        report: False to create no Kubernetes Event, because the step's attempts already create one.
        notify: whether to notify the receivers.
        """
        self.count += 1
        if not event.reminder:
            self.unstored.append(event)
            if report:
                self.unreported = [*self.unreported, event][-MAX_UNREPORTED:]
        if notify:
            self.unsent.append(Notice(number=self.count, event=event))
        dropped_notices = _trim(self.unsent, MAX_UNSENT_BYTES, self._rank_notice)
        # The events of users' requests are dropped last.
        dropped_events = _trim(self.unstored, MAX_UNSTORED_BYTES, lambda event: bool(event.by))
        return [*(notice.event for notice in dropped_notices if not notice.event.is_good), *dropped_events]

    def make_task(
        self, cluster: ClusterKey, paused_until: datetime | None, *, last: bool = False, erase: bool = False
    ) -> PublishTask:
        return PublishTask(
            cluster=cluster,
            unstored=tuple(self.unstored[:_MAX_STORED_AT_ONCE]),
            unsent=tuple(self.unsent),
            deliveries=self.deliveries,
            paused_until=paused_until,
            last=last,
            erase=erase,
        )

    def confirm(self, task: PublishTask, result: Published) -> None:
        """Drop what has been published. Events may have been added since the task was made."""
        if result.stored:
            self.unstored = [event for event in self.unstored if event not in task.unstored]
        self.deliveries = result.deliveries
        # A notice stays until the slowest receiver has it. Without receivers, all in the task are done.
        last_in_task = task.unsent[-1].number if task.unsent else 0
        last_sent = min((delivery.sent for delivery in result.deliveries.values()), default=last_in_task)
        self.unsent = [notice for notice in self.unsent if notice.number > last_sent]

    def confirm_reported(self, events: Sequence[Event]) -> None:
        """Remove the events that were written as Kubernetes Events from their queue."""
        self.unreported = [event for event in self.unreported if event not in events]

    def _rank_notice(self, notice: Notice) -> int:
        """Rank a notice for dropping: first successes, then failures and reminders, then problems."""
        event = notice.event
        if event.kind is EventKind.OPERATION_DONE:
            return 0
        # Keep the newest notice. Otherwise a queue full of old problems would block all new notices.
        is_newest = notice.number == self.count
        return 1 if (event.kind.is_operation or event.reminder) and not is_newest else 2


def _trim(items: list[_Item], limit: int, rank: Callable[[_Item], int]) -> list[_Item]:
    """Remove and return the oldest items of the lowest rank, until the others fit into `limit` bytes."""
    excess, removed = sum(map(_size, items)) - limit, []
    while excess > 0:
        item = min(items, key=rank)
        items.remove(item)
        removed.append(item)
        excess -= _size(item)
    return removed


def _size(item: BaseModel) -> int:
    return len(item.model_dump_json().encode())
