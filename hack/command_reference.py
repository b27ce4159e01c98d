"""Writes docs/reference/commands.md from the click commands (`make docs`)."""

import inspect
import sys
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
        "delete",
    ),
    "Hold still": ("pause", "resume", "maintenance"),
    "Back up and recover": ("backup", "restore", "recover", "approve"),
    "Run wdrip itself": ("key", "notify", "build", "rollout", "adopt", "migrate", "up", "down"),
    "Set up": ("doctor", "config", "deploy", "token", "schema", "completion", "version", "help"),
}

EXAMPLES = {
    "status": {
        "": "one line for each cluster of all contexts",
        "prod --wait --timeout 600": "wait up to ten minutes until prod is healthy",
    },
    "get": {
        "": "all clusters with their endpoints",
        "prod -o yaml": "one cluster in full, with requested and actual versions",
        "prod -o config": "its present configuration, as a file for `wdrip apply`",
        "kubeconfig prod -w ~/.kube/config --merge": "an administrator's kubeconfig, valid for a day",
        "kubeconfig prod -w - --user ci --group deployers --ttl 8h": "another user's, on standard output",
        "backups prod": "its backups, and how far each was verified",
        "backup prod --backup 20211002-1024": "one backup in full, with the log of its drill",
        "etcd prod": "etcd's members: size, alarm, and whether their data differs",
        "certificates prod": "when each certificate on the masters expires",
        "operations prod": "what wdrip did to it, when and why",
        "packages": "the software packages in the bucket",
    },
    "watch": {"prod": "", "prod --follow -o json": "for scripts: one JSON document a line, until Ctrl-C"},
    "logs": {"prod": "the latest log", "prod --list": "", "prod join-worker": "the latest of one script"},
    "diagnose": {"prod -w prod.tar.gz": "", "prod -w one.tar.gz --machine i-bp1abc": "one machine's logs"},
    "doctor": {"": "", "--config config.yaml -o json": "", "--policy": "the RAM policy to grant"},
    "bootstrap": {"--config config.yaml": "", "--config config.yaml -w ~/.kube/config --merge": ""},
    "create": {"--config config.yaml --wait": "", "--config config.yaml --dry-run": "only check the file"},
    "apply": {
        "--config config.yaml --plan": "only show what would change",
        "--config config.yaml --yes": "",
        "prod --stop": "stop the running change",
    },
    "upgrade": {
        "prod --kubernetes 1.37.3 --plan": "only run the preflight checks, and show the stages",
        "prod --kubernetes 1.37.3 --rehearse": "only rehearse",
        "prod --kubernetes 1.37.3": "",
        "prod --back": "return to the version before",
    },
    "scale": {"prod --target-count 3 --wait": ""},
    "certificates renew": {"prod": ""},
    "pause": {"prod": "for two hours", "prod --for 30m --reason 'replacing a disk' --wait": ""},
    "resume": {"prod": ""},
    "maintenance": {
        "prod": "show the windows",
        "prod --schedule '0 2 * * 6' --duration 4h --time-zone Asia/Shanghai": "Saturdays, 02:00 to 06:00",
        "prod --off": "",
    },
    "protect": {"prod": "", "prod --off": ""},
    "delete": {"prod --wait": "asks first; the backups stay", "test --yes --delete-backups": ""},
    "backup": {"prod": "", "prod --no-wait": ""},
    "backup verify": {"prod": "the newest backup", "prod --full": "", "prod --backup 20211002-1024": ""},
    "backup policy": {"prod": "show it", "prod --set keep=8 --set tiers.daily=7": "change it"},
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
        "prod --backup 20211002-1024 --sizes backup": "with the numbers of machines of that time",
        "new -f prod": "restore the backup of prod onto the cluster new",
    },
    "approve": {"prod": ""},
    "key create": {"": ""},
    "key show": {"": ""},
    "key export": {"/media/safe/wdrip.key": ""},
    "key verify": {"/media/safe/wdrip.key": ""},
    "key rotate": {"--add-only": "add the new key; then copy the file to every worker", "": "finish"},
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

* A cluster's NAME can also be written as `-n NAME` or `--name NAME`.
* `--context NAME` selects another context of the [configuration file](configuration.md).
* `-o json` and `-o yaml` print data for programs. `-o wide` adds columns and never wraps a line.
* Results go to standard output; log lines, warnings and errors go to standard error. `-v` adds a command's
  inner steps, such as the files and objects that it reads.
* Each command also runs as `python -m starters.<command>`, and in Python as `starters.<command>.main(argv)`,
  which returns the [exit code](#exit-codes).
"""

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
    lines = [_HEAD, "| task | command | what it does |", "| --- | --- | --- |"]
    for task, names in GROUPS.items():
        for index, name in enumerate(names):
            lines.append(f"| {'' if index else task} | [`wdrip {name}`](#wdrip-{name}) | {COMMANDS[name]} |")
    for context in command_contexts():
        lines += _section(context)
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


def _section(context: click.Context) -> list[str]:
    command = context.command
    name = " ".join(filter(None, (context.parent.parent and context.parent.info_name, context.info_name)))
    usage = " ".join([f"wdrip {name}", *command.collect_usage_pieces(context)])
    lines = ["", f"{'###' if ' ' in name else '##'} wdrip {name}", f"```text\n{usage}\n```"]
    lines.append(inspect.cleandoc(command.help or ""))
    records = [
        option.get_help_record(context) for option in command.params if isinstance(option, click.Option)
    ]
    if rows := [f"| `{_cell(record[0])}` | {_cell(record[1])} |" for record in records if record]:
        lines += ["", "| option | meaning |", "| --- | --- |", *rows]
    if name in EXAMPLES:
        calls = {f"wdrip {name} {arguments}".rstrip(): note for arguments, note in EXAMPLES[name].items()}
        examples = [f"{call}  # {note}" if note else call for call, note in calls.items()]
        lines += ["", "```bash", *examples, "```"]
    return lines


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", r"\|")


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(reference(), encoding="utf-8")
