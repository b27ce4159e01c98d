"""`wdrip up` and `wdrip down` with the real Temporal server, local cloud and worker."""

import asyncio
import os
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest
import yaml
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode, _BridgeServiceClient

from starters import down, get, rollout, up
from starters.local.access import write_access
from starters.local.processes import is_listening, load_or_assign_ports
from starters.local.stack import LocalStack, describe_disk_shortage
from tests.abandoned import if_killed
from tests.advice.follow import follow
from tests.localcloud.running import RunningCloud, running_cloud, wait_until
from tests.starters.terminal import in_terminal
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import WdripConfig

Output = pytest.CaptureFixture[str]


@pytest.fixture
def stack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalStack]:
    config = tmp_path / "home" / "config"
    monkeypatch.setenv("WDRIP_CONFIG", str(config))
    for variable in ("WDRIP_CONTEXT", "TEMPORAL_ADDRESS", "TEMPORAL_NAMESPACE"):
        monkeypatch.delenv(variable, raising=False)
    made = LocalStack((tmp_path / "state").resolve(), config)
    command = [Path(sys.executable).with_name("wdrip"), "down", "--yes", "--state", made.state_dir]
    with if_killed("env", f"WDRIP_CONFIG={config}", *command):
        yield made
        made.down(lambda _: None)


@pytest.fixture
def cloud(tmp_path: Path) -> Iterator[RunningCloud]:
    with running_cloud(tmp_path / "cloud") as running:
        yield running


def _pids(stack: LocalStack) -> dict[str, int | None]:
    return {process.name: process.pid() for process in stack.processes}


def _lose_first_replies(patch: pytest.MonkeyPatch) -> set[str]:
    """Let the first connection and the first call of each kind time out. Return those that did."""
    lost, call, connect = set(), _BridgeServiceClient._rpc_call, Client.connect

    def lose(name, error):
        if name not in lost:
            lost.add(name)
            raise error

    async def slow_call(self, rpc, *arguments, **options):
        answer = await call(self, rpc, *arguments, **options)
        lose(rpc, RPCError("Timeout expired", RPCStatusCode.CANCELLED, b""))
        return answer

    async def slow_connect(address):
        lose("connect", RuntimeError("Failed client connect"))
        return await connect(address)

    patch.setattr(_BridgeServiceClient, "_rpc_call", slow_call)
    patch.setattr(Client, "connect", slow_connect)
    patch.setattr("starters.client.temporal.PAUSE_SECONDS", 0.05)
    return lost


def _fake_disk(patch, total_gb, free_gb):
    patch.setattr(
        "shutil.disk_usage", lambda _: SimpleNamespace(total=total_gb * 10**9, free=free_gb * 10**9)
    )


@pytest.mark.parametrize(
    ("total", "free", "warns"), [(1000, 159, True), (1000, 160, False), (100, 25, False)]
)
def test_a_larger_disk_needs_more_free_space_to_avoid_evictions(monkeypatch, tmp_path, total, free, warns):
    _fake_disk(monkeypatch, total, free)
    assert bool(describe_disk_shortage(tmp_path)) == warns


