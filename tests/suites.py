"""A pytest plugin that marks the `slow` tests, and can run the tests in a random order."""

import hashlib
import os

import pytest

SEED = "WDRIP_TEST_SEED"

_SERVERS = frozenset({"backend", "temporal_address", "short_runs", "in_process_stack"})
"""The fixtures that run workflows on a Temporal server."""

_SLOW = (
    # These simulate hours.
    "tests/world/adversarial/",
    "tests/workflows/test_state_size.py",
    # These start a Temporal server of their own.
    "tests/starters/test_cascade.py",
    "tests/starters/test_restore",
    "tests/starters/test_undo.py",
    "tests/test_worker.py",
    "tests/contract/test_surface.py::test_commands_print_",
    "tests/deploy/test_register_namespace.py",
    # These wait for the timeouts of real scripts and connections.
    "tests/activities/machine/test_node_setup.py",
    "tests/activities/watch/test_watch.py",
    "tests/wdrip/nodes/test_iptables.py",
    "tests/wdrip/nodes/test_join_cluster.py",
    "tests/wdrip/nodes/test_snapshotter.py",
    "tests/localcloud/core/test_process.py",
    # These build the site, the wheel, or the schema of every message.
    "tests/docs/test_site.py",
    "tests/test_packaging.py::test_the_wheel_",
    "tests/starters/test_api_schema.py",
)


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.nodeid.startswith(_SLOW) or _SERVERS.intersection(item.fixturenames):
        item.add_marker(pytest.mark.slow)


def pytest_report_header() -> list[str]:
    return [f"random order: {SEED}={os.environ[SEED]}"] if os.environ.get(SEED) else []


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    # For tests/test_long_parts.py, before `-m` deselects them.
    config.long_test_files = {item.path for item in items if item.get_closest_marker("long")}
    yield
    if seed := os.environ.get(SEED):
        items.sort(key=lambda item: _position(item, seed))


def _position(item: pytest.Item, seed: str) -> list[bytes]:
    """Return the sort key of a test. The tests of a file stay together, because they share fixtures."""
    file = item.nodeid.partition("::")[0]
    # On real machines, a file takes one cluster through the steps of a scenario.
    names = [file] if item.get_closest_marker("machines") else [file, item.nodeid]
    return [hashlib.sha256(f"{seed} {name}".encode()).digest() for name in names]
