"""Writes docs/reference/commands.md from the click commands (`make docs`)."""

import inspect
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import click

from starters import cli
from starters.runtime import run
from starters.runtime.commands import COMMANDS

GROUPS = {
    "Inspect": ("status", "get", "watch", "logs", "diagnose"),
    "Create and change": (
        "bootstrap",
        "create",
        "apply",
        "upgrade",
        "scale",
        "certificates",
        "protect",
        "release",
        "delete",
    ),
    "Pause and postpone": ("pause", "resume", "maintenance"),
    "Back up and recover": ("backup", "restore", "recover", "approve"),
    "Run wdrip itself": ("key", "notify", "build", "rollout", "adopt", "migrate", "up", "down"),
    "Set up": ("doctor", "config", "deploy", "token", "schema", "completion", "version", "help"),
}

EXAMPLES = {
    "status": {
        "": "",
        "prod --wait --timeout 600": "",
    },
    "get": {
        "": "",
        "prod -o yaml": "one cluster in full, with requested and actual versions",
        "prod -o config": "",
        "kubeconfig prod -w ~/.kube/config --merge": "an administrator's kubeconfig, valid for a day",
        "kubeconfig prod -w - --user ci --group deployers --ttl 8h": "another user's, on standard output",
        "backups prod": "its backups, and how far each was verified",
        "backup prod --backup 20211002-1024": "one backup in full, with the log of its drill",
        "etcd prod": "etcd's members: size, alarm, and whether their data differs",
        "certificates prod": "when each certificate on the masters expires",
        "operations prod": "what wdrip did to it, when and why",
        "packages": "",
    },
    "watch": {"prod": "", "prod --follow -o json": ""},
    "logs": {"prod": "", "prod --list": "", "prod join-worker": ""},
    "diagnose": {"prod -w prod.tar.gz": "", "prod -w one.tar.gz --machine i-bp1abc": ""},
    "doctor": {"": "", "--config config.yaml -o json": "", "--policy": ""},
    "bootstrap": {"--config config.yaml": "", "--config config.yaml -w ~/.kube/config --merge": ""},
    "create": {"--config config.yaml --wait": "", "--config config.yaml --dry-run": ""},
    "apply": {
        "--config config.yaml --plan": "",
        "--config config.yaml --yes": "",
        "prod --stop": "",
    },
    "upgrade": {
        "prod --kubernetes 1.37.3 --plan": "",
        "prod --kubernetes 1.37.3 --rehearse": "",
        "prod --kubernetes 1.37.3": "",
        "prod --back": "",
    },
    "scale": {"prod --target-count 3 --wait": ""},
    "certificates renew": {"prod": ""},
    "certificates rotate": {"prod": "", "prod --complete": ""},
    "pause": {"prod": "for two hours", "prod --for 30m --reason 'replacing a disk' --wait": ""},
    "resume": {"prod": ""},
    "maintenance": {
        "prod": "show the windows",
        "prod --schedule '0 2 * * 6' --duration 4h --time-zone Asia/Shanghai": "Saturdays, 02:00 to 06:00",
        "prod --off": "",
    },
    "protect": {"prod": "", "prod --off": ""},
    "release": {"prod i-bp12a2wcmbrd4383cai3": "names the machine's local data, and asks"},
    "delete": {
        "prod --wait": "asks first; the backups stay",
        "test --yes --delete-backups --delete-local-volumes": "",
    },
    "backup": {"prod": "", "prod --no-wait": ""},
    "backup verify": {"prod": "the newest backup", "prod --full": "", "prod --backup 20211002-1024": ""},
    "backup policy": {"prod": "show it", "prod --set keep=8 --set tiers.weekly=12": "change it"},
    "backup download": {"prod -w snapshot.db --write-encryption-config encryption.yaml": ""},
    "backup diff": {"prod": "since the newest backup", "prod --backup 20211002-1024 --namespace shop": ""},
    "backup log": {"prod --namespace shop": "the last hour", "prod deployment/web --since 8h": ""},
    "backup export": {"prod --namespace shop -w shop.yaml": "", "prod secret/db --namespace shop -w -": ""},
    "restore": {
        "prod --namespace shop": "undo `kubectl delete namespace shop`",
        "prod --namespace shop configmap/settings --overwrite": "undo a change",
        "prod --namespace shop --at 15m --overwrite": "as it was 15 minutes ago",
        "test -f prod --namespace shop --to-namespace copy --dry-run": "plan a copy in another cluster",
    },
    "recover": {
        "prod": "in place",
        "prod --backup 20211002-1024 --sizes backup": "",
        "new -f prod": "restore the backup of prod onto the cluster new",
    },
    "approve": {"prod": ""},
    "key create": {"": ""},
    "key show": {"": ""},
    "key export": {"/media/safe/wdrip.key": ""},
    "key verify": {"/media/safe/wdrip.key": ""},
    "key rotate": {"--add-only": "add the new key; then append it to every worker's key file", "": "finish"},
    "build": {"--upload": "", "--addon metrics-server --upload": "", "--extract kubectl ./kubectl": ""},
    "rollout status": {"--watch --timeout 600": ""},
    "rollout ramp": {"10": "a tenth of the clusters"},
    "rollout promote": {"": ""},
    "rollout undo": {"": ""},
    "rollout rescue": {"": ""},
    "adopt": {"prod": "", "--all": ""},
    "migrate": {"": ""},
    "notify test": {"": "", "on-call": "only this receiver"},
    "up": {"": "", "--state ~/second-stack": "another stack beside the first"},
    "down": {"": ""},
    "config get-contexts": {"": ""},
    "config use-context": {"local": ""},
    "deploy export": {"./deploy": ""},
    "token new": {"": ""},
    "schema": {"cluster": "", "config": "", "api": ""},
    "completion": {"bash": ""},
    "version": {"": ""},
    "help": {"backup verify": ""},
}
"""For each command, the arguments of its examples and their comments."""

