"""Settings that every test shares."""

import gc
import os
import sys
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from temporalio.worker._workflow import _WorkflowWorker

from tests import fast_keys
from tests.abandoned import remove_abandoned
from wdrip.process_exit import exit_process

pytest_plugins = ["tests.isolation", "tests.suites", "tests.streams"]

# A test run shares its processors with real machines: how long one example takes says nothing.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow], database=None)
settings.register_profile("fixed", _UNTIMED, derandomize=True)
settings.register_profile("search", _UNTIMED, derandomize=False, print_blob=True)
settings.load_profile("fixed")

# Hypothesis also draws the constants of the modules that are loaded, which depend on earlier tests.
_find_constants = providers._get_local_constants
providers._get_local_constants = lambda: (
    providers.Constants() if settings().derandomize else _find_constants()
)


# Temporal fails a workflow task that computes for 2 s, which happens on a busy host. Its only switch, the
# debug mode, also moves workflows onto the test's event loop, which then closes their async generators.
_WorkflowWorker._deadlock_timeout_seconds = property(lambda _: 60, lambda _, __: None)

# After 5 s, commands report that Temporal or the worker does not answer. On a busy host, both are only slow.
for _name, _patience in {
    "management._TIMEOUT_SECONDS": 60,
    "cluster_status._QUERY_TIMEOUT": timedelta(seconds=60),
    "updates.SIGN_OF_LIFE": timedelta(seconds=60),
}.items():
    pytest.MonkeyPatch().setattr(f"starters.client.{_name}", _patience)

rsa.generate_private_key = fast_keys.generate_private_key

# Otherwise the SDKs search the environment for proxies at each request, in a third of its time.
os.environ.setdefault("no_proxy", "127.0.0.1")

# With Python's own thresholds, the garbage collector examines all loaded modules again and again.
gc.set_threshold(50_000, 10, 10)


def pytest_collection_finish() -> None:
    """Exempt what has been loaded from garbage collection: it lives until the end."""
    gc.freeze()


_outcome = pytest.StashKey[int]()


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """Remember how the run ended."""
    session.config.stash[_outcome] = exitstatus


@pytest.hookimpl(trylast=True)
def pytest_unconfigure(config: pytest.Config) -> None:
    """Exit as every process must that has used a Temporal client: see `exit_process`."""
    if not hasattr(config, "workerinput") and _outcome in config.stash:
        exit_process(config.stash[_outcome])


def pytest_sessionstart(session: pytest.Session) -> None:
    """Before the first test: what a killed run left would hold memory, ports and mounts for ever."""
    # pytest-xdist's workers leave it to the process that starts them.
    if not hasattr(session.config, "workerinput"):
        remove_abandoned()


@pytest.fixture(autouse=True)
def _without_cached_documents() -> None:
    """A worker's copy of a memory outlives its object, and the simulated buckets all have the same name."""
    if records := sys.modules.get("activities.store.records"):
        records.DOCUMENTS._cache.clear()
