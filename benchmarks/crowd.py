"""One large cluster: `python -m benchmarks.crowd NODES PODS`, by hand; it needs neither root nor machines.

etcd and the API server are real, from the software package. Nodes and pods are objects, and
`benchmarks.kubelets` writes what their kubelets would. Temporal, the worker, its watch and its passes are
real; ECS, ROS and the bucket are in memory. No backups are taken: they do not use the API server.

The worker runs in this process. What the API server does for the kubelets is measured last, and left out.
`--ratios-only` measures only the ratios of `benchmarks.autoscaler`, which takes a few minutes.
"""

import argparse
import asyncio
import dataclasses
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from temporalio import activity

from activities.reconcile.reconcile import Reconcile
from activities.reconcile.tasks import Pass, PassTask
from activities.tasks import StepResult, StepTask
from activities.watch.streams import ClusterStreams
from benchmarks import autoscaler
from benchmarks.kubelets import LEASE_SECONDS, Crowd
from benchmarks.ratio import parse_with_runs, print_ratios
from tests.activities.scripted import ScriptedCloud, join_config_maps
from tests.activities.step_helpers import report
from tests.temporal_server import temporal_server
from tests.world.examples import example_config
from tests.world.stage import Stage
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.stream import ClusterStream
from wdrip.clients.kubernetes.transport import ADMINISTRATORS
from wdrip.clients.ros import Stack
from wdrip.errors import WdripError
from wdrip.models.api.definitions import master_set_crd, node_pool_crd
from wdrip.models.api.resources import DEFAULT_NODE_POOL, default_node_pool, master_set
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, Phase, Versions
from wdrip.nodes.secret_files import BOOTSTRAP_GROUP
from wdrip.package import NEWEST_VERSION
from wdrip.package.extract import extract_control_plane
from wdrip.package.versions import companions
from wdrip.process_exit import exit_process
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key
from worker import activities, allow_many_clusters, running_workers
from workflows.cluster.wakeup import IDLE

_SERVER, _RELAY = "127.49.0.1", "127.49.0.2"
_ETCD = f"http://{_SERVER}:2379"
_START_SECONDS = 300
_EDITS = 3
"""Edits in each direction."""
_REST_SECONDS = 25
"""Pause between edits. An edit and its reversal are two changes; a watch reports six a minute at once."""
_WATCH = timedelta(hours=1)
"""How often the watch lists everything again."""
_DAY = timedelta(days=1)


@dataclasses.dataclass(frozen=True)
class Usage:
    """Resources used up to a moment, or between two moments."""

    at: float
    wdrip: float
    """Processor seconds of this process."""
    server: float
    """Processor seconds of the API server."""
    read: int
    """Bytes that wdrip read from it, TLS overhead included."""
    renewed: int
    """Leases."""

    def since(self, before: "Usage") -> "Usage":
        return Usage(
            self.at - before.at,
            self.wdrip - before.wdrip,
            self.server - before.server,
            self.read - before.read,
            self.renewed - before.renewed,
        )


class _Cloud(ScriptedCloud):
    """Only the API server is real."""

    @contextmanager
    def cluster(self, _: str, bundle: SecretsBundle) -> Iterator[ClusterApi]:
        with ClusterApi.open(names.api_server(_RELAY), bundle) as api:
            yield api

    @asynccontextmanager
    async def stream(self, _: str, bundle: SecretsBundle) -> AsyncIterator[ClusterStream]:
        async with ClusterStream.open(names.api_server(_RELAY), bundle) as stream:
            yield stream


