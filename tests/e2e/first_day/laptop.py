"""A new user's host, and the commands and files that the manual gives that user."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import yaml

from tests.deploy.busybox import link_busybox
from wdrip.package.versions import companions

ROOT = Path(__file__).parents[3]
_PAGE = ROOT / "docs/get-started/real-cloud.md"


def read_commands(start: str) -> list[str]:
    """Return the commands of the first block after a line that begins with `start`, such as a step's `3.`."""
    block = re.search(rf"(?ms)^{re.escape(start)}\s.*?```bash\n(.*?) *```", _PAGE.read_text())[1]
    return [line.partition(" #")[0].strip() for line in block.splitlines()]


def read_config(version: str) -> dict:
    """Return the manual's cluster file, for this version of Kubernetes."""
    page = _PAGE.with_name("install.md").read_text()
    config = yaml.safe_load(re.search(r"(?s)```yaml\n(clusterid.*?)```", page)[1])
    config["kubernetes"]["version"] = version
    config["etcd"]["version"] = f"v{companions(version).etcd}"
    return config


class Laptop:
    """Has Python, bash, BusyBox, install.sh and wdrip's wheel, but no compiler, apt or cache."""

    def __init__(self, home: Path) -> None:
        self.home, self.bin = home, home / "bin"
        self.bin.mkdir()
        self.environment = {"HOME": str(home), "PATH": link_busybox(self.bin), "PIP_CONFIG_FILE": "/dev/null"}
        (self.bin / "python3").symlink_to(Path(sys.executable).resolve())
        shutil.copy(ROOT / "install.sh", home)
        _build_wheel(home)

    def use_mirror(self, url: str) -> None:
        """Export the manual's settings, with this mirror in place of each public one."""
        for command in read_commands("## Mirrors"):
            if found := re.fullmatch(r"export (\w+)=(https://)?[^/]+(.*)", command):
                name, scheme, path = found.groups()
                self.environment[name] = (url if scheme else url.removeprefix("http://")) + path

    def run(self, command: str, codes: tuple[int, ...] = (0,)) -> str:
        """Return all that a shell command prints. Asserts one of the exit codes."""
        done = subprocess.run(
            ["bash", "-c", command],
            env=self.environment,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        sys.stdout.write(f"$ {command}\n{done.stdout}")
        assert done.returncode in codes, f"{command}: exit code {done.returncode}\n{done.stdout}"
        return done.stdout


def _build_wheel(folder: Path) -> None:
    source = folder / "source"
    ignored = shutil.ignore_patterns(".*", "tests", "docs", "build", "*.egg-info", "__pycache__")
    shutil.copytree(ROOT, source, ignore=ignored)
    build = f"from setuptools.build_meta import build_wheel; build_wheel({str(folder)!r})"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree(source)
