"""Planners decide on an attempt's cause, whatever its detail says."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW, ago
from tests.world.planes import plane
from wdrip.errors import PermanentError
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.retries import last_refusal
from wdrip.planning.pools.backoff import find_launch_failures, write_backoff
from workflows.cluster.steps import make_failed_attempts

DENIED = 'admission webhook "guard.example.com" denied the request: not today'


def failed(step: StepKind, detail: str, cause: Cause, subject: str = "", minutes: int = 0) -> Attempt:
    at = ago(minutes=minutes)
    attempt = Attempt(
        subject=subject,
        group=pool_group("a"),
        step=step,
        started=at,
        finished=at,
        outcome=Outcome.FAILED,
        detail=detail,
        cause=cause,
    )
    return Attempt.model_validate_json(attempt.model_dump_json())


@pytest.mark.parametrize(
    ("detail", "cause", "refused"),
    [("any wording", Cause.from_error(PermanentError(DENIED)), True), (DENIED, Cause(), False)],
    ids=["reworded", "only-quoted"],
)
def test_the_cause_decides_whether_a_step_was_refused(detail: str, cause: Cause, refused: bool) -> None:
    memory = Memory(attempts=(failed(StepKind.SET_DESIRED, detail, cause),))
    cluster = plane(ClusterObservation(at=NOW, api=Health.HEALTHY), memory)
    wait = write_backoff(cluster, "a", StepKind.SET_DESIRED)
    assert (wait is not None and DENIED in wait.message) == refused
    assert (last_refusal(memory, "", StepKind.SET_DESIRED) is not None) == refused


def test_identical_failures_are_counted_across_wordings() -> None:
    attempts = (
        failed(StepKind.GROW_POOLS, "no", Cause.from_error("the disk of i-1 is full"), "i-1", 3),
        failed(StepKind.GROW_POOLS, "i-2 did not boot", Cause.from_error("i-2 did not boot"), "i-2", 2),
        failed(StepKind.GROW_POOLS, "no", Cause.from_error("i-3 did not boot"), "i-3", 1),
    )
    assert find_launch_failures("a", Memory(attempts=attempts), None).identical == 2


def test_a_refusal_is_kept_and_bounded_when_the_detail_is_truncated() -> None:
    step, error = Act(step=StepKind.DRAIN, reason="a test"), f"{'x' * 500} {DENIED} {'机' * 5000}"
    (attempt,) = make_failed_attempts(
        step, NOW - timedelta(minutes=1), NOW, error, Cause.from_error(PermanentError(error))
    )
    assert "guard.example.com" not in attempt.detail
    assert attempt.refusal
    assert attempt.refusal.name == "guard.example.com"
    assert len(attempt.cause.model_dump_json().encode()) < 400
