"""The worker starts as compose and the systemd unit run it: environment, uid and read-only files."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import pytest
import yaml

import worker
from starters.local.access import write_access
from tests.deploy.image import image_environment
from tests.localcloud.running import running_cloud
from tests.ports import free_address
from tests.starters.conftest import Backend
from wdrip.clients.oss import Bucket
from wdrip.models.config.provider import WdripConfig
from wdrip.store.keys.master_key import ensure_key

_ROOT = Path(__file__).parents[2]
_UNIT = (_ROOT / "deploy/systemd/wdrip-worker@.service").read_text()
_SERVICE = yaml.safe_load((_ROOT / "docker-compose.yml").read_text())["services"]["worker"]
_UID = 4321
"""Not in /etc/passwd, as in the image."""

_CONFINE = 'mount --bind -o ro "$HOME" "$HOME" && ! touch "$HOME/x" 2>/dev/null && exec setpriv "$@"'
_MAY_READ = ("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search")
"""The checkout or Python may be in a private folder such as /root. This permits no writing."""


def as_compose():
    entrypoint = json.loads(
        re.search(r"^ENTRYPOINT (.*)", (_ROOT / "Dockerfile").read_text(), re.MULTILINE)[1]
    )
    return [sys.executable, *entrypoint[1:]], image_environment() | _SERVICE["environment"]


def as_systemd():
    script = re.search(r"^ExecStart=/opt/wdrip/%i/bin/(\S+)$", _UNIT, re.MULTILINE)[1]
    module, function = tomllib.loads((_ROOT / "pyproject.toml").read_text())["project"]["scripts"][
        script
    ].split(":")
    words = " ".join(re.findall(r"^Environment=(.*)", _UNIT, re.MULTILINE)).split()
    command = [sys.executable, "-c", f"from {module} import {function}; {function}()"]
    return command, dict(word.split("=", 1) for word in words)


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """A home folder with a configuration and a key that belong to `_UID`."""
    assert os.geteuid() == 0, "needs root, to change the uid and to mount"
    with (
        running_cloud(tmp_path_factory.mktemp("cloud")) as cloud,
        Backend() as temporal,
        tempfile.TemporaryDirectory() as name,
    ):
        folder = Path(name) / ".wdrip"
        folder.mkdir()
        write_access(
            folder / "config", "local", cloud.context.state_dir, temporal.address, folder / "encryption.key"
        )
        provider = WdripConfig.load({"WDRIP_CONFIG": str(folder / "config")}).provider()
        Bucket(provider).ensure()
        ensure_key(provider, Bucket(provider))
        for path in (Path(name), folder, *folder.iterdir()):
            os.chown(path, _UID, _UID)
        yield name, temporal.address


@pytest.mark.slow
@pytest.mark.parametrize("launcher", [as_compose, as_systemd])
def test_worker_becomes_ready_and_stops_cleanly(launcher, home):
    (command, variables), (folder, temporal) = launcher(), home
    metrics = free_address()
    # Only the addresses and the home folder's path differ.
    replaced = {variables["HOME"]: folder, "temporal:7233": temporal, "0.0.0.0:9090": metrics}
    for old, new in replaced.items():
        variables = {name: value.replace(old, new) for name, value in variables.items()}
    variables |= {"PATH": "/usr/bin:/bin", "PYTHONPATH": str(_ROOT)}
    identity = [f"--reuid={_UID}", f"--regid={_UID}", "--clear-groups", "--no-new-privs", *_MAY_READ]
    confined = ["unshare", "--mount", "sh", "-c", _CONFINE, "sh", *identity, *command]
    with subprocess.Popen(confined, env=variables, cwd="/", stderr=subprocess.PIPE, text=True) as process:
        log = ""
        try:
            while " ready: " not in log and (line := process.stderr.readline()):
                log += line
            assert " ready: " in log, log
            if launcher is as_compose:
                probe = _SERVICE["healthcheck"]["test"][-1].replace("127.0.0.1:9090", metrics)
                subprocess.run([sys.executable, "-c", probe], env={}, check=True)
        finally:
            process.terminate()
        log += process.stderr.read()
    assert process.returncode == 0, log
    assert "encryption key" not in log


def test_unit_leaves_time_for_the_graceful_shutdown():
    assert int(re.search(r"^TimeoutStopSec=(\d+)$", _UNIT, re.MULTILINE)[1]) > worker.GRACE.total_seconds()


@pytest.mark.slow
def test_systemd_accepts_the_unit(tmp_path):
    assert shutil.which("systemd-analyze"), "needs Debian's package systemd"
    program = tmp_path / "0.4.0-1f2e3d4c/bin/wdrip-worker"
    program.parent.mkdir(parents=True)
    program.touch(0o755)
    unit = tmp_path / "wdrip-worker@0.4.0-1f2e3d4c.service"
    unit.write_text(_UNIT.replace("/opt/wdrip", str(tmp_path)))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if "wdrip" in line]) == (0, [])
