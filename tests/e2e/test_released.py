"""A cluster of an earlier release is rolled out to this code and back, and works on each version."""

import json
import re
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.contract.releases import REPOSITORY, unpack
from tests.e2e.conftest import ExampleConfig
from tests.e2e.host import traces
from tests.e2e.leftovers import assert_nothing_left, machines
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.recording import await_recorded
from tests.e2e.stack import Output, Stack, transcribe
from wdrip import __version__
from wdrip.clients.oss import Bucket
from wdrip.store.delta_maintenance import delete_all_deltas

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

CLUSTER = "released"


@pytest.fixture
def own_stack(tmp_path):
    """A stack without a worker. It is not shared: a rollout moves every cluster of the namespace."""
    stack = Stack(tmp_path)
    try:
        # `rollout undo` goes to a version that Temporal saw earlier, so it must not see this code's yet.
        stack.environment["WDRIP_BUILD_ID"] = "setup"
        stack.wdrip("up")
        del stack.environment["WDRIP_BUILD_ID"]
        stack.build()
        stack.kill("worker")
        yield stack
    finally:
        stack.wdrip("down", "--yes")
        assert traces(stack) == []


class Version:
    """The command and the worker of one checkout, used against a stack."""

    def __init__(self, stack, code):
        self._stack = stack
        self._options = {"cwd": code, "env": {**stack.environment, "PYTHONPATH": str(code)}}

    def wdrip(self, *arguments):
        command = [sys.executable, "-m", "starters", *arguments]
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=900, **self._options
        )
        assert done.returncode == 0, f"{arguments}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
        transcribe(arguments, Output(done.stdout, done.stderr), done.returncode)
        return done.stdout

    def json(self, *arguments):
        return json.loads(self.wdrip(*arguments, "-o", "json"))

    def versions(self):
        return {item["version"]: item for item in self.json("rollout", "status")["items"]}

    @contextmanager
    def worker(self):
        """Run a worker, and yield its build id once Temporal lists it."""
        with (self._stack.home / "workers.log").open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "worker"], stdout=log, stderr=log, **self._options
            )

        def builds():
            return [
                build
                for build, version in self.versions().items()
                if any(re.match(rf"{process.pid}@", identity) for identity in version["workers"])
            ]

        try:
            self._stack.until(builds, 120, "the worker to poll")
            yield builds()[0]
        finally:
            process.terminate()
            process.wait(120)

    def move_cluster(self, build, *command):
        """Run a command of `wdrip rollout`, and wait until the cluster is on that build."""
        self.wdrip("rollout", *command)
        self._stack.until(lambda: self.versions()[build]["clusters"] == [CLUSTER], 360, f"a move to {build}")

    def scale_pool(self, kubeconfig, replicas):
        def is_scaled():
            pool = self._stack.kubectl(kubeconfig, "get", "nodepool", "default-nodepool", "-o", "json")
            status = json.loads(pool).get("status", {})
            return status.get("replicas") == status.get("readyReplicas") == replicas

        self._stack.kubectl(kubeconfig, "scale", "nodepool", "default-nodepool", f"--replicas={replicas}")
        self._stack.until(is_scaled, 2 * JOINED_SECONDS, f"{replicas} worker nodes")
        self.wdrip("status", CLUSTER, "--wait", "--timeout", "600")


@pytest.mark.parametrize(("release", "version"), [("92e35f4", "0.3.0"), ("72638737", "0.4.0")])
def test_a_cluster_of_the_release_is_rolled_out_to_this_code_and_back(
    own_stack, tmp_path_factory, release, version
):
    stack, kubeconfig = own_stack, own_stack.home / "kubeconfig"
    old = Version(stack, unpack(release, tmp_path_factory.mktemp("released")))
    new = Version(stack, REPOSITORY)

    with old.worker() as old_build:
        assert old_build.startswith(f"{version}-")
        old.wdrip("rollout", "promote", "--build-id", old_build)
        old.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, stack.home).write(CLUSTER)))
        old.wdrip("get", "-r", "kubeconfig", "-n", CLUSTER, "-w", str(kubeconfig))
        stack.kubectl(kubeconfig, "create", "configmap", "before", "--from-literal=written=by the release")
        old_backup = old.json("backup", CLUSTER)["date"]
        created = old.json("get", CLUSTER)
        assert old.versions()[old_build]["clusters"] == [CLUSTER]

        with new.worker() as new_build:
            assert new_build.startswith(f"{__version__}-")
            new.wdrip("rollout", "ramp", "10")
            new.move_cluster(new_build, "promote")
            new.scale_pool(kubeconfig, 1)
            assert len(machines(stack, CLUSTER)) == 2
            new.wdrip("backup", "verify", CLUSTER, "--backup", old_backup)
            if version == "0.4.0":
                # It stays on: the release's snapshots must work even if a user forgets to turn it off.
                new.wdrip("backup", "policy", CLUSTER, "--set", "continuous=true")
                new.wdrip("backup", CLUSTER)
                await_recorded(LiveCluster(stack, kubeconfig, CLUSTER))
            new_backup = new.json("backup", CLUSTER)["date"]
            new.wdrip("rollout", "status", "-w", "--timeout", "600")
            new.move_cluster(old_build, "undo")
            stack.until(lambda: new.versions()[new_build]["mayStop"], 600, "this version to be drained")

        # The release alone reads what this code has stored, and removes the machine that it has made.
        old.wdrip("backup", "verify", CLUSTER, "--backup", new_backup)
        old.scale_pool(kubeconfig, 0)
        old.wdrip("backup", "verify", CLUSTER, "--backup", old.json("backup", CLUSTER)["date"])
        assert len(machines(stack, CLUSTER)) == 1
        after = old.json("get", CLUSTER)
        assert (after["uid"], after["machines"][0]) == (created["uid"], created["machines"][0])
        assert {"GrowPools", "ShrinkPool"} <= {
            item["what"] for item in old.json("get", "-r", "operations", "-n", CLUSTER)["items"]
        }
        assert "by the release" in stack.kubectl(kubeconfig, "get", "configmap", "before", "-o", "yaml")
        old.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    # 0.4.0 does not know the deltas, so a user has to delete them.
    delete_all_deltas(Bucket(stack.provider), CLUSTER)
    assert_nothing_left(stack, CLUSTER)
