"""Every message that advises a command which changes something has a test that carries the advice out."""

import shlex
from collections import Counter

import click
import pytest

from starters.cli import LazyCommands
from tests.advice.messages import ROOT, collect, find
from tests.advice.scenarios import MENTIONS, SCENARIOS


def test_every_advised_command_has_a_scenario():
    found = Counter((advice.path, advice.command) for advice in collect())
    known = Counter(key for key, (count, _) in (*SCENARIOS, *MENTIONS) for _ in range(count))
    assert not found - known, "carry this advice out in a test, and list it in tests/advice/scenarios"
    assert not known - found, "remove this advice from tests/advice/scenarios"


def test_every_scenario_exists():
    tests = {test for _, (_, tests) in SCENARIOS for test in tests}
    parts = (test.split("::") for test in sorted(tests))
    assert [name for path, name in parts if f"def {name}(" not in (ROOT / path).read_text("utf-8")] == []


def find_unknown_words(words: str) -> list[str]:
    """Return the options that the advised `wdrip` command does not have, and a wrong subcommand."""
    _, name, *arguments = shlex.split(words)
    context = click.Context(LazyCommands())
    command = context.command.get_command(context, name)
    if isinstance(command, click.Group) and arguments and arguments[0].isalpha() and arguments[0].islower():
        command = command.get_command(context, arguments[0])
        if command is None:
            return arguments[:1]
    options = {name for one in command.params for name in (*one.opts, *one.secondary_opts)}
    return [word for word in arguments if word.startswith("-") and word.removesuffix("{}") not in options]


def test_every_advised_wdrip_command_and_option_exists():
    commands = [advice for advice in collect() if advice.command.startswith("wdrip ")]
    assert [(advice, wrong) for advice in commands if (wrong := find_unknown_words(advice.words))] == []
    assert find_unknown_words("wdrip key rotate --now") == ["--now"]
    assert find_unknown_words("wdrip key spin") == ["spin"]


@pytest.mark.parametrize(
    ("source", "commands"),
    [
        ('Wait(message=f"it is stuck; run `kubectl drain {node}`")', ["kubectl drain"]),
        ('InvalidInput("x", "y", "run `wdrip " "scale NAME`")', ["wdrip scale"]),
        ('x = "see `wdrip status`, `wdrip rollout status` and `kubectl get pods`"', []),
        ('def f():\n    """Like `wdrip delete`."""', []),
        ("x = f\"it waits{'; run `wdrip resume c`' if paused else ''}\"", ["wdrip resume"]),
        ('x = f"continue with `{action.command(name)}`"', ["wdrip certificates"]),
        ('words = ["wdrip", "restore", name]', ["wdrip restore"]),
        ('x = "run `kubectl -n shop delete pod web`"', ["kubectl -n shop delete"]),
        ('x = "see `kubectl -n shop get pods`, and `journalctl --unit etcd`"', []),
        (
            'x = "run `journalctl --vacuum-size 1G`, then `crictl rmi --prune`"',
            ["journalctl --vacuum", "crictl rmi"],
        ),
        ('x = "wait, or use --force to cancel it"', ["--force"]),
        ('x = f"repeat it with {ALLOW_SHARED_RESOURCES}"', ["--allow-shared-resources"]),
        ('x = "`--at TIME` replays them anyway"', ["--at"]),
        ('x = "run `wdrip delete c --force`, or use --overwrite"', ["wdrip delete", "--overwrite"]),
        ('x = "add --dry-run, or omit --output"; option("--force"); y = " --sizes backup"', []),
        ('x = "start one with `python -m worker`"', ["python -m worker"]),
    ],
)
def test_advice_is_found_in_messages_and_not_in_docstrings(source, commands):
    assert [advice.command for advice in find("a.py", source)] == commands


@pytest.mark.parametrize(
    ("message", "commands"),
    [
        ("it failed (`--at {time}` tries again)", ["--at"]),
        ("`--at TIME` replays them anyway", ["--at"]),
        ("`--backup DATE` restores an older one", ["--backup"]),
        ("the next good one is {date}: --backup {date}", ["--backup"]),
        ("choose another with --backup, or add --at", ["--backup", "--at"]),
        ("run `wdrip recover c --backup {date}`", ["wdrip recover"]),
        ("--at conflicts with --backup; leave --at out", []),
        ("`--at` accepts no range, so add --attempts", []),
    ],
)
def test_advice_to_choose_the_state_of_a_recovery_is_found_and_a_mention_is_not(message, commands):
    assert [advice.command for advice in find("recovery/a.py", f'x = f"{message}"')] == commands


def test_advice_is_found_in_a_scripts_messages_and_not_in_its_commands_or_comments():
    script = (
        '# Like `kubeadm reset --force`.\nkubectl delete pod a || fail "run \\`systemctl restart etcd\\`"'
    )
    assert [advice.words for advice in find("a.sh", script)] == ["systemctl restart etcd"]
    script = 'e2fsck -n "$1" || fail "repair it with e2fsck"'
    assert [advice.words for advice in find("a.sh", script)] == ["e2fsck"]
