"""Commands name the local data that they would destroy, and `--yes` alone is no consent to that."""

import json

import pytest

from starters import cli
from tests.starters.changes import Output, cluster, publish
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import answer
from tests.world.local_data import DATABASE
from tests.world.machines import Host
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.stored_memory import StoredMemory

__all__ = ["cluster"]

CLAIM = "claim shop/data-db-0 of pod db-0"


@pytest.fixture
def database(user: User, cluster: str) -> Host:
    """The cluster's master, which has a local volume."""
    (master,) = user.world.cluster.masters()
    master.local_data = DATABASE
    return master


def printed(capsys: Output) -> str:
    captured = capsys.readouterr()
    return " ".join(f"{captured.out} {captured.err}".split())


def test_delete_with_yes_alone_keeps_a_cluster_with_local_data(
    user: User, cluster: str, database: Host, capsys: Output
) -> None:
    command = ["delete", cluster, "--yes", "--wait"]
    assert cli.main(command) == 2
    line = error_line(capsys)
    assert_invalid(line, "--yes", database.id, CLAIM)
    assert database.id in user.world.machines

    assert cli.main([*command, line.split()[-1]]) == 0
    shown = printed(capsys)
    assert (CLAIM in shown, "Take a last backup: 20" in shown, user.world.billed()) == (True, True, [])


def test_the_question_of_delete_names_the_data_and_its_answer_is_consent(
    user: User, cluster: str, database: Host, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer(monkeypatch, f"{cluster}\n")
    assert cli.main(["delete", cluster, "--wait"]) == 0
    assert f"{database.id} (master): {CLAIM}" in printed(capsys).partition("Type its name")[0]
    assert user.world.billed() == []


def test_the_answer_to_delete_does_not_cover_data_that_the_question_did_not_name(
    user: User, cluster: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_database(*_: object, **__: object) -> str:
        user.world.cluster.masters()[0].local_data = DATABASE
        return cluster

    answer(monkeypatch, "")
    monkeypatch.setattr("click.prompt", start_database)
    assert cli.main(["delete", cluster, "--delete-local-volumes"]) == 2
    assert user.world.billed() != []


def test_upgrade_names_the_data_and_neither_yes_nor_an_ignored_check_is_consent(
    user: User, cluster: str, database: Host, capsys: Output
) -> None:
    assert cli.main(["pause", cluster]) == 0
    command = ["upgrade", cluster, "--kubernetes", "1.37.3", "--no-wait"]
    assert cli.main([*command, "--plan"]) == 0
    assert CLAIM in printed(capsys)
    assert cli.main([*command, "--plan", "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["localData"]["needsConsent"] == [database.id]

    assert cli.main([*command, "--yes", "--ignore-preflight", "nodes"]) == 2
    line = error_line(capsys)
    assert_invalid(line, "--yes", CLAIM)
    assert (user.world.index[cluster].change, database.released) == (None, False)

    assert cli.main([*command, "--yes", line.split()[-1]]) == 0
    assert (user.world.index[cluster].change.is_active, database.released) == (True, True)


@pytest.mark.parametrize(("typed", "consents"), [("y\n", True), ("n\n", False)])
def test_the_question_of_upgrade_names_the_data(
    cluster: str, database: Host, capsys: Output, monkeypatch: pytest.MonkeyPatch, typed: str, consents: bool
) -> None:
    assert cli.main(["pause", cluster]) == 0
    answer(monkeypatch, typed)
    assert cli.main(["upgrade", cluster, "--kubernetes", "1.37.3", "--no-wait"]) == 0
    assert (CLAIM in " ".join(capsys.readouterr().err.split()), database.released) == (True, consents)


def test_release_names_the_data_asks_and_records_who_consented(
    cluster: str, database: Host, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("getpass.getuser", lambda: "ann")
    answer(monkeypatch, "n\n")
    assert cli.main(["release", cluster, database.node_name]) == 0
    assert (CLAIM in printed(capsys), database.released) == (True, False)

    assert cli.main(["release", cluster, database.id, "--yes"]) == 0
    assert (CLAIM in printed(capsys), database.released) == (True, True)
    assert cli.main(["get", "operations", cluster, "-o", "json"]) == 0
    (done,) = (item for item in json.loads(capsys.readouterr().out)["items"] if item["what"] == "release")
    assert (done["by"], done["subject"], CLAIM in done["detail"]) == ("ann", database.id, True)

    # That is the one kind of consent, so a delete needs no other.
    assert cli.main(["delete", cluster, "--yes", "--wait"]) == 0


def test_release_changes_nothing_if_one_machine_is_unknown(
    cluster: str, database: Host, capsys: Output
) -> None:
    assert cli.main(["release", cluster, database.id, "i-other", "--yes"]) == 2
    assert_invalid(error_line(capsys), "MACHINE", "i-other")
    assert not database.released


def test_release_without_a_terminal_needs_yes(capsys: Output) -> None:
    assert cli.main(["release", "prod", "i-1"]) == 2
    assert_invalid(error_line(capsys), "--yes")


def test_scale_names_the_masters_with_data_and_fails_if_one_is_held(
    user: User, cluster: str, database: Host, capsys: Output
) -> None:
    assert cli.main(["scale", cluster, "--replicas", "2", "--wait"]) == 0
    assert CLAIM not in printed(capsys)
    # The command reads the bucket, in which the simulated scale-down then changes nothing.
    publish(user, cluster)
    record = user.world.index[cluster]
    hold = Problem(
        kind=EventKind.UNHEALTHY,
        reason=Reason.MACHINE_HELD,
        subject=database.id,
        message=f"{database.id} is held",
    )
    memory = StoredMemory(
        cluster_uid=record.uid, version=1, at=record.updated, memory=Memory(problems=(hold,))
    )
    user.bucket.put(names.memory_key(cluster), memory.model_dump_json().encode())

    assert cli.main(["scale", cluster, "--replicas", "1", "--wait"]) == 1
    shown = printed(capsys)
    assert (CLAIM in shown, f"is not complete: {hold.message}" in shown) == (True, True)
    assert not database.released
