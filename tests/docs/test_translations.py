"""Each Chinese page keeps in step with its English original."""

import re
from itertools import pairwise
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

ROOT = Path(__file__).resolve().parents[2]
DOCS, CHINESE = ROOT / "docs", ROOT / "docs/zh"
ORIGINALS = {page: DOCS / page.relative_to(CHINESE) for page in sorted(CHINESE.rglob("*.md"))}
ORIGINALS[ROOT / "README.zh-CN.md"] = ROOT / "README.md"

pytestmark = pytest.mark.parametrize("page", ORIGINALS, ids=lambda path: path.relative_to(ROOT).as_posix())


def outline(page):
    """Return for each section its level, its alert's name, its code blocks and the commands in its text."""
    sections, code, commands = [], [], set()
    tokens = MarkdownIt().enable("table").parse(page.read_text(encoding="utf-8"))
    for token, following in pairwise([*tokens, None]):
        if token.type == "heading_open":
            code, commands = [], set()
            sections.append((token.tag, re.findall(r"^Wdrip[A-Z].*", following.content), code, commands))
        elif token.type == "fence" and token.info != "mermaid":
            code.append(re.sub(r"(?m)(^| +)# .*", "", token.content))
        spans = [child.content for child in token.children or () if child.type == "code_inline"]
        commands.update(span for span in spans if re.match(r"(wdrip|kubectl|make|docker|systemctl) ", span))
    return sections


def test_headings_and_commands_are_those_of_the_original(page):
    assert outline(page) == outline(ORIGINALS[page])


def test_links_lead_to_translations_where_they_exist(page):
    links = re.findall(r"\]\(([\w./-]+\.md)", page.read_text(encoding="utf-8"))
    translated = set(ORIGINALS.values()) - {ORIGINALS[page]}
    assert [link for link in links if (page.parent / link).resolve() in translated] == []
