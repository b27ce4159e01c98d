"""What the documents say stays true: links, steps, commands, both languages."""

import importlib
import re
from pathlib import Path

import click
import pytest
import yaml

from hack.configuration_reference import reference
from starters.verbs import VERBS
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.kubelet_arguments import POOL_ARGUMENTS
from wdrip.models.config.provider import ConfigFile
from wdrip.package import NEWEST_VERSION
from workflows.create.steps import CREATE_STEPS

_ROOT = Path(__file__).parents[2]
_DOCUMENTS = sorted([*_ROOT.glob("*.md"), *(_ROOT / "docs").rglob("*.md")])
_READMES = (_ROOT / "README.md", _ROOT / "README.zh-CN.md")


@pytest.mark.parametrize("document", _DOCUMENTS, ids=lambda path: path.relative_to(_ROOT).as_posix())
def test_links_lead_somewhere(document: Path) -> None:
    targets = re.findall(r"\]\(([^)#\s]+)[^)]*\)", document.read_text(encoding="utf-8"))
    broken = [each for each in targets if "://" not in each and not (document.parent / each).exists()]
    assert broken == []


@pytest.mark.parametrize("start", [_ROOT / "docs/index.md", *_READMES], ids=lambda path: path.name)
def test_every_document_is_found_from(start: Path) -> None:
    text = start.read_text(encoding="utf-8")
    linked = {(start.parent / each).resolve() for each in re.findall(r"\]\(([^)#\s]+\.md)", text)}
    assert set((_ROOT / "docs").rglob("*.md")) - linked - {start} == set()


_CODE = ("activities", "starters", "tests", "wdrip", "workflows")


@pytest.mark.parametrize("document", ["architecture.md", "extending.md"])
def test_paths_of_the_code_exist(document: str) -> None:
    text = (_ROOT / "docs" / document).read_text(encoding="utf-8")
    paths = re.findall(rf"`((?:{'|'.join(_CODE)})/[\w./-]*)`", text)
    assert paths
    assert [each for each in paths if not (_ROOT / each).exists()] == []


def test_the_table_of_flows_has_every_room_and_command() -> None:
    text = (_ROOT / "docs/architecture.md").read_text(encoding="utf-8")
    table = text.partition("## Where each flow is")[2].partition("\n## ")[0]
    of_the_command_itself = {"completion", "help", "version"}
    verbs = VERBS.keys() - of_the_command_itself
    assert [each for each in sorted(verbs) if f"`starters/{each}.py`" not in table] == []
    floors = [_ROOT / each for each in ("activities", "workflows", "wdrip/planning")]
    rooms = [path for floor in floors for path in floor.iterdir() if (path / "__init__.py").exists()]
    # What every room uses is no flow's own.
    own = [path.relative_to(_ROOT).as_posix() for path in rooms if path.name != "support"]
    assert [each for each in own if f"`{each}/" not in table] == []


def test_configuration_reference_is_up_to_date() -> None:
    committed = (_ROOT / "docs" / "configuration.md").read_text(encoding="utf-8")
    assert committed == reference(), "run `make docs`"


def test_every_kubelet_flag_that_a_pool_may_set_is_listed() -> None:
    text = (_ROOT / "docs" / "operations" / "node-pools.md").read_text(encoding="utf-8")
    section = text.partition("### Kubelet flags")[2].partition("\n\n")[0]
    assert set(re.findall(r"`([a-z-]+)`", section)) == POOL_ARGUMENTS


def test_create_lists_every_step_with_its_deadline() -> None:
    text = (_ROOT / "docs" / "operations" / "create.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| ([^|]+) \| [^|]+ \| (\d+) min \|$", text, re.MULTILINE)
    assert rows == [(step.title, f"{step.deadline.total_seconds() / 60:.0f}") for step in CREATE_STEPS]


@pytest.mark.parametrize("readme", _READMES, ids=lambda path: path.name)
def test_readme_shows_every_verb(readme: Path) -> None:
    text = readme.read_text(encoding="utf-8")
    assert [verb for verb in VERBS if f"wdrip {verb}" not in text] == []


def test_both_languages_show_the_same_commands() -> None:
    english, chinese = (_commands(readme) for readme in _READMES)
    assert english == chinese


@pytest.mark.parametrize("readme", _READMES, ids=lambda path: path.name)
def test_the_readmes_own_files_are_accepted(readme: Path) -> None:
    access, cluster = re.findall(r"```yaml\n(.*?)```", readme.read_text(encoding="utf-8"), re.DOTALL)
    assert ConfigFile.model_validate(yaml.safe_load(access.replace("replace-with-", ""))).contexts
    assert ClusterConfig.from_yaml(cluster).kubernetes.version == NEWEST_VERSION


def test_the_two_commands_come_first() -> None:
    for readme in _READMES:
        head = readme.read_text(encoding="utf-8").splitlines()[:6]
        assert [line.split("#")[0].strip() for line in head if line.startswith("make ")] == [
            "make demo",
            "make test",
        ]


def _commands(readme: Path) -> list[str]:
    """Every line of the code blocks, without comments, and the first column of tables of commands."""
    text = readme.read_text(encoding="utf-8")
    blocks = "".join(re.findall(r"```(?:bash|yaml)\n(.*?)```", text, re.DOTALL))
    cells = re.findall(r"^\| (`wdrip .*?) \| [^|]*\|$", text.replace(r"\|", "/"), re.MULTILINE)
    lines = [line.split("  #")[0].split(" # ")[0].rstrip() for line in blocks.splitlines()]
    return [*lines, *cells]


def test_pages_say_what_commands_and_images_do() -> None:
    create = (_ROOT / "docs/operations/create.md").read_text(encoding="utf-8")
    # As tests/starters/test_create_and_watch.py sees it.
    assert "Exit code 2, too, when no Temporal server answers" in create
    architecture = (_ROOT / "docs/architecture.md").read_text(encoding="utf-8")
    assert "before it enters history" not in architecture
    for page in (*_READMES, _ROOT / "docker-compose.yml"):
        assert "docker compose up --detach --build --wait" in page.read_text(encoding="utf-8"), page
    # Nothing of the worker starts a program `openssl`; the machines have their own.
    assert "openssl" not in (_ROOT / "Dockerfile").read_text(encoding="utf-8")


@pytest.mark.parametrize("document", _DOCUMENTS, ids=lambda path: path.relative_to(_ROOT).as_posix())
def test_commands_in_documents_have_the_options_that_are_shown(document: Path) -> None:
    text = document.read_text(encoding="utf-8")
    blocks = "".join(re.findall(r"```bash\n(.*?)```", text, re.DOTALL))
    shown = re.findall(r"`wdrip ([a-z][^`\n]*)`", text) + re.findall(
        r"^wdrip ([^#\n]+)", blocks, re.MULTILINE
    )
    for line in shown:
        verb, *words = line.split()
        assert verb in VERBS, line
        command = importlib.import_module(f"starters.{verb}").command
        if isinstance(command, click.Group):
            command = next((command.commands[each] for each in words if each in command.commands), command)
        known = {option for each in command.params for option in (*each.opts, *each.secondary_opts)}
        assert set(re.findall(r"(?<![\w-])--?[a-z][\w-]*", line)) <= {*known, "-h", "--help"}, line
