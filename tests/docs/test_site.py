"""The site builds without a warning, and the product's links lead into it."""

import json
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from markdown import markdown

from hack.site_hooks import COMMONMARK, convert_blocks
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.config_file import ConfigFile

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


@pytest.fixture(scope="module")
def pages(tmp_path_factory):
    """The HTML of each page's content after a strict build, by its path without `.md`."""
    site = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--no-directory-urls", "--site-dir", site]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    names = [page.relative_to(DOCS).with_suffix("").as_posix() for page in DOCS.rglob("*.md")]
    names.append("release-notes")
    article = re.compile("<article.*</article>", re.DOTALL)
    return {name: article.search((site / f"{name}.html").read_text(encoding="utf-8"))[0] for name in names}


def test_links_in_alerts_messages_and_help_lead_to_their_section(pages):
    folders = ("activities", "deploy", "examples", "localcloud", "starters", "wdrip", "workflows")
    files = [ROOT / name for name in ("worker.py", "install.sh", "docker-compose.yml")] + [
        path
        for folder in folders
        for path in (ROOT / folder).rglob("*")
        if path.suffix in (".py", ".sh", ".yaml", ".json", ".service") and "node_modules" not in path.parts
    ]
    link = re.compile(r"(?<![\w/])docs/([\w/-]+)\.md(?:#([\w-]+))?")
    links = {found for path in files for found in link.findall(path.read_text(encoding="utf-8"))}
    assert ("operations/runbook", "wdripworkersdown") in links
    assert {name for name, _ in links} - pages.keys() == set()
    assert [(name, anchor) for name, anchor in links if anchor and f'id="{anchor}"' not in pages[name]] == []


def test_links_in_the_schemas_start_at_the_root_of_the_repository():
    schemas = json.dumps([model.model_json_schema() for model in (ConfigFile, ClusterConfig)])
    links = re.findall(r"\]\(([\w./-]+\.md)", schemas)
    assert links
    assert [link for link in links if not (ROOT / link).is_file()] == []


def test_start_pages_link_to_the_release_notes_which_link_into_the_manual(pages):
    assert 'href="release-notes.html"' in pages["index"]
    assert 'href="../release-notes.html"' in pages["zh/index"]
    assert 'href="reference/compatibility.html"' in pages["release-notes"]


def blocks(html):
    return re.findall(r"</?(?:ul|ol|li|table|tr|pre)\b", html)


def test_pages_have_the_same_lists_tables_and_code_as_on_github(pages):
    for name, html in pages.items():
        source = ROOT / "CHANGELOG.md" if name == "release-notes" else DOCS / f"{name}.md"
        expected = COMMONMARK.render(source.read_text(encoding="utf-8"))
        assert Counter(blocks(html)) == Counter(blocks(expected)), name


def test_numbered_steps_keep_their_commands_and_sublists():
    steps = "Steps:\n1. Run:\n   ```bash\n   a\n   ```\n2. Choose:\n   * b\n   * c\n\n   More.\n3. End.\n"
    html = markdown(convert_blocks(steps), extensions=["pymdownx.superfences", "sane_lists"])
    assert blocks(html) == blocks(COMMONMARK.render(steps))
