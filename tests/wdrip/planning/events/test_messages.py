"""Who gets which events when, and what the messages say."""

import shlex

import pytest

from starters.runtime.commands import COMMANDS
from tests.receivers import T0, event
from tests.wdrip.planning.events.streams import LINK, deliver, stream_of
from wdrip.models.base.event_kind import EventKind as Kind
from wdrip.models.events.stream import Delivery, EventStream
from wdrip.planning.events.messages import MAX_TEXT_BYTES, compose, describe_event


def text_of(*events, language="en", **options) -> str:
    return compose(
        [describe_event("prod", item, language, LINK, **options) for item in events], language
    ).text


@pytest.mark.parametrize(
    ("fields", "kinds"),
    [
        ({}, [Kind.OPERATION_FAILED]),
        ({"events": ["OperationDone"]}, [Kind.OPERATION_DONE]),
        ({"clusters": ["pro*"]}, [Kind.OPERATION_FAILED]),
        ({"clusters": ["test-*"]}, []),
        ({"clusters": ["!test-*"]}, [Kind.OPERATION_FAILED]),
        ({"clusters": ["!pro*", "*"]}, []),
        ({"clusters": ["dev-*", "!test-*"]}, []),
    ],
)
def test_a_receiver_gets_what_it_has_chosen_once(fields: dict, kinds: list[Kind]) -> None:
    stream = stream_of(event(Kind.OPERATION_DONE), event())
    assert [item.kind for item in deliver(stream, 0, **fields)] == kinds
    assert (deliver(stream, 1, **fields), stream.unsent) == ((), [])


def test_a_storm_of_failures_becomes_a_summary_and_loses_none() -> None:
    stream, sizes = EventStream(), []
    for second in range(0, 200, 10):
        stream.add(event(seconds=second))
        sizes.append(len(deliver(stream, second)))
    assert sizes == [1, 1, 1] + [0] * 17
    assert len(deliver(stream, 15 * 60)) == 17


def test_a_storm_does_not_hold_back_a_problem() -> None:
    stream = stream_of(event(), event(Kind.UNHEALTHY))
    stream.deliveries = {"webhook": Delivery(recent=(T0, T0, T0))}
    assert len(deliver(stream, 1)) == 2


def test_a_failed_message_is_retried_with_growing_pauses_for_a_day() -> None:
    stream = stream_of(event())
    tried = [second for second in range(0, 1300, 5) if deliver(stream, second, works=False)]
    assert tried == [0, 5, 15, 35, 75, 155, 315, 615, 915, 1215]
    assert deliver(stream, 86_399, works=False)
    assert (deliver(stream, 87_000), stream.unsent) == ((), [])


def test_a_new_approval_does_not_wait_for_the_next_retry() -> None:
    stream = stream_of(event())
    deliver(stream, 0, works=False)
    stream.add(event(Kind.APPROVAL_NEEDED))
    assert len(deliver(stream, 1, works=False)) == 2
    assert not deliver(stream, 2)


def test_nobody_is_asked_for_an_approval_that_has_lapsed() -> None:
    lapsed = event(Kind.APPROVAL_NEEDED, 1, resolved=True)
    assert deliver(stream_of(event(Kind.APPROVAL_NEEDED), lapsed), 2) == (lapsed,)


def test_a_message_says_cluster_cause_next_step_command_and_link() -> None:
    assert text_of(event(Kind.APPROVAL_NEEDED, message="etcd has no quorum", detail="it would lose 4m")) == (
        "[wdrip] prod: a recovery needs your approval\n"
        "What happened: etcd has no quorum; it would lose 4m\n"
        "Since: 2026-03-01 12:00:00 UTC\n"
        "Next: The cluster stays down until you approve. wdrip reminds you every 30 minutes.\n"
        "Run: wdrip approve prod\n"
        f"Web UI: {LINK}"
    )


def test_a_message_promises_no_automatic_recovery_during_a_pause() -> None:
    approval = event(Kind.APPROVAL_NEEDED, until=T0)
    assert "by itself at 2026-03-01 12:00:00 UTC" in text_of(approval)
    assert "Next: The cluster is paused until 2026-03-01" in text_of(approval, paused_until=T0)


@pytest.mark.parametrize("kind", list(Kind))
def test_every_kind_has_its_own_words_in_both_languages(kind: Kind) -> None:
    for resolved in (False,) if kind.is_operation or kind is Kind.TEST else (False, True):
        item = event(kind, subject="i-1", until=T0, resolved=resolved)
        english, chinese = (describe_event("prod", item, language, LINK) for language in ("en", "zh"))
        assert english.title != "prod: Reboot"
        assert (english.title + english.next).isascii()
        assert not chinese.title.isascii()
        assert not chinese.next.isascii()
        assert shlex.split(english.command)[1] in COMMANDS


@pytest.mark.parametrize("language", ["en", "zh"])
def test_a_summary_begins_with_the_approval_and_fits_every_service(language: str) -> None:
    failures = [event(seconds=n, reason=f"Step{n % 70}", detail="错" * 300) for n in range(1, 140)]
    text = text_of(
        *failures, event(Kind.APPROVAL_NEEDED, message="错" * 300, detail="错" * 300), language=language
    )
    assert len(text.encode()) <= MAX_TEXT_BYTES
    assert text.splitlines()[4].endswith("wdrip approve prod")
    assert "(x2)" in text
    assert text.endswith("wdrip get operations prod --since 1d")
