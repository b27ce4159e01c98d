"""The commands of docs/get-started/tutorial.md, run in one shell as they are written there."""

import pytest

from tests.docs.tutorial import check_tutorial, run_tutorial

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]


def test_the_tutorial_works_to_its_end_and_prints_what_it_shows(tmp_path):
    check_tutorial(run_tutorial(tmp_path, tmp_path / "tutorial.cast"))
