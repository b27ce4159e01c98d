"""The parts of `make test-long`, and their runner: `python -m tests.long_parts [--hours HOURS] [PART...]`.

Every test that is marked `long` is in exactly one part; tests/test_long_parts.py checks that.
"""

import argparse
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.planning.create.versions import KNOWN_RELEASES

MAX_MINUTES = 40
HISTORIES, RECORDING_SEARCH = "histories", "recording-search"
_SEARCH_MINUTES = 30
_RECORDING = "tests/recording"
_SEEDS_PER_RUN = 10
_ROOT = Path(__file__).parents[1]
_WORLD, _WORKFLOWS = "tests/world/adversarial", "tests/workflows/test_random_histories.py"
_PROPERTIES = ("-m", "hypothesis and not long", "--hypothesis-profile", "search")


@dataclass(frozen=True)
class Part:
    """The long tests under some paths, and the packages that they need."""

    summary: str
    minutes: int
    """On two cores, with the packages cached."""
    paths: tuple[str, ...]
    versions: tuple[str, ...] = (OLDEST_VERSION,)
    addons: tuple[str, ...] = ()
    has_virtual_machines: bool = False
    is_parallel: bool = False
    """Only without machines: on two cores, a second cluster makes tests miss their deadlines."""


def _e2e(*subjects: str) -> tuple[str, ...]:
    return tuple(f"tests/e2e/test_{subject}.py" for subject in subjects)


# The fixture `stack` always uploads the oldest version's package.
_BOTH = (OLDEST_VERSION, NEWEST_VERSION)

