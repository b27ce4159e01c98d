"""The `wdrip` commands that messages advise are run word for word, and help."""

import pytest

from starters.cli import main
from tests.advice.follow import Output, find_arguments, follow
from tests.advice.messages import ROOT
from tests.starters.conftest import User
from tests.starters.contexts import add_staging
from tests.starters.recoveries import NEWEST, answer, restored
from tests.wdrip.backup_entries import entry
from wdrip import names
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase

pytestmark = pytest.mark.long


def copy_record(user: User, name: str, **changes: object) -> None:
    """The simulated worker has an index of its own."""
    record = user.world.index[name].model_copy(update=changes)
    user.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())


@pytest.mark.parametrize("shown_by", ["pause", "status", "scale"])
def test_a_paused_cluster_is_resumed(user: User, cluster: str, capsys: Output, shown_by: str) -> None:
    machines = set(user.world.cluster.hosts)
    assert main(["pause", cluster, "--wait"]) == 0
    copy_record(user, cluster)
    if shown_by != "pause":
        capsys.readouterr()
        main([shown_by, cluster, *(["--target-count", "3", "--wait"] if shown_by == "scale" else [])])
    follow(capsys, "resume")
    assert main(["watch", cluster]) == 0
    assert user.world.index[cluster].pause is None
    assert machines <= user.world.cluster.hosts.keys()


def test_an_unmanaged_cluster_is_adopted(user: User, name: str, capsys: Output) -> None:
    user.add_cluster(name)
    machines = set(user.world.cluster.hosts)
    assert main(["status", name]) == 1
    follow(capsys, "adopt")
    assert main(["watch", name]) == 0
    assert machines == user.world.cluster.hosts.keys()


def test_the_status_of_all_contexts_advises_a_command_in_the_clusters_context(
    user: User, name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_row() -> str:
        assert main(["status"]) == 1
        return next(row for row in capsys.readouterr().out.splitlines() if row.startswith(name))

    user.add_cluster(name)
    assert "--context" not in read_row()
    add_staging(user.config, f"{user.bucket.name}-staging")
    monkeypatch.setenv("WDRIP_CONTEXT", "staging")

    assert main(find_arguments(read_row(), "wdrip")) == 0

    assert main(["watch", name, "--context", "local"]) == 0


@pytest.mark.parametrize("phase", [Phase.CREATING, Phase.DELETING])
def test_what_a_lost_workflow_left_is_deleted(user: User, name: str, capsys: Output, phase: Phase) -> None:
    user.add_cluster(name)
    user.world.index[name] = user.world.index[name].model_copy(update={"phase": phase})
    copy_record(user, name)
    assert main(["status", name]) == 1
    follow(capsys, "delete", "--yes", "--wait")
    assert not user.world.machines


def test_a_lost_recovery_is_started_again(user: User, name: str, capsys: Output) -> None:
    user.add_cluster(name)
    user.world.store = [entry(NEWEST, Quality.SOUND, name=name)]
    user.world.index[name] = user.world.index[name].model_copy(update={"phase": Phase.RECOVERING})
    copy_record(user, name)
    assert main(["status", name]) == 1
    follow(capsys, "recover", "--yes", "--wait")
    assert user.world.index[name].phase is Phase.RUNNING
    assert restored(user, name)


def test_an_offered_recovery_is_approved(user: User, cluster: str, capsys: Output, monkeypatch) -> None:
    user.world.store = [entry(NEWEST, Quality.SOUND, name=cluster)]
    answer(monkeypatch, "")
    assert main(["recover", cluster]) == 130
    capsys.readouterr()
    main(["status", cluster])
    assert "which loses" in follow(capsys, "approve", "--yes")
    assert restored(user, cluster)


def test_the_recovery_of_an_alert_is_approved(user: User, cluster: str, capsys: Output, monkeypatch) -> None:
    user.world.store = [entry(NEWEST, Quality.SOUND, name=cluster)]
    answer(monkeypatch, "")
    assert main(["recover", cluster]) == 130
    capsys.readouterr()
    alerts = (ROOT / "deploy/monitoring/rules.yaml").read_text("utf-8")
    answer(monkeypatch, "y\n")
    assert main(find_arguments(alerts.replace("{{ $labels.cluster }}", cluster), "wdrip approve")) == 0
    assert "every change after" in " ".join(capsys.readouterr().out.split())
    assert restored(user, cluster)


def test_a_first_backup_is_taken(user: User, cluster: str, capsys: Output) -> None:
    before = user.world.calls.count("take_backup")
    assert main(["get", "backups", cluster]) == 0
    follow(capsys, "backup")
    assert user.world.calls.count("take_backup") == before + 1


def test_deleting_a_cluster_of_the_same_name_says_what_is_lost(
    user: User, cluster: str, capsys: Output
) -> None:
    assert main(["create", "--config", user.cluster_file(cluster)]) == 2
    assert "which deletes its machines and their data" in follow(capsys, "delete", "--yes", "--wait")
    assert not user.world.machines


@pytest.mark.parametrize("command", ["delete", "recover"])
def test_a_protection_is_removed(user: User, cluster: str, capsys: Output, command: str) -> None:
    user.world.store = [entry(NEWEST, Quality.SOUND, name=name) for name in (cluster, "other")]
    refused = [command, cluster, "--yes", *(["-f", "other"] if command == "recover" else [])]
    machines = set(user.world.machines)
    assert main(["protect", cluster]) == 0
    capsys.readouterr()
    assert main(refused) == 2
    follow(capsys, "protect")
    assert machines == user.world.machines.keys()
    assert main(["delete", cluster, "--yes", "--wait"]) == 0
