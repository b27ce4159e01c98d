"""A cluster that wdrip 0.2.0 itself has created is managed by this version after `wdrip migrate`."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from tests.contract.releases import unpack
from tests.e2e.conftest import ExampleConfig
from tests.e2e.host import traces
from tests.e2e.leftovers import assert_nothing_left, machines
from tests.e2e.live_cluster import JOINED_SECONDS
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.clients.oss import Bucket

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

RELEASED = "e799969647a4a15e7e42b9162f8fce86dec4c905"
"""The commit of wdrip 0.2.0."""
CLUSTER = "from-0-2-0"


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The code of 0.2.0, from this repository's history."""
    return unpack(RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture
def own_stack(tmp_path: Path) -> Iterator[Stack]:
    """A stack of its own: the worker of 0.2.0 would take other clusters' tasks, too."""
    stack = Stack(tmp_path)
    try:
        stack.wdrip("up")
        stack.build()
        yield stack
    finally:
        stack.wdrip("down", "--yes")
        assert traces(stack) == []


@contextmanager
def _legacy_worker(stack: Stack, released: Path) -> Iterator[dict[str, str]]:
    """A worker of 0.2.0; yields the environment with which 0.2.0's own command reaches it."""
    access = yaml.safe_load((stack.home / ".wdrip" / "config").read_text(encoding="utf-8"))
    # The default of this version; that of 0.2.0 refuses the example's versions.
    access["providers"][0]["provider"]["value"]["versionPolicy"] = "nearest"
    config = stack.home / "legacy-config"
    config.write_text(yaml.safe_dump(access), encoding="utf-8")
    config.chmod(0o600)
    environment = {
        **stack.environment,
        "PYTHONPATH": str(released),
        "TEMPORAL_ADDRESS": stack.temporal_address,
        "WDRIP_CONFIG": str(config),
    }
    with (stack.home / "legacy.log").open("wb") as log:
        worker = subprocess.Popen(
            [sys.executable, "-m", "worker"], cwd=released, env=environment, stdout=log, stderr=log
        )
        try:
            yield environment
        finally:
            os.kill(worker.pid, signal.SIGTERM)
            worker.wait(60)


@contextmanager
def _index_of_0_2_0(stack: Stack) -> Iterator[None]:
    """The list of packages as 0.2.0 wrote it: it refuses what it does not know."""
    bucket = Bucket(stack.provider)
    ours = bucket.get(names.PACKAGE_INDEX_KEY)
    assert ours is not None
    packages = [
        {
            **{field: package[field] for field in ("name", "key", "size", "sha256", "architecture")},
            "origin": "official",
            "versions": {
                field: package["versions"][field]
                for field in ("kubernetes", "etcd", "containerd", "runc", "cni")
            },
        }
        for package in json.loads(ours)["packages"]
    ]
    bucket.put(names.PACKAGE_INDEX_KEY, json.dumps({"packages": packages}).encode())
    yield
    bucket.put(names.PACKAGE_INDEX_KEY, ours)


def test_a_cluster_of_0_2_0_is_managed_after_migrate(own_stack: Stack, released: Path) -> None:
    stack = own_stack
    config = ExampleConfig(stack, stack.home).write(CLUSTER)
    stack.kill("worker")
    # As in a namespace that has only had workers of 0.2.0.
    stack.temporal("worker", "deployment", "set-current-version", "--deployment-name", names.DEPLOYMENT,
                   "--unversioned", "--yes")  # fmt: skip
    with _index_of_0_2_0(stack), _legacy_worker(stack, released) as environment:
        create = [sys.executable, "-m", "starters.create", "--wait", "--config", str(config)]
        done = subprocess.run(
            create, cwd=released, env=environment, capture_output=True, text=True, check=False, timeout=600
        )
        assert done.returncode == 0, done.stderr
    before = _record(stack)
    stack.wdrip("up")

    messages = stack.wdrip("migrate").err

    assert f"{CLUSTER}: migrated" in messages
    kubeconfig = stack.home / "kubeconfig"
    stack.wdrip("get", "-r", "kubeconfig", "-n", CLUSTER, "-w", str(kubeconfig))
    stack.kubectl(kubeconfig, "scale", "nodepool", "default-nodepool", "--replicas=1")
    try:
        stack.until(lambda: _ready_workers(stack, kubeconfig) == 1, JOINED_SECONDS, "a worker")
    except AssertionError as error:
        log = (stack.state / "logs" / "worker.log").read_text(encoding="utf-8")[-3000:]
        operations = stack.wdrip("get", "-r", "operations", "-n", CLUSTER).out
        versions = stack.wdrip("rollout", "status").out
        raise AssertionError(f"{error}\n{versions}\n{operations}\n{log}") from None
    stack.wdrip("backup", "-n", CLUSTER)
    after = _record(stack)
    assert after["uid"] == before["uid"]
    assert after["machines"][0] == before["machines"][0]
    assert len(machines(stack, CLUSTER)) == 2
    operations = json.loads(stack.wdrip("get", "-r", "operations", "-n", CLUSTER, "-o", "json").out)["items"]
    # The schedule is brought up to date, and the first backup started, by whichever pass is first idle.
    kinds = [item["what"] for item in operations if item["what"] not in ("CompareData", "schedule", "backup")]
    assert kinds[:3] == ["create", "migrate", "GrowPools"]
    stack.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)


def _record(stack: Stack) -> dict[str, list[object]]:
    record: dict[str, list[object]] = json.loads(stack.wdrip("get", "-n", CLUSTER, "-o", "json").out)
    return record


def _ready_workers(stack: Stack, kubeconfig: Path) -> int:
    found = json.loads(stack.kubectl(kubeconfig, "get", "nodepool", "default-nodepool", "-o", "json"))
    return int(found.get("status", {}).get("readyReplicas", 0))
