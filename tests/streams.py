"""Which tests stay in one process when several run side by side with `--dist loadfile`."""

from pathlib import PurePath

import pytest
from xdist.scheduler import LoadFileScheduling

SHARED = ("test_masters.py", "test_healing.py", "test_node_pools.py", "test_machine_faults.py")
"""The files whose tests share the cluster `shared`: in two processes they would make it twice."""

LONGEST = (
    "tests/e2e/test_newest_basics.py",
    "shared",
    "tests/e2e/test_create.py",
    "tests/e2e/test_backups.py",
)
"""These begin first, so that no process waits long for another at the end. pytest-xdist goes by the number of
tests."""


class Streams(LoadFileScheduling):  # type: ignore[misc]
    """The tests of a file stay together, and so do those of the files that share a cluster.

    pytest-xdist's own `loadgroup` writes the group into a part of the item that pytest 9.2 no longer reads.
    """

    def _assign_work_unit(self, node: object) -> None:
        if longest := next((each for each in LONGEST if each in self.workqueue), None):
            self.workqueue.move_to_end(longest, last=False)
        super()._assign_work_unit(node)

    def _split_scope(self, nodeid: str) -> str:
        file: str = super()._split_scope(nodeid)
        return "shared" if PurePath(file).name in SHARED else file


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> Streams | None:
    """pytest-xdist asks for a scheduler; None leaves it its own."""
    return Streams(config, log) if config.getoption("dist") == "loadfile" else None
