"""`wdrip rollout` moves no cluster to a version that lacks a feature which it uses."""

from contextlib import contextmanager

import pytest

from starters import rollout
from tests.starters.deployments import (
    NEW,
    OLD,
    clusters_on,
    hide_workers,
    operator,
    running,
    until,
    versions,
)
from tests.wdrip.backup_entries import entry
from wdrip import names
from wdrip.clients.temporal import worker_deployment
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupIndex, Quality
from wdrip.store.features import list_deleted_rotated_clusters

pytestmark = pytest.mark.long

__all__ = ["operator", "running"]

NEXT = "0.3.2-next"
FEATURE = "kubernetes.encryptSecrets"


@pytest.fixture
def released(running, monkeypatch):
    """A worker of OLD, which advertises no feature."""

    @contextmanager
    def start():
        with monkeypatch.context() as patch:
            patch.setattr("wdrip.planning.worker_versions.features.SUPPORTED", frozenset())
            with running(OLD):
                patch.undo()
                yield

    return start


def start_on_new_version(operator, name, capsys, *, encrypted=True):
    operator.start_cluster(name, lambda config: config["kubernetes"].update(encryptSecrets=encrypted))
    until(lambda: clusters_on(capsys, NEW) == [name])


def test_no_command_moves_an_encrypted_cluster_to_a_version_without_encryption(
    operator, running, released, name, capsys, monkeypatch
):
    def refused(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr("starters.client.worker_versions._PROPAGATION_SECONDS", 0)
            assert rollout.main(arguments) == 2
        refusal = capsys.readouterr().err.splitlines()[-1]
        assert all(part in refusal for part in (OLD, name, FEATURE)), refusal

    with released(), running(NEW):
        assert rollout.main(["ramp", "100"]) == 0
        start_on_new_version(operator, name, capsys)
        refused("undo")
        refused("ramp", "1")
        assert versions(capsys)[NEW]["state"] == "ramping"
        with running(NEXT):
            assert rollout.main(["promote", "--build-id", NEXT]) == 0
            until(lambda: clusters_on(capsys, NEXT) == [name])
            assert versions(capsys)[NEW]["state"] != "ramping", "promoting a third version ends the ramp"
            refused("undo", "--build-id", OLD)
            refused("undo", "--build-id", OLD, "--force")
            refused("ramp", "5", "--build-id", OLD)
            refused("promote", "--build-id", OLD)
            assert (versions(capsys)[NEXT]["state"], clusters_on(capsys, NEXT)) == ("current", [name])


def test_encrypted_cluster_is_not_rescued_by_a_version_without_encryption(
    operator, running, released, name, capsys, monkeypatch
):
    with released():
        with running(NEW):
            assert rollout.main(["ramp", "100"]) == 0
            start_on_new_version(operator, name, capsys)
        without = hide_workers(worker_deployment.describe_queue, NEW)
        monkeypatch.setattr(worker_deployment, "describe_queue", without)
        assert rollout.main(["rescue"]) == 1
        assert FEATURE in capsys.readouterr().err
        assert clusters_on(capsys, NEW) == [name]


def test_cluster_whose_entry_cannot_be_read_goes_back_only_by_force(
    operator, running, released, name, capsys
):
    with released(), running(NEW):
        assert rollout.main(["ramp", "50"]) == 0
        assert rollout.main(["promote"]) == 0
        start_on_new_version(operator, name, capsys, encrypted=False)
        operator.bucket.put(names.cluster_key(name), b"{")
        assert rollout.main(["undo"]) == 2
        refusal = capsys.readouterr().err
        assert f"{names.cluster_key(name)} is damaged" in refusal
        assert "(--force moves it anyway); if it uses such a feature, that version cannot manage" in refusal
        assert rollout.main(["undo", "--force"]) == 0
        until(lambda: clusters_on(capsys, OLD) == [name])
        operator.bucket.delete(names.cluster_key(name))


def test_a_failed_check_of_the_backups_of_deleted_clusters_is_a_warning(caplog):
    def load_config():
        raise InvalidInput("config", "does not exist", "create it")

    assert list_deleted_rotated_clusters(load_config) == []
    assert "were not checked for a rotation: config: does not exist" in caplog.text


def test_rotated_backups_of_a_deleted_cluster_allow_a_rollback_only_by_force(
    operator, running, released, name, capsys, monkeypatch
):
    def leave_backup(cluster, **fields):
        index = BackupIndex.of([entry("20260101-0000", Quality.SOUND, name=cluster, **fields)])
        operator.bucket.put(names.backup_index_key(cluster), index.model_dump_json(by_alias=True).encode())

    def assert_refused(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr("starters.client.worker_versions._PROPAGATION_SECONDS", 0)
            assert rollout.main(arguments) == 2
        refusal = capsys.readouterr().err.splitlines()[-1]
        assert f"cluster {name} was deleted after a rotation" in refusal
        assert "never-rotated" not in refusal

    leave_backup("never-rotated")
    leave_backup(name, trust_serial=3)
    try:
        with released(), running(NEW):
            assert rollout.main(["ramp", "50"]) == 0
            assert_refused("undo")
            assert rollout.main(["promote"]) == 0
            assert_refused("undo")
            assert_refused("promote", "--build-id", OLD)
            assert versions(capsys)[NEW]["state"] == "current"
            assert rollout.main(["undo", "--force"]) == 0
            assert versions(capsys)[OLD]["state"] == "current"
    finally:
        operator.bucket.delete(names.backup_index_key(name))
