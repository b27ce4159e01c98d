"""How long masters and workers take to join, compared with a manual join."""

import asyncio
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from temporalio.client import Client

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, repeat, run_for_last_line, time_call
from localcloud.images import default_cache
from tests.e2e.bare import (
    ENDPOINT,
    TOKEN,
    BareMachine,
    add_voter,
    bring_up,
    hand_over,
    hand_over_secrets,
    installing,
    join,
    join_master,
    version_of,
)
from tests.e2e.live_cluster import JOINED_SECONDS, NAME, LiveCluster
from tests.e2e.stack import Stack
from wdrip.nodes.kubeadm import JoinInput, join_config
from wdrip.nodes.operations import join_worker
from wdrip.package import NEWEST_VERSION, build_package
from wdrip.package.build import BuiltPackage
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import worker_archive


@dataclass(frozen=True)
class _Seconds:
    """Seconds that each change takes."""

    masters: float
    one_worker: float
    five_workers: float


def measure(folder: Path) -> list[Ratio]:
    """Measure each run on a separate stack below the folder."""
    runs = repeat(lambda run: _time_both(folder / str(run)))
    masters = [(own.masters, bare.masters) for own, bare, _ in runs]
    reactions = [(reaction, own.masters) for own, _, reaction in runs]
    one = [(own.one_worker, bare.one_worker) for own, bare, _ in runs]
    five = [(own.five_workers, bare.five_workers) for own, bare, _ in runs]
    return [
        Ratio.median("1 to 3 masters", "without wdrip", masters, 1.2),
        Ratio.median("kubectl edit until the first step", "1 to 3 masters", reactions, 0.02),
        Ratio.median("one worker node", "without wdrip", one, 1.5),
        Ratio.median("five worker nodes", "without wdrip", five, 1.3),
    ]


def _time_both(folder: Path) -> tuple[_Seconds, _Seconds, float]:
    """Return the times with and without wdrip, and the seconds from the edit until wdrip's first step."""
    bare = _measure_baseline(folder / "bare")
    # A scheduled backup and its drill would fall into some runs only. The backups before each join remain.
    with running(folder, "backup: {intervalSeconds: 86400}\n") as cluster:
        own, reaction = _measure(cluster)
    return own, bare, reaction


def _measure(cluster: LiveCluster) -> tuple[_Seconds, float]:
    stack = cluster.stack
    cluster.await_masters(1, JOINED_SECONDS)
    began, edited = datetime.now(UTC), time.monotonic()
    cluster.edit("s/replicas: 1/replicas: 3/", "masterset")
    # Polling would take CPU from the machines, and notice the end late.
    for state in ("{.status.readyReplicas}=3", "{.status.phase}=Ready"):
        cluster.kubectl("wait", "masterset/masterset", f"--for=jsonpath={state}", "--timeout=280s")
    masters = time.monotonic() - edited
    cluster.await_masters(3, JOINED_SECONDS)
    reaction = asyncio.run(_time_first_activity(stack, "launch_master", began))
    return _Seconds(masters, _time_pool(cluster, "one", 1), _time_pool(cluster, "five", 5)), reaction


def _time_pool(cluster: LiveCluster, name: str, machines: int) -> float:
    """Time `kubectl apply` until all of the pool's Nodes are Ready."""
    began = time.monotonic()
    cluster.kubectl(
        "apply",
        "-f",
        "-",
        stdin=f"apiVersion: alibabacloud.com/v1\nkind: NodePool\nmetadata: {{name: {name}}}\n"
        f"spec: {{infra: {{desiredCapacity: {machines}}}}}\n",
    )
    cluster.await_pool(name, machines, JOINED_SECONDS)
    return time.monotonic() - began


def _measure_baseline(folder: Path) -> _Seconds:
    """Run the same scripts as wdrip, in the same order of changes, on machines without a cloud."""
    rootfs = Path(run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare"))
    package = build_package(default_cache(), NEWEST_VERSION, print)
    bundle = SecretsBundle.new(TOKEN)
    folder.mkdir(parents=True)
    first, *others = [BareMachine(folder / f"m{n}", f"192.168.0.{76 + n}", f"i-bare{n}") for n in range(9)]
    with ExitStack() as booted, ThreadPoolExecutor(len(others)) as threads:

        def install(machines: Sequence[BareMachine], *, control_plane: bool) -> None:
            def boot_and_install(machine: BareMachine) -> None:
                booted.enter_context(machine.booted(rootfs, "bench"))
                machine.succeed(installing(machine, package, control_plane=control_plane))

            list(threads.map(boot_and_install, machines))

        def add_masters(machines: Sequence[BareMachine]) -> None:
            install(machines, control_plane=True)
            for machine in machines:
                hand_over_secrets(machine, bundle)
                add_voter(first, machine)
                join_master(machine, first, package)

        def add_workers(machines: Sequence[BareMachine]) -> None:
            install(machines, control_plane=False)
            list(threads.map(lambda machine: _join_worker(machine, first, package, bundle), machines))

        booted.enter_context(first.booted(rootfs, "bench"))
        hand_over_secrets(first, bundle)
        bring_up(first, package)
        return _Seconds(
            time_call(add_masters, others[:2]),
            time_call(add_workers, others[2:3]),
            time_call(add_workers, others[3:]),
        )


def _join_worker(
    machine: BareMachine, master: BareMachine, package: BuiltPackage, bundle: SecretsBundle
) -> None:
    hand_over(machine, worker_archive(bundle, machine.node.name, machine.ip))
    config = join_config(JoinInput(version_of(package), machine.node, control_plane=False))
    join(machine, join_worker(config, machine.node.name, ENDPOINT, master.ip))


async def _time_first_activity(stack: Stack, activity: str, since: datetime) -> float:
    """Seconds until the first activity of that name was scheduled."""
    client = await Client.connect(stack.temporal_address)
    async for event in client.get_workflow_handle(NAME).fetch_history_events():
        name = event.activity_task_scheduled_event_attributes.activity_type.name
        moment = event.event_time.ToDatetime(tzinfo=UTC)
        if name == activity and moment >= since:
            return (moment - since).total_seconds()
    raise RuntimeError(f"no {activity} since {since}")
