"""What counts as progress towards the declared state."""

from datetime import UTC, datetime, timedelta

import pytest

from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.shortfall import Shortfall
from wdrip.planning.reconcile.findings import MASTER_SET
from wdrip.planning.reconcile.gaps import Gap
from wdrip.planning.reconcile.stalls import _update

BEGIN = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)
LATER = BEGIN + timedelta(minutes=20)


@pytest.mark.parametrize(("outdated", "since"), [(0, BEGIN), (1, LATER)])
def test_the_removal_of_a_master_is_progress_in_a_new_stage_only_if_the_stage_has_outdated_one(
    outdated, since
):
    def measure(staying, leftover):
        wait = Wait(message="waits")
        return Gap(MASTER_SET, wait, size=1, spec="stage", good=1, staying=staying, leftover=leftover)

    shortfall = Shortfall(since=BEGIN, size=1, spec="", distance=0)
    shortfall = _update(shortfall, measure(2 - outdated, outdated), LATER)
    assert _update(shortfall, measure(1, 0), LATER).since == since
