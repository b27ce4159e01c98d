"""Which of several decisions is chosen, and how it is serialized."""

from datetime import UTC, datetime

import pytest
from pydantic import TypeAdapter

from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Target, Wait, first_of
from wdrip.models.reconcile.step_kind import StepKind

ACT = Act(step=StepKind.REBOOT, target=Target(instance_id="i-1"), reason="it is ill")
OTHER = Act(step=StepKind.DRAIN, reason="another")
WAIT = Wait(message="wait")
LATER = Wait(message="wait for something else")
SOON, LATE = (Wait(message="wait", until=datetime(2026, 3, 1, 12, minute, tzinfo=UTC)) for minute in (1, 2))
LOST = QuorumLost(reason="gone", evidence=("m0: its machine is gone",))


@pytest.mark.parametrize(
    ("decisions", "followed"),
    [
        ((), Settled()),
        ((Settled(), Settled()), Settled()),
        ((Settled(), WAIT, LATER), WAIT),
        ((LATE, WAIT, SOON), SOON),
        ((WAIT, ACT, OTHER), ACT),
        ((WAIT, LOST, ACT), LOST),
        ((ACT, LOST), ACT),
    ],
)
def test_first_act_is_chosen(
    decisions: tuple[Act | Wait | Settled | QuorumLost, ...], followed: Act | Wait | Settled | QuorumLost
) -> None:
    assert first_of(decisions) == followed


@pytest.mark.parametrize("decision", [ACT, WAIT, Settled(), LOST])
def test_decision_round_trips_through_json(
    decision: Act | Wait | Settled | QuorumLost,
) -> None:
    adapter: TypeAdapter[Decision] = TypeAdapter(Decision)
    assert adapter.validate_json(adapter.dump_json(decision)) == decision


def test_subject_is_the_machine_or_else_the_zone() -> None:
    assert Target(instance_id="i-1", zone_id="z").subject == "i-1"
    assert Target(zone_id="z").subject == "z"
    assert Target().subject == ""
