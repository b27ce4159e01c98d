"""`wdrip adopt`: clusters are managed again after Temporal has lost them."""

import pytest

from starters import adopt, get
from tests.starters.conftest import Backend, User
from tests.starters.errors import error_line
from wdrip import names
from wdrip.models.cluster.record import Phase

Output = pytest.CaptureFixture[str]


@pytest.fixture
def lost(user: User, name: str, capsys: Output) -> list[str]:
    """Three clusters that Temporal knows nothing of: the bucket has their entries."""
    user.add_cluster(name)
    return split_into_three(user, name, capsys)


def split_into_three(user: User, name: str, capsys: Output) -> list[str]:
    """Three clusters in place of one: the simulated world has the machines of one."""
    clusters = [f"{name}-{number}" for number in range(3)]
    record = user.world.index.pop(name)
    user.bucket.delete(names.cluster_key(name))
    owner = user.world.owners.pop(record.uid)
    for cluster in clusters:
        uid = f"{record.uid}-{cluster}"
        user.world.index[cluster] = record.model_copy(update={"name": cluster, "uid": uid})
        user.world.owners[uid] = owner
        write_record(user, cluster)
    capsys.readouterr()
    return clusters


def write_record(user: User, cluster: str, **changes: object) -> None:
    """The cluster's entry in the bucket, as the simulated world has it."""
    record = user.world.index[cluster].model_copy(update=changes)
    user.bucket.put(names.cluster_key(cluster), record.model_dump_json(by_alias=True).encode())


def phases(capsys: Output, clusters: list[str]) -> list[str]:
    capsys.readouterr()
    assert get.main([]) == 0
    found = {line.split()[0]: line.split("  ")[-1].strip() for line in capsys.readouterr().out.splitlines()}
    return [found[cluster] for cluster in clusters]


def test_one_cluster_is_adopted(lost: list[str], capsys: Output) -> None:
    assert phases(capsys, lost) == ["Running, not kept"] * 3
    assert adopt.main([lost[0]]) == 0
    assert f"{lost[0]} is managed" in capsys.readouterr().err
    assert phases(capsys, lost) == ["Running", *["Running, not kept"] * 2]


def test_all_are_adopted_except_those_that_need_a_decision(
    lost: list[str], user: User, capsys: Output
) -> None:
    for phase, remedy in (
        (Phase.CREATING, "`wdrip delete -n {}` removes"),
        (Phase.RECOVERING, "`wdrip recover -n {}`"),
        (Phase.DELETING, "`wdrip delete -n {}` continues"),
    ):
        write_record(user, lost[2], phase=phase)
        assert adopt.main(["--all"]) == 1, phase
        (output,) = [line for line in capsys.readouterr().err.splitlines() if "not adopted" in line]
        assert f"{lost[2]} ({phase})" in output
        assert remedy.format(lost[2]) in output
        assert phases(capsys, lost) == ["Running", "Running", f"{phase}, not kept"]


def test_all_with_take_over_includes_those_that_need_a_decision(
    lost: list[str], user: User, capsys: Output
) -> None:
    """Otherwise the command that is named would be refused: the cluster is another installation's."""
    write_record(user, lost[2], phase=Phase.RECOVERING)
    user.world.installation = "default at other.test:7233"
    assert adopt.main(["--all", "--take-over"]) == 1
    (output,) = [line for line in capsys.readouterr().err.splitlines() if lost[2] in line]
    assert "this installation" in output
    assert output.count(f"`wdrip recover -n {lost[2]}`") == 1
    assert "not adopted" not in output
    assert {owner.installation for owner in user.world.owners.values()} == {user.world.installation}


def test_running_clusters_are_adopted_after_temporals_database_was_deleted(
    user_without_worker: User, monkeypatch: pytest.MonkeyPatch, name: str, capsys: Output
) -> None:
    user = user_without_worker
    with user.backend.worker(names.TASK_QUEUE, user.world):
        user.add_cluster(name)
        clusters = split_into_three(user, name, capsys)
        assert adopt.main(["--all"]) == 0
        assert phases(capsys, clusters) == ["Running"] * 3
    with Backend() as temporal, temporal.worker(names.TASK_QUEUE, user.world):
        monkeypatch.setenv("TEMPORAL_ADDRESS", temporal.address)
        assert phases(capsys, clusters) == ["Running, not kept"] * 3
        assert adopt.main(["--all"]) == 0
        assert phases(capsys, clusters) == ["Running"] * 3


def test_cluster_of_another_installation_is_taken_over_only_when_asked(
    lost: list[str], user: User, capsys: Output
) -> None:
    user.world.installation = "default at other.test:7233"
    assert adopt.main([lost[0]]) == 2
    output = capsys.readouterr().err
    assert "another installation" in output
    assert f"`wdrip adopt {lost[0]} --take-over`" in output
    assert adopt.main([lost[0], "--take-over"]) == 0
    assert phases(capsys, lost[:1]) == ["Running"]


@pytest.mark.parametrize("arguments", [[], ["c1", "--all"]])
def test_either_a_name_or_all_is_required(arguments: list[str], capsys: Output) -> None:
    assert adopt.main(arguments) == 2
    assert "--all" in error_line(capsys)
