"""Output gets from a terminal into a page and a recording, and a page that differs is noticed."""

import os
from xml.etree import ElementTree

import pytest

from hack.pictures import select_scenes
from hack.terminal_svg import draw
from tests.docs.task_pages import read_steps, run_steps
from tests.docs.terminal import Capture, read_captures, record
from tests.docs.tutorial import PAGE, copy_output, find_differences, list_commands, write_output

SMALL_PAGE = "```bash\nmake setup\n```\n\n```bash\ncat <<EOT\na\nEOT\nkubectl get nodes\n```\n\nThe end.\n"


def printing(text):
    return [Capture("cat <<EOT\na\nEOT"), Capture("kubectl get nodes", [(0, text.replace("\n", "\r\n"))])]


def test_commands_share_a_shell_on_a_terminal_until_one_fails(tmp_path):
    commands = ["A='<✓>'", r"test -t 1; printf 'old\n\033[1A\033[2K%s\n' $A", "echo no >&2; false", "echo"]
    assert record(commands, os.environ, tmp_path / "cast", seconds=120) == 1
    captures = read_captures(tmp_path / "cast")
    assert [capture.lines for capture in captures] == [[], ["<✓>"], ["no"]]
    texts = set(ElementTree.fromstring(draw({"Scene": captures})).itertext())
    assert {"Scene", "<✓>", "no"} <= texts


def test_each_question_is_answered_once(tmp_path):
    ask = "read -rp 'Go on? [y/N]: ' answer; echo answer=$answer"
    assert record([ask, ask, "read -rt 1"], os.environ, tmp_path / "cast", seconds=20) != 0
    answered = ["Go on? [y/N]: y", "answer=y"]
    assert [capture.lines for capture in read_captures(tmp_path / "cast")] == [answered, answered, []]


def test_a_task_page_fails_when_it_shows_what_its_command_does_not_print(tmp_path):
    page = "1. Greet.\n\n   ```bash\n   echo hello\n   ```\n\n   ```text\n   ...\n   hello\n   ```\n"
    changed = page.replace("echo hello", "echo bye")
    assert run_steps(read_steps(page), os.environ, tmp_path / "cast") == []
    assert run_steps(read_steps(changed), os.environ, tmp_path / "cast") == [
        "`echo bye` did not print: hello"
    ]


@pytest.mark.parametrize(
    ("later", "is_same"),
    [
        ("i-abc   Ready 2 min\nold\n42", True),
        ("i-7x NotReady 50 s old\n42", False),
        ("i-7x Ready 50 s old\n43", False),
    ],
)
def test_only_ids_and_times_may_differ(later, is_same):
    page = write_output(SMALL_PAGE, printing("i-7x Ready 50 s old\n42"))
    assert page.endswith("```\n\n```text\ni-7x Ready 50 s old\n42\n```\n\nThe end.\n")
    assert copy_output(page, SMALL_PAGE.replace("The end", "完")) == page.replace("The end", "完")
    assert (find_differences(page, printing(later)) == []) is is_same
    assert write_output(page, printing(later)) == (
        page if is_same else write_output(SMALL_PAGE, printing(later))
    )


def test_the_tutorial_has_the_commands_of_the_recording():
    scenes = select_scenes([Capture(command) for command in list_commands(PAGE.read_text(encoding="utf-8"))])
    assert [len(captures) for captures in scenes.values()] == [3, 3, 3]
