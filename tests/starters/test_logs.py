"""`wdrip logs` with a real bucket."""

import asyncio
import json
import re
from datetime import UTC, datetime, timedelta

import pytest
import yaml

from starters import logs, scale
from starters.client.operations import query_operations
from starters.client.session import load_config
from starters.runtime.run import print_error
from starters.view.tables import table
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.statuses import record
from wdrip import names
from wdrip.models.base.log_reference import append_log_reference, log_id

NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)


def store(user: User, name: str, script: str, text: bytes, at: datetime = NOON) -> str:
    key = names.log_key(names.logs_folder(name, "u1"), at, script, "ab12")
    user.bucket.put(key, text)
    return key


def index(user: User, name: str) -> None:
    user.bucket.put(names.cluster_key(name), record(name=name).model_dump_json(by_alias=True).encode())


@pytest.fixture
def offline(user_without_worker: User) -> User:
    """A user who cannot use Temporal: its certificate file is missing."""
    user = user_without_worker
    config = yaml.safe_load(user.config.read_text())
    config["temporal"]["tls"] = {"serverCaFile": str(user.home / "missing.pem")}
    user.config.write_text(yaml.safe_dump(config))
    return user


def test_logs_of_a_rolled_back_create_are_printed_without_temporal(offline, name, capsys):
    first = store(offline, name, "init-control-plane", b"first\n")
    store(offline, name, "init-control-plane", b"second\n", NOON + timedelta(minutes=1))
    store(offline, name, "diagnostics", b"third", NOON + timedelta(minutes=2))
    store(offline, f"{name}-b", "diagnostics", b"another cluster's", NOON + timedelta(minutes=3))
    in_message = re.search("`wdrip logs (.*)`", append_log_reference("it failed", first))[1].split()

    for arguments, printed in (
        ([name], "third\n"),
        (["-n", name], "third\n"),
        (in_message, "first\n"),
        (["-n", name, log_id(first)], "first\n"),
        ([name, first], "first\n"),
        ([name, "init-control-plane"], "second\n"),
        ([name, "create"], "first\nsecond\nthird\n"),
    ):
        assert logs.main(arguments) == 0
        assert capsys.readouterr().out == printed, arguments


def test_logs_are_listed(offline, name, capsys):
    key = store(offline, name, "join-cluster", b"12345")
    assert logs.main([name, "--list"]) == 0
    head, row = (line.split() for line in capsys.readouterr().out.splitlines())
    assert head == ["ID", "TIME", "SCRIPT", "SIZE"]
    assert row[:3] == ["20260102-120000-join-cluster-ab12", "2026-01-02T12:00:00Z", "join-cluster"]
    assert logs.main([name, "--list", "-o", "json"]) == 0
    (item,) = json.loads(capsys.readouterr().out)["items"]
    assert (item["kind"], item["id"], item["key"], item["size"]) == ("Log", row[0], key, 5)


def test_operation_selects_the_logs_of_its_time(user, name, capsys):
    user.start_cluster(name)
    assert scale.main(["-n", name, "--target-count", "1", "--wait"]) == 0
    operation = asyncio.run(query_operations(load_config(), name)).operations[-1]
    store(user, name, "earlier", b"earlier")
    store(user, name, "join-cluster", b"during", operation.finished)
    store(user, name, "later", b"later", operation.finished + timedelta(minutes=1))
    capsys.readouterr()

    assert logs.main([name, operation.what.lower()]) == 0
    assert capsys.readouterr().out == "during\n"


def test_missing_cluster_or_log_is_reported(offline, name, capsys):
    assert logs.main([name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")
    index(offline, name)
    try:
        assert logs.main([name]) == 0
        output = capsys.readouterr()
        assert (output.out, "has no logs" in output.err) == ("", True)

        store(offline, name, "join-cluster", b"text")
        for arguments, problem in (
            (
                [name, "join-clustr"],
                f"has no log of `join-clustr`; choose an ID from `wdrip logs {name} --list`",
            ),
            ([name, "recover"], "the operations cannot be listed"),
            ([name, "-o", "json"], "--output: a log is plain text"),
            (["other", "join-cluster", "-n", name], "two names are given"),
            ([], "the cluster's name is missing"),
        ):
            assert logs.main(arguments) == 2
            assert problem in capsys.readouterr().err
    finally:
        offline.bucket.delete(names.cluster_key(name))


def test_machines_text_cannot_control_the_terminal(offline, name, capsys):
    store(offline, name, "join-cluster", b"\x1b[2J[red]a\tb\r\nc\rd\xff" + "\u009b\u202e机".encode())
    assert logs.main([name]) == 0
    assert capsys.readouterr().out == "\\x1b[2J[red]a\tb\nc\\rd\\xff\\x9b\\u202e机\n"
    print_error("it said \x1b[2J")
    assert capsys.readouterr().err == "wdrip: it said \\x1b[2J\n"
    assert table(["WHY"], [["\x1b[2J"]]) == "WHY\n\\x1b[2J"
