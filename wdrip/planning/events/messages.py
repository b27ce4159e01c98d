"""Puts events into words: one message for one event, or a summary of many."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import truncate_bytes
from wdrip.models.config.notifications import Language
from wdrip.models.events.event import Event
from wdrip.planning.events.texts import LABELS, choose_wording

MAX_TEXT_BYTES = 1900
"""WeCom accepts 2,048 bytes, the least of all services."""

_MAX_DETAIL_BYTES = 900
_MAX_NAME_BYTES = 100
_LAST_LINE_BYTES = 150
_UNAFFECTED_BY_PAUSE = (EventKind.BACKUPS_FAILING, EventKind.TEST, EventKind.OPERATION_DONE)


@dataclass(frozen=True)
class Item:
    """An event in a message, with its texts in the receiver's language. Each text is one line."""

    cluster: str
    event: Event
    title: str
    what: str
    next: str
    command: str
    link: str


@dataclass(frozen=True)
class Message:
    """Plain text for people, and its parts for programs."""

    title: str
    text: str
    """Begins with the title."""
    items: tuple[Item, ...]
    """The most urgent first."""


def describe_event(
    cluster: str, event: Event, language: Language, link: str, paused_until: datetime | None = None
) -> Item:
    wording = choose_wording(event)
    values = {name: _one_line(getattr(event, name), _MAX_NAME_BYTES) for name in ("reason", "subject", "by")}
    values |= {"cluster": cluster, "until": _format_time(event.until) if event.until else "?"}
    title, following = wording.title[language].format(**values), wording.next[language].format(**values)
    if event.reminder:
        title = LABELS["reminder"][language] + title
    if paused_until and not event.resolved and event.kind not in _UNAFFECTED_BY_PAUSE:
        following = LABELS["paused"][language].format(until=_format_time(paused_until))
    what = (
        event.summary if event.kind.is_operation else "; ".join(filter(None, (event.message, event.detail)))
    )
    return Item(
        cluster=cluster,
        event=event,
        title=f"{cluster}: {title}" if cluster else title,
        what=_one_line(what, _MAX_DETAIL_BYTES),
        next=following,
        command=wording.command.format(**values),
        link=link,
    )


def compose(items: Sequence[Item], language: Language) -> Message:
    """Return a message with the most urgent item in full, and a line for each of the others that fit."""
    first, *others = ordered = sorted(items, key=_rank)
    labels = {name: label[language] for name, label in LABELS.items()}
    title = f"[wdrip] {first.title}" + (f" {labels['more'].format(count=len(others))}" if others else "")
    parts = {
        "what": first.what,
        "since": "" if first.event.resolved else _format_time(first.event.since),
        "next": first.next,
        "command": first.command,
        "link": first.link,
    }
    lines = [title, *(labels[name] + value for name, value in parts.items() if value)]
    if others:
        lines += ["", labels["also"]]
        room = MAX_TEXT_BYTES - _LAST_LINE_BYTES - len("\n".join(lines).encode())
        listed, omitted = _list_briefly(others, room)
        lines += listed
        if omitted:
            is_one = all(item.cluster == first.cluster for item in others)
            command = f"wdrip get operations {first.cluster} --since 1d" if is_one else "wdrip status"
            lines.append(labels["rest"].format(count=omitted, command=command))
    return Message(title, "\n".join(lines), tuple(ordered))


def _list_briefly(items: Sequence[Item], room: int) -> tuple[list[str], int]:
    """Return a line for each title, with a count if it repeats, and the number of items that did not fit."""
    groups: dict[str, list[Item]] = {}
    for item in items:
        groups.setdefault(item.title, []).append(item)
    lines, omitted = list[str](), 0
    for title, (item, *more) in groups.items():
        line = f"- {title}" + (f" (x{len(more) + 1})" if more else "")
        if not item.event.is_good and not item.event.kind.is_operation:
            # The message about a held machine has the command that gives consent.
            line += f": {item.what if item.event.reason == Reason.MACHINE_HELD else item.command}"
        room -= len(line.encode()) + 1
        if room >= 0:
            lines.append(line)
        else:
            omitted += len(more) + 1
    return lines, omitted


def _rank(item: Item) -> tuple[bool, bool, bool, float]:
    """Approvals, then other problems, failures and good news; the newest first."""
    event = item.event
    is_approval = event.kind is EventKind.APPROVAL_NEEDED and not event.resolved
    # "Well again" comes before the failures that preceded it.
    is_minor = event.is_good and not (event.kind is EventKind.UNHEALTHY and not event.subject)
    return not is_approval, is_minor, event.kind.is_operation or event.resolved, -event.at.timestamp()


def _one_line(text: str, limit: int) -> str:
    """Text from a cluster must not be able to add a line that looks like wdrip's, such as a command."""
    printable = "".join(character if character.isprintable() else " " for character in text)
    return truncate_bytes(" ".join(printable.split()), limit)


def _format_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
