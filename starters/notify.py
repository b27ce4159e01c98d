"""`wdrip notify test`: try the receivers of notifications and the heartbeat URL."""

import asyncio
from collections.abc import Awaitable
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main
from starters.shared.options import output_option
from starters.view.documents import TABLES, format_list
from starters.view.tables import table
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.clients.notifications.send import NotificationSettings
    from wdrip.models.config.notifications import Receiver
    from wdrip.models.config.provider import WdripConfig


@click.group(name="notify")
def command() -> None:
    """Test the notifications that the section `notifications` of the configuration file sets up."""


@command.command(name="test", short_help="send a test message to every receiver")
@click.argument("receiver", required=False)
@output_option()
def test(receiver: str | None, output: str) -> int:
    """Send a test message to RECEIVER, or to all receivers and the heartbeat URL. Exit with 1 if one fails.

    It is sent from this machine with this configuration file. Real notifications come from the worker, so run
    this where the worker runs. It warns about a receiver whose `clusters` match none of your clusters.
    """
    from starters.client.session import load_config
    from wdrip.clients.notifications.send import read_settings

    config = load_config()
    settings = read_settings(config)
    known = [entry.name for entry in settings.section.receivers]
    if not known and not settings.section.heartbeat:
        remedy = "add `notifications.receivers` as in docs/reference/troubleshooting/notifications.md"
        raise InvalidInput(str(config.path), "has no receivers", remedy)
    if receiver is not None and receiver not in known:
        raise InvalidInput(
            "RECEIVER", f"there is no receiver {receiver!r}", f"known: {', '.join(known) or 'none'}"
        )
    results = asyncio.run(_send_tests(settings, receiver))
    if output in TABLES:
        rows = [(name, kind, "failed" if error else "sent", error) for name, kind, error in results]
        print(table(("RECEIVER", "TYPE", "RESULT", "ERROR"), rows, output, below="ERROR"))
    else:
        items = [
            {"name": name, "type": kind, "sent": not error, "error": error} for name, kind, error in results
        ]
        print(format_list("Delivery", items, output))
    if failed := sum(bool(error) for _, _, error in results):
        log(f"{failed} of {len(results)} failed: check their `url` and `secret` in {config.path}")
    _check_filters(config, [entry for entry in settings.section.receivers if receiver in (None, entry.name)])
    return FAILED if failed else DONE


def _check_filters(config: "WdripConfig", receivers: list["Receiver"]) -> None:
    """Warn about each receiver that matches no cluster of any provider: it gets only test messages."""
    from starters.client.session import list_cluster_names, open_bucket
    from wdrip.models.base.text import abbreviate_list

    unmatched = [receiver for receiver in receivers if receiver.clusters != ["*"]]
    clusters, failure = set[str](), ""
    for entry in config.file.providers:
        if not unmatched:
            return
        try:
            clusters.update(list_cluster_names(open_bucket(config.provider(entry.name))))
        except WdripError as error:
            failure = f"the clusters of provider {entry.name} cannot be listed: {error}"
        unmatched = [receiver for receiver in unmatched if not any(map(receiver.covers, clusters))]
    known = abbreviate_list(sorted(clusters)) or "none"
    for receiver in unmatched:
        if failure:
            log(f"warning: receiver {receiver.name} may match no cluster (found: {known}); {failure}")
        else:
            log(
                f"warning: receiver {receiver.name} matches no cluster (found: {known}), so it gets no "
                f"notifications; check its `clusters` in {config.path}"
            )


async def _send_tests(settings: "NotificationSettings", only: str | None) -> list[tuple[str, str, str]]:
    """Send the test messages. Return each receiver's name, type and error (empty on success)."""
    from wdrip.clients.notifications.send import ping

    section = settings.section
    attempts = [
        _await_delivery(receiver.name, receiver.type, _send_test(receiver, settings))
        for receiver in section.receivers
        if only in (None, receiver.name)
    ]
    if section.heartbeat and only is None:
        attempts.append(
            _await_delivery("heartbeat", "heartbeat", ping(section.heartbeat.url.get_secret_value()))
        )
    return await asyncio.gather(*attempts)


async def _await_delivery(name: str, kind: str, sending: Awaitable[None]) -> tuple[str, str, str]:
    """Await a test message. Return the receiver's name, its type, and the error (empty on success)."""
    try:
        await sending
    except WdripError as error:
        return name, kind, str(error)
    return name, kind, ""


async def _send_test(receiver: "Receiver", settings: "NotificationSettings") -> None:
    import getpass

    from wdrip.clients.notifications.send import send
    from wdrip.models.base.event_kind import EventKind
    from wdrip.models.events.event import Event
    from wdrip.planning.events.messages import compose, describe_event

    now, user = datetime.now(UTC), getpass.getuser()
    language = receiver.language or settings.section.language
    event = Event(
        kind=EventKind.TEST,
        at=now,
        since=now,
        reason="Test",
        message=f"{user} ran wdrip notify test",
        by=user,
    )
    await send(receiver, compose([describe_event("", event, language, settings.workflows_url)], language))


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
