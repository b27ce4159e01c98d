"""Changes of many clusters at once are reported one after the other."""

import pytest

from activities.watch.rate_limit import Pace


def test_only_changes_that_come_together_wait() -> None:
    pace = Pace()
    assert [pace.take_turn(now) for now in (7, 7, 7, 8)] == pytest.approx([0, 0.04, 0.08, 0])


def test_a_change_of_every_cluster_delays_none_for_long() -> None:
    pace = Pace()
    assert max(pace.take_turn(0) for _ in range(5000)) == 5
    assert pace.take_turn(6) == 0
