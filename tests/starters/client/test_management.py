"""get and watch say when nobody keeps a cluster, and how to have it kept again."""

import asyncio
import json
import time
from collections.abc import Callable
from datetime import UTC, datetime

import pytest
from temporalio.client import Client

from starters import create, delete, get, recover, scale, watch
from tests.starters.conftest import Person
from tests.wdrip.backup_entries import entry
from wdrip import names
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord, Phase

Output = pytest.CaptureFixture[str]

_SECONDS = 60


@pytest.fixture
def cluster(person: Person, name: str, capsys: Output) -> str:
    """The name of a cluster that runs, in the index, too."""
    assert create.main(["--config", person.cluster_file(name), "--wait"]) == 0
    left_as(person, name, Phase.RUNNING)
    capsys.readouterr()
    return name


def left_as(person: Person, name: str, phase: Phase) -> None:
    """Let the index say that the cluster is in this phase."""
    record = person.world.index[name].model_copy(update={"phase": phase})
    person.bucket.put(names.cluster_key(name), record.model_dump_json(by_alias=True).encode())


def terminate(person: Person, name: str) -> None:
    async def call() -> None:
        client = await Client.connect(person.temporal_address)
        await client.get_workflow_handle(names.cluster_workflow_id(name)).terminate()

    asyncio.run(call())


def cancel(person: Person, name: str) -> None:
    async def call() -> None:
        client = await Client.connect(person.temporal_address)
        await client.get_workflow_handle(names.cluster_workflow_id(name)).cancel()

    asyncio.run(call())


def shown(capsys: Output, name: str) -> str:
    """The cluster's line in the list."""
    assert get.main([]) == 0
    return next(line for line in capsys.readouterr().out.splitlines() if line.startswith(name))


def until(seen: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _SECONDS
    while not seen():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_a_kept_cluster_is_running_and_no_more(cluster: str, capsys: Output) -> None:
    assert shown(capsys, cluster).endswith("   Running")
    assert get.main(["-n", cluster, "-o", "json"]) == 0
    captured = capsys.readouterr()
    document = json.loads(captured.out)
    assert (document["kept"], document["keptDetail"]) == (True, "")
    assert "warning" not in captured.err


def test_a_cancelled_workflow_still_keeps_the_cluster(cluster: str, person: Person, capsys: Output) -> None:
    cancel(person, cluster)
    assert scale.main(["-n", cluster, "--target-count", "3"]) == 0
    until(lambda: person.world.cluster.voting() == 3)
    assert shown(capsys, cluster).endswith("   Running")
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    assert f"`wdrip delete -n {cluster}` deletes the cluster" in capsys.readouterr().out


def test_a_cluster_that_nobody_keeps_is_told_with_the_remedy_which_works(
    cluster: str, person: Person, capsys: Output
) -> None:
    terminate(person, cluster)
    told = (
        f"{cluster} (Running) is unmanaged: its workflow was terminated; "
        f"`wdrip adopt {cluster}` resumes managing it"
    )
    assert get.main(["-n", cluster]) == 0
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1].endswith("   Running, not kept")
    assert f"warning: {told}" in captured.err
    assert get.main(["-n", cluster, "-o", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert (document["kept"], document["keptDetail"]) == (False, told)
    assert watch.main(["-n", cluster]) == 1
    assert f"wdrip: {told}" in capsys.readouterr().err

    assert scale.main(["-n", cluster, "--target-count", "1"]) == 0
    assert shown(capsys, cluster).endswith("   Running")


def test_a_cluster_that_temporal_does_not_know_is_not_kept(
    person: Person, cluster: str, name: str, capsys: Output
) -> None:
    other = f"{name}-b"
    record = ClusterRecord.model_validate(
        person.world.index[cluster].model_dump(by_alias=True) | {"name": other}
    )
    person.bucket.put(names.cluster_key(other), record.model_dump_json(by_alias=True).encode())
    assert shown(capsys, other).endswith("   Running, not kept")
    assert watch.main(["-n", other]) == 1
    assert f"wdrip: {other} (Running) is unmanaged: Temporal has no workflow for it" in (
        capsys.readouterr().err
    )


def test_what_was_broken_off_can_be_gone_on_with(cluster: str, person: Person, capsys: Output) -> None:
    terminate(person, cluster)
    left_as(person, cluster, Phase.RECOVERING)
    assert get.main(["-n", cluster]) == 0
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1].endswith("   Recovering, not kept")
    assert f"`wdrip recover -n {cluster}` starts the recovery again" in captured.err
    person.world.store = [entry("20211002-1024", Quality.SOUND, name=cluster)]
    assert recover.main(["-n", cluster, "--yes"]) == 0
    capsys.readouterr()

    terminate(person, cluster)
    left_as(person, cluster, Phase.DELETING)
    assert get.main(["-n", cluster]) == 0
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1].endswith("   Deleting, not kept")
    assert f"`wdrip delete -n {cluster}` continues the delete" in captured.err
    assert delete.main(["-n", cluster, "--yes", "--wait"]) == 0
    assert person.world.billed() == []


def test_the_list_comes_without_temporal(
    cluster: str, person: Person, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setenv("TEMPORAL_ADDRESS", "127.0.0.1:1")
    assert get.main(["-n", cluster]) == 0
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1].endswith("   Running, kept?")
    assert f"cannot tell whether {cluster} is managed: " in captured.err
    assert "no Temporal server answers at 127.0.0.1:1" in captured.err


def test_without_a_worker_nothing_is_kept(
    cluster: str, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr(names, "TASK_QUEUE", "wdrip-nobody-polls")
    assert get.main(["-n", cluster]) == 0
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1].endswith("   Running, not kept")
    assert "no worker takes tasks; start one with `wdrip up`" in captured.err


def test_a_cluster_of_another_installation_is_not_called_unkept(
    cluster: str, person: Person, capsys: Output
) -> None:
    terminate(person, cluster)
    uid = person.world.index[cluster].uid
    owner = Owner(
        epoch=9, installation="default at 10.0.0.9:7233", run="r", since=datetime(2026, 3, 1, tzinfo=UTC)
    )
    person.bucket.put(names.owner_key(uid, 9), owner.model_dump_json().encode())
    assert shown(capsys, cluster).endswith("Running, kept?")
    assert get.main([cluster]) == 0
    said = capsys.readouterr().err
    assert "another installation of wdrip: default at 10.0.0.9:7233, since 2026-03-01 00:00 UTC" in said
    assert f"wdrip adopt {cluster} --take-over" in said
