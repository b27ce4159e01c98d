"""`wdrip scale` and `wdrip get -r operations` with real servers and a simulated world."""

import json
from datetime import timedelta

import pytest

from starters import get, scale, watch
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.world.planned import PlannedCluster
from wdrip import names
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.facts.symptoms import refresh_memory

Output = pytest.CaptureFixture[str]


def test_watch_follows_a_scaling_to_its_end_and_its_operations_are_listed(
    cluster: str, user: User, capsys: Output
) -> None:
    assert scale.main(["--name", cluster, "--target-count", "2"]) == 0
    assert "odd number" in capsys.readouterr().err

    assert watch.main([cluster]) == 0
    assert user.world.cluster.voting() == 2
    assert "nothing is left to do" in capsys.readouterr().err

    assert get.main(["-r", "operations", "-n", cluster, "-o", "json"]) == 0
    done = json.loads(capsys.readouterr().out)["items"]
    assert [item["what"] for item in done[:6]] == [
        "create",
        "scale",
        "LaunchMaster",
        "BackUp",
        "JoinEtcd",
        "PromoteMember",
    ]
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    head, _, first, *_ = capsys.readouterr().out.splitlines()
    assert head.split() == ["TIME", "SECONDS", "OPERATION", "SUBJECT", "OUTCOME", "WHY"]
    assert "masters to 2" in first


def test_comparisons_of_etcds_data_are_listed(cluster: str, user: User, capsys: Output) -> None:
    seen, memory = PlannedCluster.of(3).look(), Memory()
    wrong = (seen.members or ())[0]
    for hours, found in enumerate([None, (wrong.id,), *[()] * 20]):
        result = {"different_members": found, "comparison_failed": found is None}
        memory = refresh_memory(
            memory, seen.model_copy(update={"at": seen.at + timedelta(hours=hours), **result})
        )
    kept = StoredMemory(cluster_uid=user.world.index[cluster].uid, version=1, at=seen.at, memory=memory)
    user.bucket.put(names.memory_key(cluster), kept.model_dump_json().encode())
    assert get.main(["-r", "operations", "-n", cluster, "-o", "json"]) == 0
    done = json.loads(capsys.readouterr().out)["items"]
    done = [item for item in done if item["what"] == "CompareData"]
    assert [item["outcome"] for item in done] == ["failed", "failed", "done"]
    assert "no result" in done[0]["detail"]
    assert wrong.name in done[1]["detail"]
    assert done[2]["detail"] == ""
    assert f"since {seen.at + timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}" in done[2]["why"]

    user.bucket.put(names.memory_key(cluster), b"{")
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    assert "are not listed" in capsys.readouterr().err


def test_a_time_without_operations_has_an_empty_list(cluster: str, capsys: Output) -> None:
    assert get.main(["-r", "operations", "-n", cluster, "--since", "0s"]) == 0
    captured = capsys.readouterr()
    assert len(captured.out.splitlines()) == 1
    assert f"`wdrip watch -n {cluster}`" in captured.err


@pytest.mark.parametrize("target", ["0", "-3", "three"])
def test_invalid_number_is_rejected(target: str, capsys: Output) -> None:
    assert scale.main(["--name", "x", "--target-count", target]) == 2
    error = error_line(capsys)
    assert "target-count" in error
    assert error.count("1 or more") <= 1


def test_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    assert scale.main(["--name", name, "--target-count", "3"]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


def test_operations_belong_to_one_cluster(user: User, capsys: Output) -> None:
    assert get.main(["-r", "operations"]) == 2
    assert_invalid(error_line(capsys), "--name", "one cluster")


def test_operations_of_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    assert get.main(["-r", "operations", "-n", name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")
