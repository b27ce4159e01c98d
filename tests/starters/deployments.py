"""Runs clusters on two versions of the worker."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from uuid import uuid4

import pytest

from starters import rollout
from tests.localcloud.running import RunningCloud
from tests.starters.conftest import Backend, User, make_user
from wdrip import names

Output = pytest.CaptureFixture[str]
Running = Callable[[str], AbstractContextManager[None]]
OLD, NEW = "0.3.0-old", "0.3.1-new"
_SECONDS = 60


@pytest.fixture
def operator(backend: Backend, cloud: RunningCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> User:
    """A user with a deployment and a task queue of their own, and no worker yet."""
    monkeypatch.setattr(names, "DEPLOYMENT", f"wdrip-{uuid4().hex}")
    return make_user(backend, cloud, tmp_path, monkeypatch)


@pytest.fixture
def running(backend: Backend, operator: User) -> Running:
    """Starts a worker of a version, and waits until a version is current."""

    @contextmanager
    def start(build: str) -> Iterator[None]:
        with backend.worker(names.TASK_QUEUE, operator.world, build):
            backend.await_version(build)
            yield

    return start


def until(seen: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _SECONDS
    while not seen():
        assert time.monotonic() < deadline
        time.sleep(0.25)


def versions(capsys: Output) -> dict[str, dict[str, object]]:
    """The versions by build id, as `status -o json` shows them."""
    capsys.readouterr()
    assert rollout.main(["status", "-o", "json"]) == 0
    return {item["version"]: item for item in json.loads(capsys.readouterr().out)["items"]}


def clusters_on(capsys: Output, build: str) -> list[str]:
    found: list[str] = versions(capsys)[build]["clusters"]  # type: ignore[assignment]
    return found


def hide_workers(describe: Callable[..., object], build: str) -> Callable[..., object]:
    """The queue as it is when the workers of this build are no longer listed."""

    async def described(client: object) -> object:
        found = await describe(client)  # type: ignore[misc]
        workers = tuple(worker for worker in found.workers if worker.build_id != build)
        return type(found)(workers, found.accepting_builds)

    return described
