"""How the benchmarks turn their runs into a verdict."""

from argparse import ArgumentParser
from contextvars import Context

import pytest

from benchmarks.ratio import Ratio, parse_with_runs, print_ratios, repeat


@pytest.mark.parametrize(("limit", "code"), [(1.0, 1), (1.1, 0), (None, 0)])
def test_median_quotient_decides_and_the_spread_is_shown(limit, code):
    ratio = Ratio.median("wdrip", "script", [(30, 10), (11, 10), (20, 40)], limit)

    assert (ratio.measured, ratio.spread, print_ratios([ratio])) == (11, "0.5 to 3 in 3 runs", code)


@pytest.mark.parametrize(("argv", "spread"), [([], "1 to 3 in 3 runs"), (["--runs", "1"], "1 run (a trial)")])
def test_fewer_runs_than_the_default_are_marked_as_a_trial(argv, spread):
    context = Context()
    context.run(parse_with_runs, ArgumentParser(), argv)
    seconds = context.run(repeat, lambda run: (run + 1, 1))

    assert Ratio.median("wdrip", "script", seconds, 1).spread == spread
