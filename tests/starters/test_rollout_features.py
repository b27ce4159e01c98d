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
from wdrip import names
from wdrip.clients.temporal import worker_deployment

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
