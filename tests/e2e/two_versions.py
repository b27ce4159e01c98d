"""A stack on which the workers of several checkouts run."""

import json
import re
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.e2e.host import traces
from tests.e2e.live_cluster import JOINED_SECONDS
from tests.e2e.stack import Output, Stack, transcribe

CLUSTER = "released"


@pytest.fixture
def own_stack(tmp_path):
    """A stack without a worker. It is not shared: a rollout moves every cluster of the namespace."""
    stack = Stack(tmp_path)
    try:
        # A rollout goes to a version that Temporal saw later, so it must not see this code's yet.
        stack.environment["WDRIP_BUILD_ID"] = "setup"
        stack.wdrip("up")
        del stack.environment["WDRIP_BUILD_ID"]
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
