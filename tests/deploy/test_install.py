"""install.sh, always with a prefix of the test's own."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.deploy.busybox import link_busybox
from tests.deploy.releases import DOWNLOADS, build_release, serve
from wdrip import __version__

_ROOT = Path(__file__).parents[2]


def install(folder, *arguments, piped=False, shell="bash", **variables):
    script = [shell, "-s", "--"] if piped else [str(_ROOT / "install.sh")]
    return subprocess.run(
        [*script, "--prefix", folder / "opt", "--bin", folder / "bin", *arguments],
        input=(_ROOT / "install.sh").read_text() if piped else "",
        env=os.environ | {"PYTHON": sys.executable} | variables,
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("arguments", "options", "field"),
    [
        (["."], {}, "SOURCE"),
        (["missing.whl"], {}, "SOURCE"),
        (["file:///no/such/repository"], {}, "SOURCE"),
        ([], {"piped": True}, "SOURCE"),
        (["--force"], {}, "--force"),
        ([], {"PYTHON": "false"}, "PYTHON"),
    ],
)
def test_bad_input_installs_nothing(arguments, options, field, tmp_path):
    done = install(tmp_path, *arguments, **options)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].startswith(f"wdrip: {field}: ")
    assert list(tmp_path.iterdir()) == []


def test_another_program_of_the_name_stays(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/wdrip").write_text("theirs")
    assert install(tmp_path).returncode == 2
    assert (tmp_path / "bin/wdrip").read_text() == "theirs"


@pytest.mark.parametrize("script", ["install.sh", "deploy/compose-env.sh"])
def test_scripts_use_no_gnu_options_and_no_syntax_that_old_shells_lack(script):
    subprocess.run(["sh", "-n", _ROOT / script], check=True)
    code = re.sub(r"(?m)^ *#.*", "", (_ROOT / script).read_text())
    long_option = r"\b(?:chmod|cp|grep|ln|mkdir|mktemp|mv|od|rm|sed|tail|tar) --\w+"
    assert re.findall(r"realpath |readlink |sha256sum", code) == []
    assert re.findall(rf"{long_option}|/proc|\[@\]|mapfile|declare ", code) == []


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_release_checkout_git_url_and_wheel_are_one_version_and_a_failed_upgrade_leaves_it(
    tmp_path, tmp_path_factory
):
    """With BusyBox's tools and no compiler. BusyBox's shell reads the piped script: it has none of bash 4."""
    path = link_busybox(tmp_path_factory.mktemp("tools"))
    # pip's cache could hold a wheel that a compiler built.
    host = {"PATH": path, "BASH_COMPAT": "3.2", "PIP_NO_CACHE_DIR": "1"}
    source = tmp_path / "source"
    shutil.copytree(
        _ROOT, source, ignore=shutil.ignore_patterns(".*", "tests", "build", "*.egg-info", "__pycache__")
    )
    git = ["git", "-C", source, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "Add all"], ["tag", "v1"]):
        subprocess.run([*git, *arguments], check=True)
    build = f"from setuptools.build_meta import build_wheel; build_wheel({str(tmp_path)!r})"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, capture_output=True)
    (wheel,) = tmp_path.glob("*.whl")

    def run(*command):
        return subprocess.run(command, env={}, cwd="/", capture_output=True, text=True, check=True).stdout

    Path(path, "curl").symlink_to(shutil.which("curl"))
    with serve(tmp_path) as url:
        assert build_release(tmp_path, url).returncode == 0
        line = f"curl -sSL --retry 3 {url}{DOWNLOADS}/install.sh | bash -s -- --prefix opt --bin bin"
        variables = os.environ | host | {"PYTHON": sys.executable}
        subprocess.run(["sh", "-c", line], env=variables, cwd=tmp_path, check=True)
    assert __version__ in run(tmp_path / "bin/wdrip", "version")
    (pip,) = tmp_path.glob("opt/*/bin/pip")
    installed = run(pip, "freeze", "--exclude", "wdrip").lower().replace("_", "-").split()
    pinned = {word for file in tmp_path.glob("release/*.txt") for word in file.read_text().split()}
    assert set(installed) <= pinned

    for given in (source, f"file://{source}#v1", wheel):
        done = install(tmp_path, given, piped=isinstance(given, str), shell="ash", **host)
        assert done.returncode == 0, done.stderr
        assert "without gcc" in done.stderr
        (environment,) = (tmp_path / "opt").iterdir()
        assert __version__ in run(tmp_path / "bin/wdrip", "version")
    python = environment / "bin/python"
    assert run(python, "-c", "from wdrip.build_id import *; print(build_id({}))").strip() == environment.name
    assert "usage: wdrip-worker" in run(environment / "bin/wdrip-worker", "-h")
    assert "ecs:RunInstances" in run(tmp_path / "bin/wdrip", "doctor", "--policy")

    (source / "wdrip/new.py").touch()
    assert install(tmp_path, source, PIP_NO_INDEX="1").returncode == 1
    assert list((tmp_path / "opt").iterdir()) == [environment]
    assert (tmp_path / "bin/wdrip").resolve() == environment / "bin/wdrip"
    assert __version__ in run(tmp_path / "bin/wdrip", "version")