class _Activities:
    """The worker's real activities, except that a step on the pool only reverts the edit."""

    def __init__(self, cloud: _Cloud, api: ClusterApi, workers: int) -> None:
        self._cloud, self._api, self._workers = cloud, api, workers
        self._reconcile = Reconcile(cloud)
        self.passes = list[tuple[Pass, float]]()
        """Each with its processor seconds."""
        self._steps = list[float]()
        """When each began."""

    def all_of(self) -> list[Callable[..., Any]]:
        own = (self.reconcile_pass, self.grow_pools, self.shrink_pool, self.check_backups)
        every: list[Callable[..., Any]] = [*activities(self._cloud), *own]
        return list(
            {activity._Definition.must_from_callable(method).name: method for method in every}.values()
        )

    @activity.defn
    def reconcile_pass(self, task: PassTask) -> Pass:
        before = time.process_time()
        found = self._reconcile.reconcile_pass(task)
        self.passes.append((found, time.process_time() - before))
        return found

    @activity.defn
    def grow_pools(self, _: StepTask) -> StepResult:
        return self._revert_edit()

    @activity.defn
    def shrink_pool(self, _: StepTask) -> StepResult:
        return self._revert_edit()

    @activity.defn
    def check_backups(self, _: ClusterKey) -> BackupHealth:
        return BackupHealth(ok=True, reason="BackupRecent", message="")

    def _revert_edit(self) -> StepResult:
        self._steps.append(time.monotonic())
        self._api.set_desired_capacity(DEFAULT_NODE_POOL, self._workers)
        return StepResult(attempts=())

    async def first_step(self, stage: Stage, more: int) -> float:
        """Return the seconds from requesting `more` workers until the step begins."""
        await self.rest(stage)
        self._steps.clear()
        began = time.monotonic()
        await asyncio.to_thread(self._api.set_desired_capacity, DEFAULT_NODE_POOL, self._workers + more)
        await stage.until_seen("begun", lambda: bool(self._steps), _START_SECONDS)
        return self._steps[0] - began

    async def rest(self, stage: Stage) -> None:
        """Wait until the cluster is idle."""
        await asyncio.sleep(_REST_SECONDS)
        await stage.until_seen(
            "idle",
            lambda: any(result.decision.kind == "settled" for result, _ in self.passes[-1:]),
            _START_SECONDS,
        )


def main(nodes: int, pods: int, passes: int, *, autoscaled: bool, ratios_only: bool = False) -> int:
    """Measure the autoscaler, edits, `passes` idle passes, and the same time without wdrip.

    Print the figures, and return the exit code: 1 if a ratio is over its limit.
    """
    with tempfile.TemporaryDirectory(prefix="wdrip-crowd-") as temporary, ExitStack() as cleanup:
        folder, bundle = Path(temporary), SecretsBundle.new("abcdef.0123456789abcdef")
        cloud, record = _cluster(folder, bundle, nodes)
        server = cleanup.enter_context(_api_server(folder, bundle))
        _install_crds(bundle, nodes - 1)
        machines = cloud.machines.machines.values()
        crowd = Crowd(
            server=_SERVER,
            relay=_RELAY,
            ca=str(folder / "ca.crt"),
            certificate=str(folder / "admin.crt"),
            key=str(folder / "admin.key"),
            nodes=tuple(names.node_name(machine.private_ip, machine.instance_id) for machine in machines),
            pods=pods,
        )
        kubelets = cleanup.enter_context(_kubelets(crowd))

        def used() -> Usage:
            assert kubelets.stdin
            assert kubelets.stdout
            print(file=kubelets.stdin, flush=True)
            read, renewed = map(int, kubelets.stdout.readline().split())
            return Usage(time.monotonic(), time.process_time(), _processor_seconds(server.pid), read, renewed)

        print(f"{nodes} Nodes, {pods} pods, Kubernetes {NEWEST_VERSION}", flush=True)
        # Not through the relay: a user's edits are not wdrip's bytes.
        api = cleanup.enter_context(ClusterApi.open(names.api_server(_SERVER), bundle))
        _allow_joins(api)
        code = 0
        if ratios_only or pods >= autoscaler.LIMITS_FROM_PODS:
            code = print_ratios(asyncio.run(autoscaler.measure(cloud, api, record, nodes - 1, pods)))
        if ratios_only:
            return code
        if autoscaled:
            bounds = {"min": nodes - 1, "max": nodes}
            api.change_node_pool(DEFAULT_NODE_POOL, {"spec": {"autoscaling": bounds}})
        # The autoscaler would take back a number below its bounds.
        edits = (1,) if autoscaled else (1, -1)
        idle = asyncio.run(_measure_worker(_Activities(cloud, api, nodes - 1), record, edits, passes, used))
        listed = asyncio.run(_list(cloud, bundle, used))
        before = used()
        time.sleep(idle.at)
        _print(nodes, idle, listed, used().since(before))
        return code


