"""The command line itself: help without imports, one line for each failure, exit codes."""

import json
import runpy
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import click
import pytest

from starters import cli, token, version
from starters.runtime.commands import COMMANDS
from starters.runtime.run import run
from tests.starters.completions import completed
from tests.starters.errors import error_line
from tests.starters.terminal import in_terminal
from wdrip import __version__
from wdrip.errors import InvalidInput, PermanentError, TemporaryError

_HEAVY = (
    "temporalio",
    "oss2",
    "kubernetes",
    "alibabacloud_ecs20140526",
    "pydantic",
    "yaml",
    "rich",
    "asyncio",
)


def _imported_by(*arguments: str) -> set[str]:
    """The heavy packages that a run of the command has imported when it ends."""
    script = (
        "import json, sys\n"
        "from starters.cli import main\n"
        f"main({list(arguments)!r})\n"
        f"print(json.dumps([name for name in {_HEAVY!r} if name in sys.modules]), file=sys.stderr)"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return set(json.loads(done.stderr.splitlines()[-1]))


@pytest.mark.parametrize("arguments", [["-h"], ["version"], ["token", "new"], ["completion", "bash"]])
def test_light_commands_import_nothing_heavy(arguments: list[str]) -> None:
    assert _imported_by(*arguments) == set()


def test_help_lists_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["-h"]) == 0
    text = capsys.readouterr().out
    assert r"\___/  \____||_|" in text
    for command, summary in COMMANDS.items():
        assert command in text
        assert summary in text


