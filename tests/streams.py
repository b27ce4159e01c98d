"""How `--dist loadfile` distributes tests among processes."""

import os
from collections import OrderedDict

import pytest
from xdist.scheduler import LoadFileScheduling

from tests.suites import SEED

LONGEST = (
    "tests/e2e/test_newest_basics.py",
    "tests/e2e/test_create.py",
    "tests/recording/",
    "tests/workflows/test_many_workers.py",
    "tests/workflows/test_versions.py",
    "tests/workflows/test_random_histories.py",
    "tests/test_worker.py",
    "tests/starters/",
    "tests/e2e/",
    "tests/world/",
)
"""These start first, in this order, so that no process waits long for another at the end."""

_WORKFLOWS = "tests/workflows/"
"""The rest of these run last: their Temporal server lives until the process ends, and is never quite idle."""


class Streams(LoadFileScheduling):
    """Runs a file's tests in one process, and the longest files first."""

    _sorted = False

    def _assign_work_unit(self, node: object) -> None:
        if not self._sorted and not os.environ.get(SEED):
            self.workqueue = OrderedDict(sorted(self.workqueue.items(), key=lambda unit: _rank(unit[0])))
            self._sorted = True
        super()._assign_work_unit(node)

    def _split_scope(self, nodeid: str) -> str:
        if nodeid.startswith(_WORKFLOWS):
            # These files take minutes, and their tests share only the server.
            return nodeid.partition("[")[0]
        return super()._split_scope(nodeid)


def _rank(scope: str) -> int:
    others = len(LONGEST) + scope.startswith(_WORKFLOWS)
    return next((rank for rank, start in enumerate(LONGEST) if scope.startswith(start)), others)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> Streams | None:
    """Return None to let pytest-xdist use its own scheduler."""
    return Streams(config, log) if config.getoption("dist") == "loadfile" else None