async def _measure_worker(
    work: _Activities, record: ClusterRecord, edits: tuple[int, ...], passes: int, used: Callable[[], Usage]
) -> Usage:
    """Print how long the edits take, and return the usage during `passes` idle passes."""
    async with temporal_server() as temporal, running_workers(temporal.client, work.all_of()):
        stage = Stage(temporal.client, name=record.name, queue=names.TASK_QUEUE)
        stage.world.index[record.name] = record.without_workers
        await stage.adopt()
        for more in edits:
            seconds = [await work.first_step(stage, more) for _ in range(_EDITS)]
            times = f"median {statistics.median(seconds):.2f} s, worst {max(seconds):.2f} s"
            print(f"edit to first step, {more:+} worker: {times}", flush=True)
        await work.rest(stage)
        work.passes.clear()
        before = used()
        await asyncio.sleep(passes * IDLE.total_seconds())
        # Each wait begins when a pass has ended, so the last one may be late.
        await stage.until_seen("reconciled", lambda: len(work.passes) >= passes, _START_SECONDS)
        idle = used().since(before)
        if busy := [result.decision for result, _ in work.passes if result.decision.kind != "settled"]:
            raise RuntimeError(f"the cluster was not idle: {busy}")
        cost = statistics.mean(seconds for _, seconds in work.passes)
        print(f"idle passes in {idle.at:.0f} s: {len(work.passes)}, each {cost * 1000:.0f} ms of a core")
        return idle


async def _list(cloud: _Cloud, bundle: SecretsBundle, used: Callable[[], Usage]) -> Usage:
    """What a new watch uses until it has listed everything."""
    before = used()
    async with asyncio.timeout(_START_SECONDS), ClusterStreams(lambda: cloud.stream("", bundle)) as cluster:
        while not cluster.fingerprint.digest(datetime.now(UTC)):
            await cluster.wait(_START_SECONDS)
        return used().since(before)


def _print(nodes: int, idle: Usage, listed: Usage, alone: Usage) -> None:
    """The idle cluster's figures, with the lists that begin each watch."""
    spans = ((idle, idle.at), (listed, _WATCH.total_seconds()))
    usual = alone.server / alone.at
    worker = sum(usage.wdrip / seconds for usage, seconds in spans)
    # Below zero when it is less than the noise of the kubelets' own writes.
    server = sum((usage.server - usual * usage.at) / seconds for usage, seconds in spans)
    read = sum(usage.read / seconds for usage, seconds in spans) * _DAY.total_seconds()
    renewed = [usage.renewed * LEASE_SECONDS / usage.at / nodes for usage in (idle, alone)]
    print(f"idle, the worker: {worker:.2%} of a core")
    print(f"idle, the API server because of wdrip: {server:.2%} of a core, beside {usual:.2%} without it")
    print(f"idle, read from the API server: {read / 1e6:.1f} MB a day")
    print(f"leases renewed, of those that were due: {renewed[0]:.0%} with wdrip, {renewed[1]:.0%} without")


def _cluster(folder: Path, bundle: SecretsBundle, nodes: int) -> tuple[_Cloud, ClusterRecord]:
    """One master, and workers in the default pool."""
    cloud, now = _Cloud(folder), datetime.now(UTC)
    runs = companions(NEWEST_VERSION)
    versions = Versions(kubernetes=NEWEST_VERSION, etcd=runs.etcd, runtime=f"containerd {runs.containerd}")
    record = ClusterRecord(
        name="crowd",
        uid="uid-crowd",
        provider="alibaba.test",
        region="cn-hangzhou",
        phase=Phase.RUNNING,
        config=example_config("crowd"),
        asked=versions,
        actual=versions,
        package="",
        stack_id="stack",
        created=now,
        updated=now,
    )
    behind = {"MasterInstanceIds": "i-m1"}
    cloud.stacks.stacks["stack"] = Stack(
        "stack", record.name, "UPDATE_COMPLETE", "", cloud.outputs, {}, behind
    )
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    key = names.secrets_key(record.name)
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    cloud.machines.report = report(1)
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    cloud.machines.add("i-m1", tags, names.ROLE_MASTER)
    for number in range(nodes - 1):
        made = cloud.machines.add(f"i-w{number}", tags, names.ROLE_WORKER, DEFAULT_NODE_POOL)
        address = f"192.168.{number // 250 + 1}.{number % 250 + 1}"
        cloud.machines.machines[made.instance_id] = dataclasses.replace(made, private_ip=address)
    return cloud, record


