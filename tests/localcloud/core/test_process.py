"""The cloud as a process: start, kill, restart, rejections."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import oss2
import pytest
import requests

from localcloud.__main__ import main
from localcloud.client import LocalCloud, clean_local_cloud, start_local_cloud
from tests.abandoned import if_killed
from tests.localcloud.running import wait_until

Output = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def shared_cloud(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCloud]:
    state_dir = tmp_path_factory.mktemp("process") / "cloud"
    with if_killed(sys.executable, "-m", "tests.localcloud.machines.place", state_dir):
        started = start_local_cloud(state_dir)
        yield started
        started.kill()
        clean_local_cloud(state_dir)


@pytest.fixture
def cloud(shared_cloud: LocalCloud) -> LocalCloud:
    """One process for all tests, since each start takes a second. It is restarted if a test stopped it."""
    if shared_cloud.pid is None:
        shared_cloud.start()
    return shared_cloud


def _files(cloud: LocalCloud) -> set[Path]:
    return {path for path in (cloud.state_dir / "oss").rglob("*") if path.is_file()}


def _bucket(cloud: LocalCloud) -> Any:
    auth = oss2.AuthV4(cloud.access.access_key_id, cloud.access.access_key_secret)
    return oss2.Bucket(auth, cloud.access.oss, "kept", region="cn-hangzhou")


def test_killed_cloud_comes_back_with_its_ports_keys_and_complete_objects_only(cloud: LocalCloud) -> None:
    access, earlier = cloud.access, len(cloud.admin.calls("oss"))
    _bucket(cloud).create_bucket()
    _bucket(cloud).put_object("k", b"x" * 1_000_000)
    before = _files(cloud)

    def stream() -> Iterator[bytes]:
        yield b"x" * 600_000
        assert wait_until(lambda: _files(cloud) != before, 60), "the cloud has not begun to write"
        cloud.kill()
        yield b"y" * 600_000

    with pytest.raises(oss2.exceptions.RequestError):
        _bucket(cloud).put_object("half", stream())
    cloud.start()

    assert cloud.access == access
    assert _bucket(cloud).get_object("k").read() == b"x" * 1_000_000
    calls = cloud.admin.calls("oss")[earlier:]
    assert [call["action"] for call in calls] == ["PutBucket", "PutObject", "GetObject"]
    assert not _bucket(cloud).object_exists("half")
    assert _files(cloud) == before, "the half-written object has left a file"


def test_second_cloud_on_the_same_state_is_rejected(cloud: LocalCloud, capsys: Output) -> None:
    assert main(["--state", str(cloud.state_dir)]) == 2

    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"localcloud: {cloud.state_dir}: ")
    assert f"process {cloud.pid}" in line
    assert cloud.admin.healthy()


def test_port_that_is_taken_is_reported(cloud: LocalCloud, tmp_path: Path) -> None:
    port = cloud.access.host("oss").partition(":")[2]
    config = tmp_path / "config.yaml"
    config.write_text(f"ports: {{oss: {port}}}\n")
    command = [
        sys.executable,
        "-m",
        "localcloud",
        "--state",
        str(tmp_path / "other"),
        "--config",
        str(config),
    ]

    second = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    assert second.returncode == 2
    assert second.stderr.startswith(f"localcloud: port {port} of oss is taken")


def test_bad_configuration_is_one_line(tmp_path: Path, capsys: Output) -> None:
    config = tmp_path / "config.yaml"
    config.write_text("regoins: []\n")

    assert main(["--state", str(tmp_path / "s"), "--config", str(config)]) == 2

    (line,) = capsys.readouterr().err.splitlines()
    assert "regoins" in line


def test_every_request_is_one_line_without_values(cloud: LocalCloud) -> None:
    _bucket(cloud).create_bucket()
    url = _bucket(cloud).sign_url("GET", "secret-name", 60)
    request_id = requests.get(url, timeout=10).headers["x-oss-request-id"]

    lines = [line for line in cloud.log.read_text().splitlines() if request_id in line]

    assert len(lines) == 1
    assert " oss GetObject 404 NoSuchKey " in lines[0]
    assert "secret-name" not in cloud.log.read_text()
    assert cloud.access.access_key_secret not in cloud.log.read_text()


def test_cloud_listens_on_loopback_only(cloud: LocalCloud) -> None:
    port = int(cloud.access.host("ecs").partition(":")[2])

    listening = [line.split()[1] for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]

    assert f"0100007F:{port:04X}" in listening
    assert f"00000000:{port:04X}" not in listening


def test_cloud_shuts_down_cleanly_on_sigterm(cloud: LocalCloud) -> None:
    assert cloud.stop() == 0

    with pytest.raises(requests.ConnectionError):
        requests.get(cloud.access.oss, timeout=5)


def test_admin_endpoint_can_shut_the_cloud_down(cloud: LocalCloud) -> None:
    cloud.admin.shutdown()

    # Another SIGTERM while Python exits would determine the exit code.
    assert wait_until(lambda: cloud.pid is None, 30)
    assert cloud.stop() == 0
