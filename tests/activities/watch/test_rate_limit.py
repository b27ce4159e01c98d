"""Changes of many clusters at once are reported one after the other."""

import pytest

from activities.watch.watch import RateLimiter


def test_only_simultaneous_changes_are_delayed() -> None:
    pace = RateLimiter()
    assert [pace.reserve(now) for now in (7, 7, 7, 8)] == pytest.approx([0, 0.04, 0.08, 0])


def test_delay_is_bounded_when_every_cluster_changes() -> None:
    pace = RateLimiter()
    assert max(pace.reserve(0) for _ in range(5000)) == 5
    assert pace.reserve(6) == 0