@pytest.mark.slow
def test_up_is_idempotent_restarts_and_promotes_and_down_asks_and_leaves_nothing(
    stack: LocalStack, capsys: Output, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("WDRIP_CACHE", str(tmp_path / "no images"))
    monkeypatch.setenv("WDRIP_BUILD_ID", "0.3.0-first")
    monkeypatch.setattr("starters.local.stack._VERSION_SECONDS", 60)
    assert get.main([]) == 2
    # The option keeps the test away from the default stack and its ports.
    assert "there is no configuration file" in follow(capsys, "up", "--state", str(stack.state_dir))
    first = _pids(stack)
    assert all(first.values())
    # Without the write-ahead log, every commit would wait for the disk that the machines share.
    assert (stack.state_dir / "temporal.db-wal").exists()
    output = capsys.readouterr().out
    assert "cannot start yet" in output
    assert "Web UI http://127.0.0.1:" in output
    (view,) = re.findall(r"only the clusters' workflows: (\S+)", output)
    assert asyncio.run(_matching(stack, parse_qs(urlsplit(view).query)["query"][0])) == 0
    document = yaml.safe_load(stack.config.read_text(encoding="utf-8"))
    assert document["current-context"] == stack.name
    assert get.main([]) == 0
    # It starts a process each time, and was checked above.
    monkeypatch.setattr("starters.local.stack.describe_missing_prerequisites", lambda: "")

    with monkeypatch.context() as patch:
        _fake_disk(patch, 1000, 100)
        assert up.main(["--state", str(stack.state_dir)]) == 0
    assert "has 100 GB free, but needs 160 GB" in capsys.readouterr().out
    assert _pids(stack) == first

    os.kill(first["worker"], signal.SIGKILL)
    assert wait_until(lambda: _pids(stack)["worker"] is None)
    monkeypatch.setenv("WDRIP_BUILD_ID", "0.3.0-second")
    with monkeypatch.context() as patch:
        lost = _lose_first_replies(patch)
        assert up.main(["--state", str(stack.state_dir)]) == 0
    assert lost >= {"connect", "describe_task_queue", "set_worker_deployment_current_version"}
    assert "replacing 0.3.0-first" in capsys.readouterr().out
    assert rollout.main(["status"]) == 0
    assert "0.3.0-second   current" in capsys.readouterr().out

    first = _pids(stack)
    for pid in first.values():
        assert pid is not None
        os.kill(pid, signal.SIGKILL)
    assert wait_until(lambda: not any(_pids(stack).values()))
    # A killed server's threads can keep its port open for a moment.
    assert wait_until(lambda: not is_listening(document["temporal"]["address"]))
    assert rollout.main(["status"]) == 2
    with monkeypatch.context() as patch:
        patch.setattr(up, "local_stack", lambda state: stack if state == stack.state_dir else None)
        assert "no Temporal server answers" in follow(capsys, "up")
    assert rollout.main(["status"]) == 0
    assert "0.3.0-second   current" in capsys.readouterr().out
    second = _pids(stack)
    assert all(second.values())
    assert not set(second.values()) & set(first.values())
    assert yaml.safe_load(stack.config.read_text(encoding="utf-8")) == document

    # There is no terminal to ask on.
    assert down.main(["--state", str(stack.state_dir)]) == 2
    assert all(_pids(stack).values())
    refused = in_terminal("down", "--state", str(stack.state_dir), answers=["n"])
    assert "no cluster" in " ".join(refused.text.split())
    assert "nothing was changed" in refused.text
    assert all(_pids(stack).values())
    assert down.main(["--state", str(stack.state_dir), "--yes"]) == 0
    assert not any(Path(f"/proc/{pid}/cwd").exists() for pid in second.values())
    assert not is_listening(document["temporal"]["address"])
    assert not stack.state_dir.exists()
    assert not stack.config.exists()


def test_down_without_up_says_so(stack: LocalStack, capsys: Output) -> None:
    assert down.main(["--state", str(stack.state_dir)]) == 0
    assert "nothing to stop" in capsys.readouterr().out


async def _matching(stack: LocalStack, query: str) -> int:
    """How many workflows the server finds by it."""
    address = yaml.safe_load(stack.config.read_text(encoding="utf-8"))["temporal"]["address"]
    return (await (await Client.connect(address)).count_workflows(query)).count


def test_directory_that_is_not_a_stack_is_left_unchanged(
    stack: LocalStack, tmp_path: Path, capsys: Output
) -> None:
    home = tmp_path / "other"
    home.mkdir()
    (home / "letter").write_text("dear", encoding="utf-8")
    for command in (up, down):
        assert command.main(["--state", str(home), *(["--yes"] if command is down else [])]) == 2
        assert f"--state: {home}" in capsys.readouterr().err
    assert [path.name for path in home.iterdir()] == ["letter"]


def test_down_names_the_clusters_that_it_would_delete(stack: LocalStack, cloud: RunningCloud) -> None:
    stack.state_dir.mkdir()
    load_or_assign_ports(stack.state_dir, {"temporal": 0})
    write_access(stack.config, stack.name, cloud.context.state_dir, "127.0.0.1:1", stack.state_dir / "key")
    provider = WdripConfig.load({"WDRIP_CONFIG": str(stack.config)}).provider()
    bucket = Bucket(provider)
    bucket.ensure()
    for name in ("one", "two"):
        bucket.put(names.cluster_key(name), b"{}")
        bucket.put(names.backup_index_key(name), b"{}")
    asked = in_terminal("down", "--state", str(stack.state_dir), columns=200, answers=["n"])
    assert "backups: one, two." in asked.text
    bucket.put(names.backup_index_key("deleted"), b"{}")
    asked = in_terminal("down", "--state", str(stack.state_dir), columns=300, answers=["n"])
    assert re.search(r"one, two;.* earlier clusters: deleted\.", asked.text)
    assert stack.exists
