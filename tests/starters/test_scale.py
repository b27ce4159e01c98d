"""`wdrip scale` and `wdrip get -r operations` with real servers and a simulated world."""

import json
import time
from datetime import timedelta

import pytest

from starters import get, scale
from tests.starters.conftest import User
from tests.world.planned import PlannedCluster
from wdrip import names
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.healing.symptoms import refresh_memory

Output = pytest.CaptureFixture[str]

_SECONDS = 60


def _error(capsys: Output) -> str:
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("wdrip: ")]
    assert len(lines) == 1
    return lines[0]


def test_scale_adds_masters_and_its_operations_are_listed(cluster: str, user: User, capsys: Output) -> None:
    assert scale.main(["--name", cluster, "--target-count", "2"]) == 0
    assert "an odd number is better" in capsys.readouterr().err

    until = time.monotonic() + _SECONDS
    while user.world.cluster.voting() < 2 and time.monotonic() < until:
        time.sleep(0.1)
    assert get.main(["-r", "operations", "-n", cluster, "-o", "json"]) == 0
    done = json.loads(capsys.readouterr().out)["items"]
    assert [item["what"] for item in done[:5]] == [
        "scale",
        "LaunchMaster",
        "BackUp",
        "JoinEtcd",
        "PromoteMember",
    ]
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    head, first, *_ = capsys.readouterr().out.splitlines()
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
    assert [(item["what"], item["outcome"], item["detail"]) for item in done] == [
        ("CompareData", "failed", "the masters gave no result"),
        ("CompareData", "failed", f"the data of {wrong.name} differs"),
        ("CompareData", "done", ""),
    ]
    assert f"the same result since {seen.at + timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}" in done[2]["why"]

    user.bucket.put(names.memory_key(cluster), b"{")
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    assert "comparisons of etcd's data are not listed" in capsys.readouterr().err


def test_cluster_without_operations_has_an_empty_list(cluster: str, capsys: Output) -> None:
    assert get.main(["-r", "operations", "-n", cluster]) == 0
    captured = capsys.readouterr()
    assert len(captured.out.splitlines()) == 1
    assert f"no operation has run since the create, which `wdrip watch -n {cluster}` shows" in captured.err


@pytest.mark.parametrize("target", ["0", "-3", "three"])
def test_invalid_number_is_rejected(user: User, target: str, capsys: Output) -> None:
    assert scale.main(["--name", "x", "--target-count", target]) == 2
    error = _error(capsys)
    assert "target-count" in error
    assert error.count("1 or more") <= 1


def test_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    user.bucket.ensure()
    assert scale.main(["--name", name, "--target-count", "3"]) == 2
    assert f"there is no cluster `{name}`" in _error(capsys)


def test_operations_belong_to_one_cluster(user: User, capsys: Output) -> None:
    assert get.main(["-r", "operations"]) == 2
    assert _error(capsys).startswith("wdrip: --name: operations belong to one cluster")


def test_operations_of_no_such_cluster(user: User, name: str, capsys: Output) -> None:
    assert get.main(["-r", "operations", "-n", name]) == 2
    assert f"there is no cluster `{name}`" in _error(capsys)
