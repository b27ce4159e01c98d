"""The tests that share a cluster run in one process."""

import re
from pathlib import Path

from tests.streams import SHARED

_E2E = Path(__file__).parent / "e2e"


def test_all_files_that_use_the_shared_cluster_run_in_one_process() -> None:
    using = {
        path.name
        for path in _E2E.glob("test_*.py")
        if re.search("(shared|with_workers): LiveCluster", path.read_text(encoding="utf-8"))
    }
    assert using == set(SHARED)