@pytest.mark.parametrize("command", sorted(COMMANDS))
@pytest.mark.filterwarnings("ignore:.*found in sys.modules:RuntimeWarning")
def test_each_command_runs_as_a_module(command, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", [command, "-h"])
    monkeypatch.setattr("wdrip.process_exit.exit_process", sys.exit)
    with pytest.raises(SystemExit, match=r"^0$"):
        runpy.run_module(f"starters.{command}", run_name="__main__")
    assert f"wdrip {command}" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", [[], ["token"]])
def test_group_without_arguments_prints_its_help(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(arguments) == 0
    captured = capsys.readouterr()
    assert captured.err == ""
    assert f"Usage: {' '.join(['wdrip', *arguments])} [OPTIONS] COMMAND" in captured.out
    assert "\n  new  " in captured.out or "\n  create  " in captured.out


@pytest.mark.parametrize(
    ("main", "arguments", "place"),
    [
        (cli.main, ["frobnicate"], "wdrip -h"),
        (cli.main, ["get", "-o", "yam"], "wdrip get -h"),
        (cli.main, ["token", "old"], "wdrip token -h"),
        (token.main, ["new", "--loud"], "wdrip token new -h"),
    ],
)
def test_wrong_usage_points_to_the_right_help(
    main: Callable[[list[str]], int], arguments: list[str], place: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(arguments) == 2
    assert capsys.readouterr().err.endswith(f"; see `{place}`\n")


@pytest.mark.parametrize(
    "arguments", [["creat"], ["token", "new", "--loud"], ["watch"], ["completion", "tcsh"]]
)
def test_wrong_usage_is_one_line(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(arguments) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert len(captured.err.splitlines()) == 1
    assert captured.err.startswith("wdrip: ")


@pytest.mark.parametrize(
    ("error", "code", "line"),
    [
        (InvalidInput("iaas.region", "unknown region x", "use cn-hangzhou"),
         2, "wdrip: iaas.region: unknown region x; use cn-hangzhou"),
        (PermanentError("the cloud is\n closed"), 1, "wdrip: the cloud is closed"),
        (TemporaryError("busy"), 1, "wdrip: busy"),
        (ValueError("odd"), 1, "wdrip: unexpected ValueError: odd (set WDRIP_DEBUG=1 to see where)"),
        (KeyboardInterrupt(), 130, "wdrip: stopped"),
    ],
)  # fmt: skip
def test_each_failure_has_its_line_and_code(
    error: BaseException, code: int, line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    @click.command
    def command() -> None:
        raise error

    assert run(command, [], name="wdrip test") == code
    assert capsys.readouterr().err.strip() == line


def test_failure_is_broken_between_words_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WDRIP_CONFIG", "/a/folder/of/somebody/config")
    ended = in_terminal("get", columns=80)
    assert ended.code == 2
    first, second = ended.text.splitlines()
    assert len(first) <= 80
    assert f"{first} {second.strip()}".endswith("or start the local cloud with `wdrip up`")


def test_debugging_raises_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    @click.command
    def command() -> None:
        raise PermanentError("odd")

    monkeypatch.setenv("WDRIP_DEBUG", "1")
    with pytest.raises(PermanentError):
        run(command, [], name="wdrip test")


@pytest.mark.parametrize(
    ("written", "meant"),
    [("gett", "get"), ("creat", "create"), ("wacth", "watch"), ("list", "get"), ("rm", "delete"),
     ("restor", "restore")],
)  # fmt: skip
def test_unknown_command_gets_a_suggestion(
    written: str, meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main([written]) == 2
    line = error_line(capsys)
    assert f"`{written}`" in line
    assert f"`wdrip {meant}`?" in line


@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        (
            ["backup", "verfy", "c1"],
            "there is no command `backup verfy`; did you mean `wdrip backup verify`?",
        ),
        (["backup", "c1", "c2"], "there is no command `backup c1`"),
        (
            ["get", "kubeconfg", "c1"],
            "there is no resource `kubeconfg`; did you mean `wdrip get kubeconfig`?",
        ),
        (["get", "c1", "c2"], "there is no resource `c1`"),
        (
            ["config", "use-contxt", "c"],
            "'use-contxt'. Did you mean one of: 'get-contexts', 'use-context'? See",
        ),
    ],
)
def test_misspelled_word_before_a_name_is_reported(
    arguments: list[str], output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(arguments) == 2
    assert output in capsys.readouterr().err


def test_help_command_and_version_flag_work(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--version"]) == 0
    assert capsys.readouterr().out == f"{__version__}\n"
    for arguments in (["help", "backup", "verify"], ["backup", "verify", "-h"]):
        assert cli.main(arguments) == 0
        assert "Usage: wdrip backup verify [OPTIONS] NAME" in capsys.readouterr().out


def test_two_names_are_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["watch", "a", "-n", "b"]) == 2
    assert "a and b" in error_line(capsys)


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert version.main([]) == 0
    assert capsys.readouterr().out == f"{__version__}\n"


def test_tokens_have_kubernetes_form_and_differ(capsys: pytest.CaptureFixture[str]) -> None:
    assert token.main(["new"]) == 0
    assert token.main(["new"]) == 0
    first, second = capsys.readouterr().out.split()
    for item in (first, second):
        head, _, tail = item.partition(".")
        assert (len(head), len(tail)) == (6, 16)
        assert (head + tail).isalnum()
        assert item == item.lower()
    assert first != second


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_script_names_the_command(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["completion", shell]) == 0
    assert "_WDRIP_COMPLETE" in capsys.readouterr().out


def test_completion_offers_commands() -> None:
    assert completed("c") == ["certificates", "completion", "config", "create"]
    assert completed("help", "ge") == ["get"]


def test_completion_offers_nothing_on_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WDRIP_CONFIG", "/nonexistent")
    assert completed("watch", "a") == []


def test_every_problem_of_a_file_has_its_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "config"
    path.write_text(
        "context: []\n"
        "current-context: [a]\n"
        "providers:\n"
        "- name: p\n"
        "  provider: {name: alibaba, value: {bucketName: NO, region: cn-hangzhou}}\n"
        "temporal: {adress: x}\n",
        encoding="utf-8",
    )
    monkeypatch.setenv("WDRIP_CONFIG", str(path))
    assert cli.main(["get"]) == 2
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("wdrip: ")]
    output = {line.split(": ")[1]: line for line in lines}
    # The key that an unknown one resembles is not also reported as missing.
    assert sorted(output) == [
        "context",
        "current-context",
        "providers[0].provider.value.bucketName",
        "temporal.adress",
    ]
    assert len(lines) == len(output)
    assert "did you mean `contexts`?" in output["context"]
