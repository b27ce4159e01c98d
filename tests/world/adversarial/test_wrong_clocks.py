"""A machine whose clock is ahead, for example by China's offset from UTC, is healed like any other."""

from datetime import timedelta

import pytest

from tests.world.adversarial.history import BEGIN, Breaks, ClockWrong, Hangs, Part, Released, Stage
from wdrip.models.reconcile.step_kind import StepKind


@pytest.mark.parametrize(
    ("masters", "workers", "fault"),
    [
        (1, 2, Hangs(400, 1)),
        (1, 2, Released(400, 1)),
        (3, 0, Released(400, 1)),
        (1, 0, Breaks(400, 0, StepKind.RESTART_SERVICES, Part.KUBELET)),
    ],
)
def test_a_lease_that_is_dated_in_the_future_does_not_hide_a_dead_kubelet(masters, workers, fault):
    stage = Stage(masters, workers)
    stage.play([ClockWrong(0, fault.which, 8 * 3600), fault])
    # Half of this time is idle, before the fault and after the repair.
    assert stage.cluster.now() - BEGIN < timedelta(minutes=35)
