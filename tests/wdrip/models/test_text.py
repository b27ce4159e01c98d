"""Texts that last are short, whoever writes them and however they come into a model."""

from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel

from tests.wdrip.models.records import NOW, record
from wdrip.models.api.conditions import Condition
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.text import MAX_FAILURE_BYTES, MAX_TEXT_LENGTH, truncate
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress, Step
from wdrip.models.cluster.record import MAX_NOTES, ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import MAX_ATTEMPTS, RETENTION, Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory

LOG = "begins " + "x" * 16_000 + " log: wdrip/logs/c1/uid/20260102-000000-join-worker-ab12.log"


@given(st.text(max_size=2000))
def test_text_keeps_its_beginning_and_its_end(text: str) -> None:
    short = truncate(text)
    assert len(short) <= MAX_TEXT_LENGTH
    assert truncate(short) == short
    assert short[:60] == text[:60]
    assert short[-180:] == text[-180:]
    assert (short == text) == (len(text) <= MAX_TEXT_LENGTH)
    if short != text:
        assert f"({len(text)} characters, cut)" in short


@given(st.text(max_size=1000), st.text(max_size=100), st.text(max_size=1000), st.integers(1, 5))
def test_text_keeps_a_scripts_reason_and_its_log(before: str, reason: str, after: str, times: int) -> None:
    failure = f"{reason}; log: `wdrip logs c1 20260102-000000-join-worker-ab12`"
    short = truncate(f"{before * 20}{failure}{after * 20}" * times)
    assert failure in short
    assert len(short) <= MAX_TEXT_LENGTH or len(short.encode()) <= MAX_FAILURE_BYTES
    assert truncate(short) == short


def attempt(detail: str = "", finished: datetime = NOW, subject: str = "i-1") -> Attempt:
    return Attempt(
        subject=subject,
        group="pool/blue",
        step=StepKind.GROW_POOLS,
        started=finished,
        finished=finished,
        outcome=Outcome.FAILED,
        detail=detail,
    )


LASTING = [
    (attempt(), "detail"),
    (attempt(), "blocked_by"),
    *(
        (
            Operation(what="", subject="", why="", started=NOW, finished=NOW, outcome=Outcome.DONE),
            field,
        )
        for field in ("what", "subject", "why", "detail")
    ),
    (Step(name="", title=""), "title"),
    (Step(name="", title=""), "detail"),
    *((Progress(), field) for field in ("waiting_for", "then", "failure")),
    (PoolObservation(), "refusal"),
    (Wait(message=""), "message"),
    (Act(step=StepKind.REBOOT, reason=""), "reason"),
    (QuorumLost(reason="", evidence=()), "reason"),
    (Condition(type="Ready", status="False", reason="Waiting"), "message"),
    (BackupHealth(ok=False, reason="", message=""), "message"),
]


@pytest.mark.parametrize(
    ("model", "field"), LASTING, ids=lambda item: item if isinstance(item, str) else type(item).__name__
)
def test_stored_texts_are_truncated(model: BaseModel, field: str) -> None:
    read = type(model).model_validate({**model.model_dump(by_alias=False), field: LOG})
    copied = model.model_copy(update={field: LOG})
    dumps = (read.model_dump(by_alias=False), copied.model_dump(mode="json", by_alias=False))
    for shown in (getattr(read, field), *(dump[field] for dump in dumps)):
        assert len(shown) <= MAX_TEXT_LENGTH
        assert shown.endswith("20260102-000000-join-worker-ab12.log")


@pytest.mark.parametrize(("model", "field"), [(Progress(), "failure"), (Step(name="", title=""), "detail")])
def test_progress_text_is_truncated_immediately(model: Any, field: str) -> None:
    setattr(model, field, LOG)
    assert len(getattr(model, field)) <= MAX_TEXT_LENGTH


def test_index_entry_has_the_latest_notes_and_no_long_ones() -> None:
    notes = [f"{number} {LOG}" for number in range(50)]
    for entry in (record(notes), record([]).model_copy(update={"notes": notes})):
        kept = ClusterRecord.model_validate_json(entry.model_dump_json(by_alias=True)).notes
        assert [item.split()[0] for item in kept] == [str(number) for number in range(50 - MAX_NOTES, 50)]
        assert max(map(len, kept)) <= MAX_TEXT_LENGTH


def test_attempts_expire_by_count_and_by_age() -> None:
    memory = Memory()
    for number in range(2 * MAX_ATTEMPTS):
        memory = memory.record(attempt(finished=NOW + timedelta(seconds=number)))
    assert len(memory.attempts) == MAX_ATTEMPTS
    late = ClusterObservation(at=NOW + timedelta(days=3), api=Health.UNKNOWN)
    assert refresh_memory(memory, late).attempts == ()
    just = ClusterObservation(at=NOW + RETENTION, api=Health.UNKNOWN)
    assert len(refresh_memory(memory, just).attempts) == MAX_ATTEMPTS