@contextmanager
def _api_server(folder: Path, bundle: SecretsBundle) -> Iterator[subprocess.Popen[bytes]]:
    """etcd and the API server, until the context ends; their logs are in the folder."""
    build = (Path(sys.executable).with_name("wdrip"), "build", "--kubernetes", NEWEST_VERSION)
    built = subprocess.run(
        [*build, "--extract", "etcd", folder / "etcd"], check=True, stdout=subprocess.PIPE, text=True
    )
    extract_control_plane(Path(built.stdout.strip()), folder)
    serving = pki.issue_server_and_client(bundle.cluster_ca, "api", (_SERVER, _RELAY), pki.SESSION_LIFETIME)
    admin = pki.issue_session(bundle.cluster_ca, "kubelets", ADMINISTRATORS)
    texts = {
        "ca.crt": bundle.cluster_ca.certificate,
        "api.crt": serving.certificate,
        "api.key": serving.key,
        "admin.crt": admin.certificate,
        "admin.key": admin.key,
        "accounts.key": bundle.service_account_key,
    }
    for name, text in texts.items():
        (folder / name).write_text(text, encoding="ascii")
    with ExitStack() as cleanup:
        urls = ("--listen-client-urls", _ETCD, "--advertise-client-urls", _ETCD)
        peers = ("--listen-peer-urls", "http://127.49.0.1:2380")
        cleanup.enter_context(_running(folder, "etcd", "--data-dir", "data", *urls, *peers))
        yield cleanup.enter_context(
            _running(
                folder,
                "kube-apiserver",
                f"--etcd-servers={_ETCD}",
                f"--bind-address={_SERVER}",
                # It is written into an object, where no address of this computer is allowed.
                "--advertise-address=192.0.2.1",
                "--tls-cert-file=api.crt",
                "--tls-private-key-file=api.key",
                "--client-ca-file=ca.crt",
                "--authorization-mode=RBAC",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--service-account-key-file=accounts.key",
                "--service-account-signing-key-file=accounts.key",
                "--service-cluster-ip-range=172.19.0.0/20",
                # Both wait for controllers, which do not run.
                "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
            )
        )


@contextmanager
def _running(folder: Path, program: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a binary from the folder. It is killed when this process ends for any reason."""
    with (folder / f"{program}.log").open("wb") as log:
        command = ("setpriv", "--pdeathsig", "KILL", str(folder / program), *arguments)
        process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=subprocess.STDOUT)
        try:
            yield process
        finally:
            process.kill()
            process.wait()


def _install_crds(bundle: SecretsBundle, workers: int) -> None:
    """Create wdrip's CRDs and objects as soon as the API server is up."""
    deadline = time.monotonic() + _START_SECONDS
    while True:
        try:
            with ClusterApi.open(names.api_server(_SERVER), bundle) as api:
                # The API server makes them itself, later.
                for name in ("default", "kube-system", "kube-node-lease"):
                    api.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
                api.apply_crd(master_set_crd())
                api.apply_crd(node_pool_crd())
                api.create_if_missing("mastersets", master_set())
                api.create_if_missing("nodepools", default_node_pool())
                api.set_desired_capacity(DEFAULT_NODE_POOL, workers)
                return
        except WdripError:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


def _allow_joins(api: ClusterApi) -> None:
    """Create the ConfigMaps and permissions that wdrip would otherwise try to repair before a launch."""
    for name, config_map in join_config_maps().items():
        metadata = {"name": name, "namespace": "kube-system"}
        api.apply({**config_map, "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    rbac, groups = "rbac.authorization.k8s.io", (BOOTSTRAP_GROUP, "kubeadm:cluster-admins")
    api.apply(
        {
            "apiVersion": f"{rbac}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "joins"},
            "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"apiGroup": rbac, "kind": "Group", "name": group} for group in groups],
        }
    )


@contextmanager
def _kubelets(crowd: Crowd) -> Iterator[subprocess.Popen[str]]:
    """Start the simulated kubelets, and wait until they have created all objects."""
    command = (sys.executable, "-m", "benchmarks.kubelets")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin
        assert process.stdout
        print(json.dumps(dataclasses.asdict(crowd)), file=process.stdin, flush=True)
        if not process.stdout.readline():
            raise RuntimeError("the API server could not be filled")
        try:
            yield process
        finally:
            process.kill()


def _processor_seconds(process: int) -> float:
    """What the process has used so far."""
    fields = Path(f"/proc/{process}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", type=int, help="one master, and at least one worker")
    parser.add_argument("pods", type=int)
    parser.add_argument("--passes", type=int, default=1, help="idle ones to measure; each takes ten minutes")
    parser.add_argument(
        "--autoscaled", action="store_true", help="measure edits and idle passes with autoscaling"
    )
    parser.add_argument("--ratios-only", action="store_true", help="measure only the autoscaler's ratios")
    given = parse_with_runs(parser)
    allow_many_clusters()
    exit_process(
        main(
            given.nodes, given.pods, given.passes, autoscaled=given.autoscaled, ratios_only=given.ratios_only
        )
    )
