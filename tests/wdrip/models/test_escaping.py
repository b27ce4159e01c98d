"""Text from users stays text in terminals and in Markdown."""

import json
import random

import pytest
import yaml
from markdown_it import MarkdownIt

from starters.view.documents import format_document, format_json_line
from starters.view.tables import table
from wdrip.models.base.escaping import escape_controls, escape_markdown

MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
PIECES = (*"\\`*_[]()<>!#&;|~-+=.1a \n中", "&amp;", "<b>", "![a](b)", "1. ", "```", "http://a")
HOSTILE = "team\x1b[2J\x9b31m\u202e\x07"


def rendered(markdown):
    """Return the kinds of inline elements and the visible text of what must be one paragraph."""
    opening, inline, _ = MARKDOWN.parse(markdown)
    assert opening.type == "paragraph_open"
    return {child.type for child in inline.children}, "".join(child.content for child in inline.children)


def test_any_text_renders_as_itself():
    chance = random.Random(1)
    for _ in range(600):
        text = "".join(chance.choices(PIECES, k=chance.randint(1, 8)))
        if text.strip():
            assert rendered(escape_markdown(text)) == ({"text"}, " ".join(text.split())), text
            assert rendered(escape_markdown(text, keep_code=True))[0] <= {"text", "code_inline"}, text


def test_ordinary_message_is_unchanged():
    message = "i-1 (cloud_essd, 1.5 s): 1 of 3. Run `wdrip get -r backup [NAME]`"
    assert escape_markdown(message, keep_code=True) == message


def test_control_characters_are_shown_as_escapes():
    assert escape_controls(HOSTILE) == r"team\x1b[2J\x9b31m\u202e\x07"
    assert table(("TAGS",), [(HOSTILE,)]) == f"TAGS\n{escape_controls(HOSTILE)}"


@pytest.mark.parametrize("form", [format_json_line, lambda *document: format_document(*document, "json")])
def test_json_has_the_value_but_no_control_character(form):
    printed = form("Pool", {"tag": HOSTILE})
    assert escape_controls(printed) == printed
    assert json.loads(printed)["tag"] == HOSTILE


@pytest.mark.parametrize("tag", [HOSTILE, "team\u202ea"])
def test_yaml_has_the_value_but_no_control_character(tag):
    printed = format_document("Pool", {"tag": tag}, "yaml")
    assert escape_controls(printed) == printed
    assert yaml.safe_load(printed)["tag"] == tag
