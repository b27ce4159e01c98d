"""The memory is bounded, and the most important attempts are dropped last."""

from datetime import UTC, datetime, timedelta

from wdrip.models.reconcile.attempt import MASTERS, MAX_ATTEMPTS, RETENTION, Attempt, Outcome, pool_group
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def attempt(step: StepKind, number: int, group: str) -> Attempt:
    at = NOW + timedelta(seconds=number)
    return Attempt(
        subject=f"i-{number}", group=group, step=step, started=at, finished=at, outcome=Outcome.FAILED
    )


def test_failed_launches_do_not_displace_attempts_on_masters() -> None:
    deleted = [attempt(StepKind.DELETE_MACHINE, number, MASTERS) for number in range(3)]
    growths = [
        attempt(StepKind.GROW_POOLS, 10 + number, pool_group("p")) for number in range(2 * MAX_ATTEMPTS)
    ]
    memory = Memory()
    for item in (*deleted, *growths):
        memory = memory.record(item)
    assert memory.attempts[:3] == tuple(deleted)
    assert len(memory.attempts) == 3 + MAX_ATTEMPTS
    assert memory.attempts[-1] == growths[-1]


def test_attempts_of_every_kind_are_bounded_by_number_and_age() -> None:
    memory = Memory()
    for number in range(MAX_ATTEMPTS + 50):
        memory = memory.record(attempt(StepKind.REBOOT, number, MASTERS))
    assert len(memory.attempts) == MAX_ATTEMPTS
    assert memory.at(NOW + RETENTION + timedelta(hours=1)).attempts == ()
