"""The command and the worker on macOS and arm64. A build needs only Python, and gives the same archive."""

import gzip
import hashlib
import resource
import shutil
import sys
from pathlib import Path

import pytest

import worker
from starters.local.access import write_access
from starters.local.stack import LocalStack
from tests.deploy.other_hosts import BUILD, arm64_python, serving_downloads
from tests.deploy.services import ROOT, run
from tests.localcloud.running import running_cloud
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.config.provider import WdripConfig
from wdrip.models.package import PackageManifest
from wdrip.package.build import build_package
from wdrip.package.publish import read_package_index

# Claims to be a Mac, has no /proc, starts no program, and compresses as another zlib might.
ONLY_PYTHON = """
import platform, runpy, sys, zlib

def deny(event, arguments):
    reads_proc = event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc")
    if reads_proc or event in ("subprocess.Popen", "os.exec", "os.posix_spawn", "os.system"):
        raise FileNotFoundError(arguments[0])

sys.addaudithook(deny)
platform.system, platform.machine = lambda: "Darwin", lambda: "arm64"
compressor = zlib.compressobj
zlib.compressobj = lambda level, *others: compressor(1, *others)
runpy.run_module("starters", run_name="__main__")
"""

LOAD_EVERYTHING = """
import click, worker
from starters.cli import LazyCommands
from starters.runtime.commands import COMMANDS

assert all(LazyCommands().get_command(click.Context(LazyCommands()), name) for name in COMMANDS)
"""


def uncompressed_digest(archive: Path) -> str:
    return hashlib.sha256(gzip.decompress(archive.read_bytes())).hexdigest()


@pytest.fixture
def upload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Build and upload with the given `wdrip`, compare with a build in this process, and return the manifest.

    The command has an empty PATH, and another umask, encoding and time zone.
    """
    with serving_downloads(tmp_path / "site") as mirror, running_cloud(tmp_path / "cloud") as cloud:
        for name, value in mirror.items():
            monkeypatch.setenv(name, value)
        expected = build_package(tmp_path / "here", "1.37.3", print, "official").archive
        home = tmp_path / "other home"
        write_access(home / ".wdrip/config", "local", cloud.context.state_dir, "127.0.0.1:1", home / "key")
        variables = {**mirror, "HOME": str(home), "PATH": str(home / "bin"), "TZ": "Asia/Shanghai"}
        variables |= {"LC_ALL": "C", "PYTHONUTF8": "0"}

        def build(*wdrip) -> PackageManifest:
            archive = run(*wdrip, *BUILD, "--upload", env=variables, cwd=ROOT, umask=0o077, timeout=900)
            assert uncompressed_digest(Path(archive)) == uncompressed_digest(expected)
            # macOS does not distinguish names that differ only in case.
            names = [str(path).lower() for path in home.rglob("*")]
            assert len(names) == len(set(names))
            bucket = Bucket(WdripConfig.load(variables).provider())
            (entry,) = read_package_index(bucket).packages
            return PackageManifest.model_validate_json(bucket.get(entry.manifest_key))

        yield build


def test_host_with_only_python_uploads_the_same_archive(upload) -> None:
    assert "event-ttl" in upload(sys.executable, "-c", ONLY_PYTHON).arguments["kube-apiserver"]


@pytest.mark.long
def test_host_without_proc_uploads_the_same_archive_and_loads_the_worker(upload) -> None:
    script = f'{shutil.which("mount")} -t tmpfs none /proc && exec "$@"'
    python = (shutil.which("unshare"), "--mount", "/bin/sh", "-c", script, "sh", sys.executable)
    upload(*python, "-m", "starters")
    run(*python, "-c", LOAD_EVERYTHING, cwd=ROOT)


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_arm64_uploads_the_same_archive_and_loads_the_worker(upload) -> None:
    python = arm64_python()
    assert run(*python, "-c", "import platform; print(platform.machine())") == "aarch64"
    assert "event-ttl" in upload(*python, "-m", "starters").arguments["kube-apiserver"]
    run(*python, "-c", LOAD_EVERYTHING, env={}, cwd=ROOT, timeout=900)


def test_worker_starts_where_unlimited_open_files_are_rejected(monkeypatch) -> None:
    accepted = []

    def set_limit(_resource, limits):
        if limits[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
        accepted.append(limits[0])

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    monkeypatch.setattr("gc.set_threshold", lambda *_: None)
    monkeypatch.setattr(worker, "SSLProtocol", type("Unused", (), {}))
    worker.allow_many_clusters()
    assert accepted == [10_240]


def test_local_cloud_starts_nothing_on_macos(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    monkeypatch.setattr(LocalStack, "_start_temporal", lambda *_: pytest.fail("started"))
    with pytest.raises(PermanentError, match=r"Darwin; .*Debian 12"):
        LocalStack(tmp_path / "state", tmp_path / "config").up(print)
    assert not (tmp_path / "state").exists()