_HEAD = """\
# Commands
Generated by `make docs` from the commands themselves; `wdrip COMMAND -h` prints the same text.

* Results go to standard output; log lines, warnings and errors go to standard error.
* Each command also runs as `python -m starters.<command>`, and in Python as `starters.<command>.main(argv)`,
  which returns the [exit code](#exit-codes).
"""

_COMMON = """
## Common options
* A cluster's NAME (its `clusterid`) can also be written as `-n NAME` or `--name NAME`.
* `--context NAME` selects another context of the [configuration file](configuration.md), and `-v` or
  `--verbose` logs a command's inner steps. All commands have both, except {without_context}.
* `-o json` and `-o yaml` print data for programs. `-o wide` adds columns and never wraps a line.

A command has the following options if its usage line shows them.
"""
_IMPLIED = ("--name", "--context", "--verbose")
"""The options that `_COMMON` describes, and that no usage line repeats."""

_COMMON_FROM = 4
"""An option is described once if this many commands have it with the same help."""

_OPTIONS_HEAD = ("| option | meaning |", "| --- | --- |")

_EXIT_CODES = {
    run.DONE: "success; for `wdrip status`: everything is healthy",
    run.FAILED: "failure; for `wdrip status`: something is wrong",
    run.BAD_INPUT: "invalid input: one line for each problem names the field and says what to do",
    run.NOT_YET: "only `wdrip status`: an operation is running, and nothing is wrong",
    run.INTERRUPTED: "stopped by Ctrl-C; an operation that was already accepted continues",
}

_ENVIRONMENT = """
## Environment variables
`WDRIP_CONFIG` and `WDRIP_CONTEXT` select the configuration file and its context. `WDRIP_DEBUG=1` shows
tracebacks. [Configuration](configuration.md#environment-variables) lists all variables.
"""


def reference() -> str:
    """Return the whole page."""
    lines = [_HEAD, "| task | commands |", "| --- | --- |"]
    for task, names in GROUPS.items():
        links = ", ".join(f"[`{name}`](#wdrip-{name})" for name in names)
        lines.append(f"| {task} | {links} |")
    contexts = list(command_contexts())
    uses = Counter((flag, row) for context in contexts for flag, row in _option_rows(context).items())
    common = {row: flag for (flag, row), count in uses.items() if count >= _COMMON_FROM}
    with_context = {_name(context).split()[0] for context in contexts if "--context" in _option_rows(context)}
    without_context = ", ".join(f"`{name}`" for name in sorted(COMMANDS.keys() - with_context))
    lines += [_COMMON.format(without_context=without_context), *_OPTIONS_HEAD]
    lines += [row for row, flag in common.items() if flag not in _IMPLIED]
    for context in contexts:
        lines += _section(context, set(common))
    lines += ["", "## Exit codes", "| code | meaning |", "| --- | --- |"]
    lines += [f"| {code} | {meaning} |" for code, meaning in _EXIT_CODES.items()]
    return "\n".join([*lines, _ENVIRONMENT])


def command_contexts() -> Iterator[click.Context]:
    """Yield a click context for every command and subcommand, in the order of the page."""
    root = click.Context(cli.command, info_name="wdrip", help_option_names=run.HELP_OPTIONS)
    for name in (name for names in GROUPS.values() for name in names):
        command = cli.command.get_command(root, name)
        assert command is not None, name  # noqa: S101
        context = click.Context(command, root, name)
        yield context
        for subname, subcommand in getattr(command, "commands", {}).items():
            yield click.Context(subcommand, context, subname)


def _name(context: click.Context) -> str:
    return " ".join(filter(None, (context.parent.parent and context.parent.info_name, context.info_name)))


def _option_rows(context: click.Context) -> dict[str, str]:
    """Return the table row of each visible option, by its longest flag."""
    return {
        max(option.opts, key=len): f"| `{_cell(record[0])}` | {_cell(record[1])} |"
        for option in context.command.params
        if isinstance(option, click.Option) and (record := option.get_help_record(context))
    }


def _section(context: click.Context, common: set[str]) -> list[str]:
    command, name, rows = context.command, _name(context), _option_rows(context)
    shown = {flag for flag, row in rows.items() if row in common and flag not in _IMPLIED}
    options = [_usage(option) for option in command.params if shown.intersection(option.opts)]
    usage = " ".join([f"wdrip {name}", *options, *command.collect_usage_pieces(context)])
    lines = ["", f"{'###' if ' ' in name else '##'} wdrip {name}", f"```text\n{usage}\n```"]
    lines.append(inspect.cleandoc(command.help or ""))
    if own := [row for row in rows.values() if row not in common]:
        lines += ["", *_OPTIONS_HEAD, *own]
    if name in EXAMPLES:
        calls = {f"wdrip {name} {arguments}".rstrip(): note for arguments, note in EXAMPLES[name].items()}
        examples = [f"{call}  # {note}" if note else call for call, note in calls.items()]
        lines += ["", "```bash", *examples, "```"]
    return lines


def _usage(option: click.Option) -> str:
    if option.is_flag:
        return f"[{'|'.join([*option.opts, *option.secondary_opts])}]"
    return f"[{option.opts[0]} {option.metavar or option.name.upper()}]"


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", r"\|")


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(reference(), encoding="utf-8")
