"""`wdrip notify test`, and the worker's heartbeat and log format, which the same file sets up."""

import asyncio
import json
import os
import re
from pathlib import Path

import pytest
import yaml
from temporalio.client import Client

from starters import notify
from tests.receivers import TOKEN, running_hook
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from wdrip import __version__, names
from wdrip.clients.notifications.heartbeat import send_heartbeats
from wdrip.errors import InvalidInput
from wdrip.log_format import apply_log_format


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "only-notifications"
    path.touch(0o600)
    path.write_text("contexts: []\nproviders: []\n")
    monkeypatch.setenv("WDRIP_CONFIG", str(path))
    return path


def add(config: Path, **section) -> None:
    config.write_text(config.read_text() + yaml.safe_dump({"notifications": section}))


def test_it_tries_every_receiver_and_names_those_that_refuse(config: Path, capsys) -> None:
    with running_hook() as good, running_hook(answer=b'{"errcode":310000,"errmsg":"sign not match"}') as bad:
        receivers = [
            {"name": "ding", "type": "dingtalk", "url": bad.url},
            {"name": "hook", "type": "webhook", "url": good.url},
        ]
        add(config, language="zh", webUi="https://ui.test/", receivers=receivers, heartbeat={"url": good.url})
        assert notify.main(["test", "-o", "json"]) == 1
        printed = capsys.readouterr()
        assert notify.main(["test", "hook"]) == 0
    items = json.loads(printed.out)["items"]
    assert [(item["name"], item["sent"]) for item in items] == [
        ("ding", False),
        ("hook", True),
        ("heartbeat", True),
    ]
    assert "sign not match" in items[0]["error"]
    assert TOKEN not in printed.out + printed.err
    assert (len(good.requests), len(bad.requests)) == (3, 1)
    told = good.events("Test")[0]
    assert (told["title"], told["link"]) == ("测试消息", "https://ui.test/namespaces/default/workflows")


def test_no_receiver_and_an_unknown_one_are_bad_input(config: Path, capsys) -> None:
    assert notify.main(["test"]) == 2
    assert_invalid(error_line(capsys), str(config), "notifications.receivers")
    with running_hook() as hook:
        add(config, receivers=[{"name": "ops", "type": "slack", "url": hook.url}])
        assert notify.main(["test", "oops"]) == 2
    assert_invalid(error_line(capsys), "RECEIVER", "known: ops")
    assert not hook.requests


def test_receiver_that_matches_no_cluster_is_named(user_without_worker: User, capsys) -> None:
    user = user_without_worker
    user.bucket.ensure()
    user.bucket.put(names.cluster_key("prod-1"), b"{}")
    filters = {"others": ["!test-*"], "typo": ["prd-*"], "excluded": ["prod-*", "!*-1"]}
    with running_hook() as hook:
        common = {"type": "webhook", "url": hook.url}
        add(user.config, receivers=[{"name": name, "clusters": filters[name], **common} for name in filters])
        assert notify.main(["test"]) == 0
        logged = capsys.readouterr().err
        assert re.findall(r"receiver (\w+) matches no cluster", logged) == ["typo", "excluded"]
        assert "prod-1" in logged

        user.config.write_text(user.config.read_text().replace(user.provider.access_key_id, "LTAIunknown"))
        assert notify.main(["test", "others"]) == 0
    assert "receiver others may match no cluster" in capsys.readouterr().err


@pytest.mark.parametrize(("host", "beats"), [("test", True), ("stopped", False)])
def test_only_a_worker_that_temporal_lists_sends_heartbeats(
    user: User, cluster: str, host: str, beats: bool
) -> None:
    pauses = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 3:
            raise StopAsyncIteration

    async def run() -> None:
        identity = names.worker_identity(os.getpid(), host, __version__)
        client = await Client.connect(user.temporal_address, identity=identity)
        with pytest.raises(StopAsyncIteration):
            await send_heartbeats(client, {"WDRIP_CONFIG": str(user.config)}, sleep)

    # A monitor that fails does not end the heartbeats.
    with running_hook(status=500) as monitor:
        add(user.config, heartbeat={"url": monitor.url, "everySeconds": 7})
        asyncio.run(run())
    assert (len(monitor.requests), pauses[1:]) == (2 * beats, [7, 7])


def test_an_unknown_log_format_is_refused() -> None:
    with pytest.raises(InvalidInput, match="WDRIP_LOG_FORMAT"):
        apply_log_format({"WDRIP_LOG_FORMAT": "xml"})