PARTS = {
    "simulation": Part(
        "the planners through long simulated faults, without machines",
        5,
        (_WORLD, "tests/wdrip/planning"),
        versions=(),
        is_parallel=True,
    ),
    "workflows": Part(
        "interrupted workflows and commands, and their advice, without machines",
        10,
        ("tests/workflows", "tests/starters", *_e2e("cloud_troubles", "diagnose")),
        versions=(),
        is_parallel=True,
    ),
    "create": Part(
        "interrupted creates, contexts, own network, growth",
        25,
        _e2e("create", "interruptions", "contexts", "own_network", "long_configuration"),
    ),
    "nodes": Part(
        "scripts on machines, the pod network, built packages",
        38,
        (*_e2e("node_operations", "pod_network"), "tests/wdrip/nodes", "tests/wdrip/package"),
        _BOTH,
    ),
    "networks": Part(
        "an existing VPC, a private endpoint, mirrors",
        10,
        _e2e("company_network", "cloud_controllers"),
        (NEWEST_VERSION,),
    ),
    "masters": Part("1, 3, 5, 3 and 1 masters", 20, _e2e("masters")),
    "faults": Part(
        "slow or full disks, packet loss, reboot loops",
        25,
        ("tests/localcloud/machines/test_real_machines.py", *_e2e("machine_faults")),
    ),
    "power-cuts": Part("the power fails during and after each step", 10, _e2e("power_cuts"), _BOTH),
    "overload": Part("a master that lacks CPU, and a larger one", 30, _e2e("overload")),
    "greedy-pod": Part("a pod takes all the memory of a master", 10, _e2e("greedy_pod"), _BOTH),
    "healing": Part("six faults at once, untagged machines", 25, _e2e("healing")),
    "lost-masters": Part("released and switched-off masters", 20, _e2e("lost_masters")),
    "pools": Part("node pools and the autoscaler", 20, _e2e("node_pools")),
    "local-data": Part("a database survives each request for its removal", 10, _e2e("local_data")),
    "forgery": Part("a forged package and a forged backup are refused", 10, _e2e("forgery")),
    "second-computer": Part(
        "a recovery with nothing but ~/.wdrip/config", 5, _e2e("second_computer"), (NEWEST_VERSION,)
    ),
    "safe-defaults": Part(
        "the guide's file is safe, and a cluster of 0.6.0 becomes so", 20, _e2e("safe_defaults"), _BOTH
    ),
    "node-setup": Part("own files and commands, their rollout and recovery", 20, _e2e("node_setup"), _BOTH),
    "spot": Part("reclaimed spot instances, and the fallback", 25, _e2e("spot"), _BOTH),
    "recovery": Part("recovery in place and onto another cluster", 25, _e2e("recovery")),
    "last-writes": Part(
        "a recovery under a writer, with one master and with three",
        15,
        _e2e("last_writes"),
        (NEWEST_VERSION,),
    ),
    "backups": Part("drills, damaged backups, crashes, retention", 10, _e2e("backups")),
    "continuous": Part("deltas, undo, point-in-time recovery", 20, _e2e("continuous_backup"), _BOTH),
    "recorder": Part(
        "the recorders of three etcd members, one fault at a time",
        15,
        (f"{_RECORDING}/test_faults.py", f"{_RECORDING}/test_released.py"),
        _BOTH,
    ),
    RECORDING_SEARCH: Part(
        "new random faults against the recorders; HOURS=n searches longer",
        _SEARCH_MINUTES,
        (f"{_RECORDING}/test_search.py",),
        _BOTH,
    ),
    "sandbox": Part("opened backups, full drills", 25, _e2e("sandbox"), _BOTH),
    "rehearsal": Part("an upgrade's rehearsal passes, and fails", 10, _e2e("rehearsal"), _BOTH),
    "restore": Part("a backup's objects are restored", 25, _e2e("restore", "restore_cases"), _BOTH),
    "crashes": Part("worker, Temporal and cloud are killed during operations", 25, _e2e("crashes"), _BOTH),
    "worst-day": Part("expired certificates, a full etcd, a hung master", 30, _e2e("worst_day"), _BOTH),
    "bucket": Part("an unreachable bucket, two installations", 25, _e2e("bucket"), _BOTH),
    "policies": Part("other users' finalizers and policies", 20, _e2e("cluster_policies"), _BOTH),
    "repairs": Part("missing controllers, broken joins, a rotated key", 25, _e2e("repairs"), _BOTH),
    "add-ons": Part(
        "optional add-ons, a webhook that blocks its own pod",
        25,
        _e2e("newest", "lived_in"),
        _BOTH,
        ("metrics-server",),
    ),
    "pod-isolation": Part("NetworkPolicies and the metadata service", 10, _e2e("pod_isolation"), _BOTH),
    "minor-versions": Part(
        "each minor version: a worker node, a backup, a recovery", 35, _e2e("minor_versions"), KNOWN_RELEASES
    ),
    "upgrade": Part("1.36 to 1.37, and its rollback", 40, _e2e("upgrade"), (*_BOTH, "1.36.8")),
    "workloads": Part(
        "local volumes in an upgrade, pods that cannot move", 20, _e2e("workloads"), (*_BOTH, "1.36.8")
    ),
    "replacement": Part(
        "a change replaces machines, except one with a local volume", 15, _e2e("rollout"), _BOTH
    ),
    "apply": Part("many fields in one change, crashes, a failing master", 15, _e2e("apply"), _BOTH),
    "proxy-mode": Part(
        "a change of kube-proxy's mode, its rollback, and recoveries", 15, _e2e("proxy_mode"), _BOTH
    ),
    "rotation": Part(
        "new CAs and keys despite crashes, and a recovery to before them",
        30,
        _e2e("rotation"),
        _BOTH,
        ("metrics-server",),
    ),
    "rotation-wait": Part(
        "a recovery, joins and a drill during a rotation, and its stop",
        25,
        _e2e("rotation_wait"),
        (OLDEST_VERSION, "1.36.8"),
    ),
    "change-actions": Part(
        "what a change writes to objects and machines", 10, _e2e("change_actions", "change_scripts"), _BOTH
    ),
    "preflight": Part("the preflight on a real API server", 3, _e2e("preflight"), (NEWEST_VERSION,)),
    "on-call": Part("notifications, history, a pause, diagnose", 25, _e2e("on_call"), _BOTH),
    "company": Part("an existing VPC, the least policy, expiring tokens", 15, _e2e("company_account")),
    "disks": Part(
        "data disks, and etcd on its own disk",
        15,
        ("tests/localcloud/machines/test_data_disks.py", *_e2e("disks")),
        _BOTH,
    ),
    "virtual-machines": Part(
        "worker nodes with their own kernel: memory, sysctls, a power cut",
        20,
        _e2e("virtual_nodes"),
        _BOTH,
        has_virtual_machines=True,
    ),
    "qemu": Part(
        "the local cloud's virtual machines, without Kubernetes",
        10,
        ("tests/localcloud/machines/test_qemu.py",),
        versions=(),
        has_virtual_machines=True,
    ),
    "first-day": Part(
        "a wheel, no compiler, a bad mirror, the official source, 1.34",
        15,
        _e2e("first_day"),
        # For the programs beside Kubernetes, most of which are the same.
        (NEWEST_VERSION,),
    ),
    "tutorial": Part("the commands of docs/get-started/tutorial.md", 15, _e2e("tutorial"), (NEWEST_VERSION,)),
    "tasks": Part("the commands and output of the task pages", 35, _e2e("task_pages"), (*_BOTH, "1.36.8")),
    "site": Part("the documentation site in a browser", 3, ("tests/docs",), versions=()),
    "examples": Part(
        "the programs in examples/, the dashboard", 15, (*_e2e("examples"), "tests/examples"), _BOTH
    ),
    "install": Part("install.sh, a build on arm64, compose with its .env, actionlint", 5, ("tests/deploy",)),
    "deployment": Part("Temporal on PostgreSQL, the worker's image", 25, _e2e("deployment")),
    "migrate": Part("a cluster of wdrip 0.2.0", 10, _e2e("migrate")),
    "rollout": Part("clusters of 0.3.0 to 0.6.0 move to this code", 35, _e2e("released"), _BOTH),
}


