"""`wdrip rollout` moves no cluster to a version with an older storage format."""

from contextlib import contextmanager

import pytest

from starters import rollout
from tests.advice.follow import find_arguments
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
from wdrip.clients.temporal import worker_deployment
from wdrip.models.base.stored import STORAGE_FORMAT

pytestmark = pytest.mark.long

__all__ = ["operator", "running"]

NEXT = "0.3.2-next"
REASON = f"does not know storage format {STORAGE_FORMAT}"


@pytest.fixture
def released(running, monkeypatch):
    """A worker of OLD, which states no storage format."""

    @contextmanager
    def start():
        with monkeypatch.context() as patch:
            patch.setattr("worker.STORAGE_FORMAT", 0)
            with running(OLD):
                patch.undo()
                yield

    return start


def start_on_new_version(operator, name, capsys):
    operator.start_cluster(name)
    until(lambda: clusters_on(capsys, NEW) == [name])


def test_no_command_moves_a_cluster_to_an_older_format(
    operator, running, released, name, capsys, monkeypatch
):
    def refused(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr("starters.client.worker_versions._PROPAGATION_SECONDS", 0)
            assert rollout.main(arguments) == 2
        refusal = capsys.readouterr().err.splitlines()[-1]
        assert all(part in refusal for part in (OLD, REASON)), refusal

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
            assert rollout.main(["undo"]) == 0
            until(lambda: clusters_on(capsys, NEW) == [name])


def test_a_cluster_is_not_rescued_by_a_version_of_an_older_format(
    operator, running, released, name, capsys, monkeypatch
):
    with released():
        with running(NEW):
            assert rollout.main(["ramp", "100"]) == 0
            start_on_new_version(operator, name, capsys)
        without = hide_workers(worker_deployment.describe_queue, NEW)
        monkeypatch.setattr(worker_deployment, "describe_queue", without)
        assert rollout.main(["rescue"]) == 1
        assert REASON in capsys.readouterr().err
        assert clusters_on(capsys, NEW) == [name]


def test_a_workflow_of_an_older_format_is_not_replayed_and_the_rescue_gives_the_steps(
    operator, running, released, name, capsys, monkeypatch
):
    with released():
        operator.start_cluster(name)
    with running(NEW):
        assert rollout.main(["promote"]) == 0
        without = hide_workers(worker_deployment.describe_queue, OLD)
        monkeypatch.setattr(worker_deployment, "describe_queue", without)
        until(lambda: clusters_on(capsys, OLD) == [name])

        assert rollout.main(["rescue"]) == 1

        refusal = next(line for line in capsys.readouterr().err.splitlines() if f" {name}: " in line)
        terminate = ["workflow", "terminate", "--workflow-id", name, "--address", operator.temporal_address]
        assert find_arguments(refusal, "temporal workflow")[:6] == terminate
        assert find_arguments(refusal, "wdrip adopt") == ["adopt", name]


def test_without_clusters_an_older_format_becomes_current_only_by_force(operator, running, released, capsys):
    with released(), running(NEW):
        assert rollout.main(["promote"]) == 0
        assert rollout.main(["undo"]) == 2
        assert REASON in capsys.readouterr().err
        assert rollout.main(["undo", "--force"]) == 0
        assert versions(capsys)[OLD]["state"] == "current"
