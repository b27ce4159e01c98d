"""Who may manage a cluster, and with which epoch."""

from datetime import UTC, datetime

import pytest

from wdrip.errors import InvalidInput
from wdrip.models.cluster.owner import Owner
from wdrip.planning.ownership import choose_epoch

HERE, THERE = "default at temporal.test:7233", "default at other.test:7233"


def owner(epoch: int = 3, installation: str = HERE) -> Owner:
    return Owner(
        epoch=epoch, installation=installation, run="run-1", since=datetime(2026, 12, 1, 8, 30, tzinfo=UTC)
    )


@pytest.mark.parametrize(
    ("owned", "run", "take_over", "epoch"),
    [
        (None, "run-2", False, 4),
        (owner(), "run-1", False, 3),
        (owner(), "run-2", False, 4),
        (owner(installation=THERE), "run-1", False, 3),
        (owner(installation=THERE), "run-2", True, 4),
        (owner(epoch=7), "run-2", False, 8),
        (owner(epoch=2), "run-2", False, 4),
    ],
    ids=[
        "no owner is recorded",
        "its own",
        "its workflow is gone",
        "its own, whatever the address is now",
        "taken from another installation",
        "the index was not written after the latest takeover",
        "the latest owner's document is gone",
    ],
)
def test_choose_epoch(owned: Owner | None, run: str, take_over: bool, epoch: int) -> None:
    assert choose_epoch("c1", 3, owned, run=run, installation=HERE, take_over=take_over) == epoch


def test_rejection_names_the_other_installation_and_the_command_to_take_over() -> None:
    with pytest.raises(InvalidInput) as refused:
        choose_epoch("c1", 3, owner(installation=THERE), run="run-2", installation=HERE, take_over=False)
    assert refused.value.field == "name"
    assert f"2026-12-01 08:30 UTC: {THERE}" in refused.value.problem
    assert "`wdrip adopt c1 --take-over`" in refused.value.remedy
