"""The commands of docs/get-started/real-cloud.md: from a wheel, without a compiler, with the official source.

Everything runs in a network that has only loopback, so only the stand-in mirror and the local cloud answer.
Step 6 needs a container engine: the local stack's Temporal server and the wheel's worker take its place.
The tests run in order on one cluster, which the last deletes.
"""

import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from localcloud.images import default_cache, rootfs
from starters.local.processes import BackgroundProcess
from tests.abandoned import if_killed
from tests.e2e.first_day.images import BUSYBOX
from tests.e2e.first_day.laptop import Laptop, read_commands, read_config
from tests.e2e.first_day.mirror import DROP_BYTES, Mirror, build_index, serving_mirror
from tests.e2e.first_day.releases import VERSION, build_releases
from tests.e2e.host import traces
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.office import own_network
from tests.e2e.rotating import (
    list_containers,
    read_ca,
    request_with_certificate,
    write_kubeconfig,
)
from tests.e2e.serving import WEB, reach_by_name
from tests.e2e.stack import BIN, Stack

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

NAME = "kubernetes-id-001"


@dataclass
class Day:
    laptop: Laptop
    stack: Stack
    mirror: Mirror


@pytest.fixture(scope="module")
def day(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Day]:
    home, served = tmp_path_factory.mktemp("laptop"), tmp_path_factory.mktemp("mirror")
    laptop, stack, index = Laptop(home), Stack(home), build_index(default_cache())
    for site in build_releases(default_cache()).iterdir():
        (served / site.name).symlink_to(site)
    stack.environment["WDRIP_CACHE"] = str(home / "cloud-cache")
    _copy_image_without_iptables(home / "cloud-cache")
    with (
        if_killed("env", "--unset=WDRIP_CONFIG", f"HOME={home}", BIN / "wdrip", "down", "--yes"),
        own_network(),
        serving_mirror(served) as mirror,
    ):
        laptop.use_mirror(mirror.url)
        simple = served / laptop.environment["PIP_INDEX_URL"].removeprefix(f"{mirror.url}/")
        simple.parent.mkdir(parents=True, exist_ok=True)
        simple.symlink_to(index)
        try:
            yield Day(laptop, stack, mirror)
        finally:
            stack.wdrip("down", "--yes")
    assert traces(stack) == []
    # Several GB, which pytest would keep.
    shutil.rmtree(home)


def _copy_image_without_iptables(cache: Path) -> None:
    """Make the machines take iptables from kube-proxy's image."""
    copy = cache / rootfs().relative_to(default_cache())
    copy.parent.mkdir(parents=True)
    subprocess.run(["cp", "--archive", rootfs(), copy], check=True)
    subprocess.run(["chroot", copy, "dpkg", "--purge", "iptables", "libip6tc2", "libnftnl11"], check=True)


@pytest.fixture(scope="module")
def prepared(day: Day) -> Laptop:
    """Steps 2 to 6, and the file of step 7."""
    laptop = day.laptop
    (install,) = (command for command in read_commands("## Mirrors") if "install.sh" in command)
    assert "without gcc" in laptop.run(f"{install.removeprefix('sudo ')} --prefix opt --bin bin wdrip-*.whl")
    for command in read_commands("3."):
        laptop.run(command)
    # It writes the file of step 4.
    day.stack.wdrip("up")
    worker = BackgroundProcess("worker", day.stack.state)
    worker.stop(40)
    for command in read_commands("4."):
        assert _failed_checks(laptop.run(command, (0, 1))) <= {"worker"}
    for command in read_commands("5."):
        laptop.run(command)
    (program,) = laptop.home.glob("opt/*/bin/wdrip-worker")
    settings = [f"{name}={value}" for name, value in laptop.environment.items()]
    worker.start(["env", "--ignore-environment", *settings, str(program)], {})
    # It waits until that worker polls.
    assert re.search(r"worker +running", "".join(day.stack.wdrip("up")))
    config = read_config(VERSION)
    # The domain in which `reach_by_name` looks.
    config["network"]["domain"] = "cluster.domain"
    (laptop.home / "config.yaml").write_text(yaml.safe_dump(config))
    return laptop


