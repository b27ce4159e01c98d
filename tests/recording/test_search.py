"""Random faults against real recorders on three etcd members. See docs/development/testing.md."""

import os
import sys
import time

import pytest

from tests.recording.history import choose_rounds, play

# They need the software package.
pytestmark = pytest.mark.machines

ROUNDS = 4


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        pytest.param(1, ["hand_over", "write_large_values"], id="handover"),
        pytest.param(2, ["back_up", "force_older_data", "back_up"], id="fork"),
        pytest.param(
            3,
            ["break_worker_clock", "back_up", "cut_off", "break_master_clock", "recover"],
            id="clock",
            marks=pytest.mark.long,
        ),
    ],
)
def test_what_is_offered_after_these_faults_is_a_real_state(tmp_path, programs, bundle, seed, faults):
    play(tmp_path, programs, bundle, seed, [faults])


@pytest.mark.long
@pytest.mark.timeout(0)
def test_what_is_offered_after_new_random_faults_is_a_real_state(tmp_path_factory, programs, bundle, capsys):
    # This test runs once for each of the two versions of etcd.
    given = os.environ.get("WDRIP_RECORDING_SEED")
    seed, end = (
        int(given or time.time()),
        time.monotonic() + float(os.environ.get("WDRIP_SEARCH_SECONDS", "0")) / 2,
    )
    while True:
        play(tmp_path_factory.mktemp("history"), programs, bundle, seed, choose_rounds(seed, ROUNDS))
        with capsys.disabled():
            sys.stderr.write(f"wdrip: seed {seed} passed\n")
        if given or time.monotonic() >= end:
            return
        seed += 1
