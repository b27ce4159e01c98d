"""Seeds and strategies of the random histories."""

import os

from hypothesis import strategies as st

from tests.world.adversarial import history as happens
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.sources import Lie, Source
from wdrip.models.reconcile.step_kind import StepKind

_FIRST, _COUNT = map(int, os.environ.get("WDRIP_WORLD_SEEDS", "0:1").split(":"))
SEEDS = range(_FIRST, _FIRST + _COUNT)
AFTER = st.sampled_from([0, 5, 20, 60, 150, 400, 1500])
LASTS = st.sampled_from([30, 100, 250, 800, 2500])
WHICH = st.integers(0, 5)
EVERY = st.integers(1, 3)
REMEDIATIONS = st.sampled_from(
    [StepKind.RESTART_SERVICES, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE]
)
MACHINES = [
    st.builds(happens.Hangs, AFTER, WHICH),
    st.builds(happens.Loops, AFTER, WHICH, st.integers(2, 40)),
    st.builds(happens.Breaks, AFTER, WHICH, REMEDIATIONS, st.sampled_from(happens.Part)),
    st.builds(happens.Stops, AFTER, WHICH),
    st.builds(happens.Released, AFTER, WHICH),
    st.builds(happens.CutOff, AFTER, WHICH, LASTS),
    st.builds(happens.NoStock, AFTER, LASTS),
    st.builds(happens.ZoneDown, AFTER, st.integers(0, 2), LASTS),
    st.builds(happens.ClockWrong, AFTER, WHICH, st.sampled_from([-400, 400, 8 * 3600])),
]
USERS = [
    st.builds(happens.NodeDeleted, AFTER, WHICH),
    st.builds(happens.Untagged, AFTER, EVERY, LASTS),
    st.builds(happens.Masters, AFTER, st.sampled_from([1, 3, 5])),
    st.builds(happens.Workers, AFTER, st.integers(0, 4)),
    st.builds(happens.PoolDeleted, AFTER),
    st.builds(happens.Paused, AFTER, LASTS),
    st.builds(happens.Resumed, AFTER),
]
WORKERS = [
    st.builds(happens.Worker, AFTER, st.sampled_from(Mishap)),
    st.builds(happens.OtherWorker, AFTER, st.sampled_from([-5, 0, 5])),
]
SOURCES = [st.builds(happens.Fails, AFTER, st.sampled_from(Source), st.sampled_from(Lie), EVERY, LASTS)]
