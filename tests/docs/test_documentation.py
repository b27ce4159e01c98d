"""The manual matches the code: links, paths, commands, and both READMEs."""

import importlib
import re
from functools import cache
from pathlib import Path

import click
import pytest
import yaml

from hack.configuration_reference import reference
from starters.runtime.commands import COMMANDS
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.config_file import ConfigFile
from wdrip.models.config.kubelet_arguments import POOL_ARGUMENTS
from wdrip.package import NEWEST_VERSION

_ROOT = Path(__file__).parents[2]
_DOCUMENTS = sorted([*_ROOT.glob("*.md"), *(_ROOT / "docs").rglob("*.md")])
_READMES = (_ROOT / "README.md", _ROOT / "README.zh-CN.md")


def _anchors(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("document", _DOCUMENTS, ids=lambda path: path.relative_to(_ROOT).as_posix())
def test_links_and_their_anchors_exist(document: Path) -> None:
    for path, anchor in re.findall(
        r"\]\((?!http)([^)#\s]*)#?([^)]*)\)", document.read_text(encoding="utf-8")
    ):
        target = document.parent / path if path else document
        assert target.exists(), path
        assert not anchor or anchor in _anchors(target), f"{path}#{anchor}"


_CODE = ("activities", "benchmarks", "hack", "starters", "tests", "wdrip", "workflows")
_BUCKET_KEY = re.compile(
    r"wdrip/(backup|clusters|history|keys|last-applied|evicted-workloads|lists|logs|memory|nodepool|objects|owners|packages"
    r"|credentials|data-disks|deltas|ended|held|kube-proxy-next|paused|secrets|spec|timeline)\b"
)


def test_paths_in_pages_exist() -> None:
    pattern = rf"`((?:{'|'.join(_CODE)})/[\w./-]*)`"
    paths = {path for page in _DOCUMENTS for path in re.findall(pattern, page.read_text(encoding="utf-8"))}
    assert len(paths) > 100
    assert [path for path in paths if not (_ROOT / path).exists() and not _BUCKET_KEY.match(path)] == []


@pytest.mark.parametrize("page", ["concepts/architecture.md", "development/extending.md"])
def test_python_names_in_pages_exist(page: str) -> None:
    names = set(re.findall(r"`([A-Za-z_]\w*)`", (_ROOT / "docs" / page).read_text(encoding="utf-8")))
    assert names
    assert names - set(re.findall(r"\w+", _source())) - {"BaseException"} == set()


@cache
def _source():
    folders = ("activities", "starters", "wdrip", "workflows")
    files = [path for folder in folders for path in (_ROOT / folder).rglob("*.py")]
    return "".join(path.read_text(encoding="utf-8") for path in [*files, _ROOT / "worker.py"])


def test_the_map_of_the_code_has_every_subject() -> None:
    text = (_ROOT / "docs/concepts/architecture.md").read_text(encoding="utf-8")
    tables = text.partition("## Where to find the code")[2].partition("\n## ")[0]
    layers = [_ROOT / layer for layer in ("activities", "workflows", "wdrip/planning")]
    folders = [path for layer in layers for path in layer.iterdir() if (path / "__init__.py").exists()]
    subjects = {path.name for path in folders} - {"api", "common", "runtime", "store", "support"}
    assert [
        subject for subject in sorted(subjects) if not re.search(f"`{subject}`|/{subject}/`", tables)
    ] == []


def test_each_module_at_the_top_of_starters_is_a_command() -> None:
    modules = {path.stem for path in (_ROOT / "starters").glob("[a-z]*.py")}
    assert modules - COMMANDS.keys() == {"cli"}


def test_configuration_reference_is_up_to_date() -> None:
    committed = (_ROOT / "docs/reference/configuration.md").read_text(encoding="utf-8")
    assert committed == reference(), "run `make docs`"


def test_every_kubelet_flag_that_a_pool_may_set_is_listed() -> None:
    text = (_ROOT / "docs/reference/pools/node-pools.md").read_text(encoding="utf-8")
    section = text.partition("### Kubelet flags")[2].partition("\n\n")[0]
    assert set(re.findall(r"`([a-z-]+)`", section)) == POOL_ARGUMENTS


def test_both_readmes_have_the_same_commands_and_figures() -> None:
    english, chinese = (readme.read_text(encoding="utf-8") for readme in _READMES)
    commands = re.compile(r"^make [\w-]+", re.MULTILINE)
    assert "make test" in commands.findall(english)
    assert commands.findall(english) == commands.findall(chinese)
    figures = re.compile(r"^\| .* \| ([\d.]+) \w+ \| ([\d.]+) \|$", re.MULTILINE)
    assert figures.findall(english) == figures.findall(chinese) != []
    benchmarks = (_ROOT / "docs/development/benchmarks.md").read_text(encoding="utf-8")
    for seconds, ratio in figures.findall(english):
        assert re.search(rf"\| {seconds} s \|.*\| {ratio} \|", benchmarks), (seconds, ratio)


def test_the_installation_pages_files_are_valid() -> None:
    text = (_ROOT / "docs/get-started/install.md").read_text(encoding="utf-8")
    access, cluster = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)
    assert ConfigFile.model_validate(yaml.safe_load(access.replace("replace-with-", ""))).contexts
    assert ClusterConfig.from_yaml(cluster).kubernetes.version == NEWEST_VERSION


def test_the_tutorials_file_is_valid() -> None:
    text = (_ROOT / "docs/get-started/tutorial.md").read_text(encoding="utf-8")
    cluster = text.partition("cat > demo.yaml <<EOT\n")[2].partition("EOT")[0]
    assert ClusterConfig.from_yaml(cluster).kubernetes.version == NEWEST_VERSION
    assert f"hack/prepare-machines.sh {NEWEST_VERSION}" in text


def test_the_installation_page_and_the_compose_file_show_the_same_command() -> None:
    for page in ("docs/get-started/install.md", "docker-compose.yml"):
        assert "docker compose up --detach --build --wait" in (_ROOT / page).read_text(encoding="utf-8"), page


@pytest.mark.parametrize("document", _DOCUMENTS, ids=lambda path: path.relative_to(_ROOT).as_posix())
def test_commands_in_pages_use_options_that_exist(document: Path) -> None:
    text = document.read_text(encoding="utf-8")
    blocks = "".join(re.findall(r"```bash\n(.*?)```", text, re.DOTALL))
    shown = re.findall(r"`wdrip ([a-z][^`\n]*)`", text) + re.findall(
        r"^wdrip ([^#\n]+)", blocks, re.MULTILINE
    )
    for line in shown:
        verb, *words = line.split()
        assert verb in COMMANDS, line
        command = importlib.import_module(f"starters.{verb}").command
        if isinstance(command, click.Group):
            command = next((command.commands[word] for word in words if word in command.commands), command)
        known = {option for param in command.params for option in (*param.opts, *param.secondary_opts)}
        assert set(re.findall(r"(?<![\w-])--?[a-z][\w-]*", line)) <= {*known, "-h", "--help"}, line
