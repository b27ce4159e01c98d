"""adopt by its `main(argv)`: clusters come back after Temporal has lost them."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from temporalio.client import Client

from starters import adopt, create, get
from tests.localcloud.running import RunningCloud
from tests.starters.conftest import Backend, Person, cloud_at, person_at
from wdrip import names
from wdrip.models.cluster.record import Phase

Output = pytest.CaptureFixture[str]


@pytest.fixture
def cloud(tmp_path: Path) -> Iterator[RunningCloud]:
    """With a bucket of the test's own: `--all` means every cluster in it."""
    with cloud_at(tmp_path / "cloud") as running:
        yield running


@pytest.fixture
def lost(person: Person, name: str, capsys: Output) -> list[str]:
    """Three clusters that Temporal knows nothing of: the bucket has their entries."""
    assert create.main(["--config", person.cluster_file(name), "--wait"]) == 0
    asyncio.run(_terminate(person, name))
    return three_of(person, name, capsys)


def three_of(person: Person, name: str, capsys: Output) -> list[str]:
    """Three clusters in place of one: the simulated world has the machines of one."""
    clusters = [f"{name}-{number}" for number in range(3)]
    record = person.world.index.pop(name)
    owner = person.world.owners.pop(record.uid)
    for each in clusters:
        uid = f"{record.uid}-{each}"
        person.world.index[each] = record.model_copy(update={"name": each, "uid": uid})
        person.world.owners[uid] = owner
        write(person, each)
    capsys.readouterr()
    return clusters


def write(person: Person, cluster: str, **changes: object) -> None:
    """The cluster's entry in the bucket, as the simulated world has it."""
    record = person.world.index[cluster].model_copy(update=changes)
    person.bucket.put(names.cluster_key(cluster), record.model_dump_json(by_alias=True).encode())


async def _terminate(person: Person, cluster: str) -> None:
    client = await Client.connect(person.temporal_address)
    await client.get_workflow_handle(cluster).terminate(reason="a test")


def phases(capsys: Output, clusters: list[str]) -> list[str]:
    capsys.readouterr()
    found = []
    for each in clusters:
        assert get.main(["-n", each]) == 0
        found.append(capsys.readouterr().out.splitlines()[1].split("  ")[-1].strip())
    return found


def test_one_cluster_is_kept_again(lost: list[str], capsys: Output) -> None:
    assert phases(capsys, lost) == ["Running, not kept"] * 3
    assert adopt.main([lost[0]]) == 0
    assert f"{lost[0]} is managed" in capsys.readouterr().err
    assert phases(capsys, lost) == ["Running", *["Running, not kept"] * 2]


@pytest.mark.parametrize(
    ("phase", "remedy"),
    [
        (Phase.CREATING, "`wdrip delete -n {}` removes what was created"),
        (Phase.RECOVERING, "`wdrip recover -n {}` starts the recovery again"),
        (Phase.DELETING, "`wdrip delete -n {}` continues the delete"),
    ],
)
def test_all_are_kept_again_but_those_that_need_a_decision(
    lost: list[str], person: Person, capsys: Output, phase: Phase, remedy: str
) -> None:
    write(person, lost[2], phase=phase)
    assert adopt.main(["--all"]) == 1
    said = capsys.readouterr().err
    assert f"{lost[2]}: not adopted: {lost[2]} ({phase}) is unmanaged" in said
    assert remedy.format(lost[2]) in said
    assert phases(capsys, lost) == ["Running", "Running", f"{phase}, not kept"]


def test_all_with_take_over_includes_those_that_need_a_decision(
    lost: list[str], person: Person, capsys: Output
) -> None:
    """Otherwise the command that is named would be refused: the cluster is another installation's."""
    write(person, lost[2], phase=Phase.RECOVERING)
    person.world.installation = "default at other.test:7233"
    assert adopt.main(["--all", "--take-over"]) == 1
    (said,) = [line for line in capsys.readouterr().err.splitlines() if lost[2] in line]
    assert f"{lost[2]} (Recovering) belongs to this installation" in said
    assert said.count(f"`wdrip recover -n {lost[2]}` starts the recovery again") == 1
    assert "not adopted" not in said
    assert {each.installation for each in person.world.owners.values()} == {person.world.installation}


def test_living_clusters_come_back_after_temporals_database_was_deleted(
    cloud: RunningCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, capsys: Output
) -> None:
    with Backend() as temporal:
        person = person_at(temporal.address, cloud, tmp_path, monkeypatch)
        with temporal.worker(names.TASK_QUEUE, person.world):
            assert create.main(["--config", person.cluster_file(name), "--wait"]) == 0
            asyncio.run(_terminate(person, name))
            living = three_of(person, name, capsys)
            assert adopt.main(["--all"]) == 0
            assert phases(capsys, living) == ["Running"] * 3
    with Backend() as temporal, temporal.worker(names.TASK_QUEUE, person.world):
        monkeypatch.setenv("TEMPORAL_ADDRESS", temporal.address)
        assert phases(capsys, living) == ["Running, not kept"] * 3
        assert adopt.main(["--all"]) == 0
        assert phases(capsys, living) == ["Running"] * 3


def test_a_cluster_of_another_installation_is_taken_over_only_when_asked(
    lost: list[str], person: Person, capsys: Output
) -> None:
    person.world.installation = "default at other.test:7233"
    assert adopt.main([lost[0]]) == 2
    said = capsys.readouterr().err
    assert "has been managed by another installation of wdrip since" in said
    assert f"`wdrip adopt {lost[0]} --take-over`" in said
    assert adopt.main([lost[0], "--take-over"]) == 0
    assert phases(capsys, lost[:1]) == ["Running"]


@pytest.mark.parametrize("arguments", [[], ["c1", "--all"]])
def test_either_a_name_or_all(arguments: list[str], capsys: Output) -> None:
    assert adopt.main(arguments) == 2
    assert "name one cluster, or write --all" in capsys.readouterr().err