def run_part(part: Part, seconds: float) -> bool:
    """Build the part's packages and run its tests. True if they pass. seconds: how long a search lasts."""
    commands = [
        *([["hack/prepare-machines.sh", *part.versions]] if part.versions else []),
        *([["hack/prepare-virtual-machines.sh"]] if part.has_virtual_machines else []),
        # It slows a disk down.
        ["hack/apt-install.sh", "strace"],
        *([sys.executable, "-m", "starters", "build", "--addon", addon] for addon in part.addons),
    ]
    parallel = ("--numprocesses", "4", "--dist", "loadfile") if part.is_parallel else ()
    return all(map(_run, commands)) and _run_pytest(
        "-m", "long", "--durations", "10", *parallel, *part.paths, WDRIP_SEARCH_SECONDS=str(seconds)
    )


def play_histories(seconds: float) -> bool:
    """Play the fixed random histories, then new ones and new examples of the properties until the time is up.

    True if all pass.
    """
    end, first = time.monotonic() + seconds, int(time.time())
    passed = _play(_WORLD, WDRIP_WORLD_SEEDS="0:10") and _play(_WORKFLOWS, WDRIP_WORKFLOW_SEEDS="0:50")
    while passed and time.monotonic() < end:
        passed = _play(_WORLD, WDRIP_WORLD_SEEDS=f"{first}:{_SEEDS_PER_RUN}")
        passed = passed and _run_pytest(*_PROPERTIES, "--numprocesses", "2", "--quiet")
        first += _SEEDS_PER_RUN
    return passed


def _play(path: str, **seeds: str) -> bool:
    _log(" ".join(f"{name}={value}" for name, value in seeds.items()))
    return _run_pytest(path, "--numprocesses", "2", "--quiet", **seeds)


def _run_pytest(*arguments: str, **environment: str) -> bool:
    return _run([sys.executable, "-m", "pytest", *arguments], **environment)


def _run(command: list[str], **environment: str) -> bool:
    return subprocess.run(command, cwd=_ROOT, env=os.environ | environment, check=False).returncode == 0


def _log(message: str) -> None:
    sys.stderr.write(f"wdrip: {message}\n")


def _describe_parts() -> str:
    rows = [(name, part.minutes, part.summary) for name, part in PARTS.items()]
    rows.append(
        (
            HISTORIES,
            _SEARCH_MINUTES,
            "random histories and examples, without machines; HOURS=n plays longer",
        )
    )
    return "".join(f"{name:<18}about {minutes} min  {summary}\n" for name, minutes, summary in rows)


def main(arguments: list[str]) -> int:
    """Return 0 if every part passes, 1 if one fails, 2 for wrong arguments."""
    parser = argparse.ArgumentParser(prog="make test-long")
    parser.add_argument("--hours", default="", help="how long each search for faults lasts")
    parser.add_argument("parts", nargs="*", help="default: all; `list` describes them")
    given = parser.parse_args(arguments)
    known = [*PARTS, HISTORIES]
    if given.parts == ["list"]:
        sys.stdout.write(_describe_parts())
        return 0
    if unknown := [name for name in given.parts if name not in known]:
        _log(f"there is no part `{unknown[0]}`; use PART=list, or one of: {', '.join(known)}")
        return 2
    if given.hours and not given.hours.isdecimal():
        _log(f"HOURS must be a whole number, not `{given.hours}`")
        return 2
    seconds = int(given.hours) * 3600 if given.hours else _SEARCH_MINUTES * 60
    results = []
    for name in given.parts or known:
        _log(f"part {name}")
        start = time.monotonic()
        passed = play_histories(seconds) if name == HISTORIES else run_part(PARTS[name], seconds)
        results.append((name, passed, (time.monotonic() - start) / 60))
    for name, passed, minutes in results:
        # Only reported: a slow host or a first build is no failure.
        is_over = round(minutes) > MAX_MINUTES and not (name in (HISTORIES, RECORDING_SEARCH) and given.hours)
        remark = f", over the limit of {MAX_MINUTES}" if is_over else ""
        _log(f"part {name}: {'passed' if passed else 'FAILED'} in {minutes:.0f} min{remark}")
    return 0 if all(passed for _, passed, _ in results) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