def _failed_checks(report: str) -> set[str]:
    rows = dict(re.findall(r"(?m)^(\S+) +(Passed|Warning|Unknown|Failed)\b", report))
    assert rows
    return {check for check, status in rows.items() if status == "Failed"}


@pytest.fixture(scope="module")
def cluster(day: Day, prepared: Laptop) -> LiveCluster:
    """Step 8."""
    bootstrap, _ = read_commands("8.")
    assert "from the official downloads" in prepared.run(bootstrap)
    prepared.run(f"wdrip build --from official --kubernetes {VERSION} --extract kubectl bin/kubectl")
    return LiveCluster(day.stack, prepared.home / f".kube/{NAME}.kubeconfig", NAME, prepared.bin / "kubectl")


def test_host_has_no_compiler_and_no_route_to_another_host(day: Day) -> None:
    assert day.laptop.run("command -v gcc cc as go apt-get dpkg-query", (1,)) == ""
    assert day.laptop.run("ip route; ip -6 route | grep -v 'dev lo'", (1,)) == ""


def test_doctor_finds_the_mirror_and_misses_only_the_package(prepared: Laptop) -> None:
    (doctor,) = read_commands("7.")
    report = prepared.run(doctor, (1,))
    assert _failed_checks(report) == {"package"}
    # The mirror has no Go modules, which the official source does not need.
    assert re.search(r"sources +Warning +reachable: the official downloads", report)


def test_bootstrap_ends_with_a_ready_cluster(day: Day, cluster: LiveCluster) -> None:
    _, get_nodes = read_commands("8.")
    assert re.search(rf" Ready .* v{VERSION}\n", day.laptop.run(get_nodes))
    (master,) = cluster.masters()
    assert cluster.succeed(master.instance_id, "command -v iptables").strip() == "/usr/local/bin/iptables"


def test_each_download_resumed_where_the_mirror_dropped_it(day: Day, cluster: LiveCluster) -> None:
    dropped = [file for file in day.mirror.offsets if file.stat().st_size > DROP_BYTES]
    assert "kubernetes-server-linux-amd64.tar.gz" in [file.name for file in dropped]
    for file in dropped:
        assert day.mirror.offsets[file] == list(range(0, file.stat().st_size, DROP_BYTES)), file


def test_worker_node_joins_and_services_answer_by_name(cluster: LiveCluster) -> None:
    web = WEB.replace("{version}", VERSION).replace("/bin/busybox", BUSYBOX)
    cluster.kubectl("apply", "-f", "-", stdin=web.replace("mkdir /w", f"ln -s {BUSYBOX} /bin; mkdir /w"))
    cluster.scale_pool(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert len(reach_by_name(cluster)) == 2


def test_recovery_brings_back_the_data_of_the_backup(day: Day, cluster: LiveCluster) -> None:
    backup, recover, _ = read_commands("9.")
    cluster.kubectl("create", "secret", "generic", "kept", "--from-literal", "state=at the backup")
    saved = cluster.get("secret", "kept")
    date = re.search(r"\b\d{8}-\d+\b", day.laptop.run(backup))[0]
    cluster.kubectl("delete", "secret", "kept")
    cluster.kubectl("create", "secret", "generic", "later")

    day.laptop.run(f"{recover} --yes --backup {date}")

    assert cluster.get("secrets")["items"] == [saved]
    cluster.await_healthy(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert len(reach_by_name(cluster)) == 2


def test_rotation_revokes_a_kubeconfig_on_the_oldest_version_that_supports_it(
    day: Day, cluster: LiveCluster
) -> None:
    old, containers = write_kubeconfig(cluster, day.laptop.home / "old.txt"), list_containers(cluster)

    day.laptop.run(f"wdrip certificates rotate {NAME} --yes")
    assert request_with_certificate(old) == 200
    day.laptop.run(f"wdrip certificates rotate {NAME} --complete --yes")

    write_kubeconfig(cluster, cluster.kubeconfig)
    assert request_with_certificate(old, read_ca(cluster.kubeconfig.read_text())) == 401
    assert len(reach_by_name(cluster)) == 2
    assert list_containers(cluster) == containers


def test_delete_leaves_nothing(day: Day, cluster: LiveCluster) -> None:
    *_, delete = read_commands("9.")
    day.laptop.run(f"{delete} --yes")
    assert_nothing_left(day.stack, NAME)
