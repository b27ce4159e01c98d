"""`wdrip backup`: take a backup of a cluster now, verify that one restores, or change the policy."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from starters.options import backup_date, cluster_name, complete_names, in_context, one_name, output, waits
from starters.run import DONE, run
from starters.suggestions import nearest, unknown
from starters.view.documents import TABLES, document
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from wdrip.models.backup.index import BackupEntry
    from wdrip.models.backup.requests import OwnedRef


_ARGUMENT = "wdrip.backup"
"""Where click's own context keeps a name that is written as an argument."""


class _NameOrVerb(click.Group):
    """`backup NAME` beside `backup verify`: whatever is not a verb is a cluster's name."""

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Verbs and names."""
        names = [] if incomplete.startswith("-") else complete_names(ctx, self.params[0], incomplete)
        return [*super().shell_complete(ctx, incomplete), *names]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take out a name that is written as an argument."""
        _, rest, _ = self.make_parser(ctx).parse_args(list(args))
        if rest and rest[0] not in self.commands:
            if len(rest) > 1 and rest[1] not in self.commands and not rest[1].startswith("-"):
                near = nearest(rest[0], self.commands)
                raise unknown("command", f"backup {rest[0]}", near and f"backup {near}", ctx)
            ctx.meta[_ARGUMENT], *rest = rest
            args = [*args[: len(args) - len(rest) - 1], *rest]
        return super().parse_args(ctx, args)


@click.group(
    name="backup",
    cls=_NameOrVerb,
    invoke_without_command=True,
    subcommand_metavar="[NAME | VERB NAME]",
)
@click.option(
    "-n", "--name", metavar="NAME", help="The cluster's name (`clusterid`).", shell_complete=complete_names
)
@waits(default=True)
@output()
@in_context
@click.pass_context
def command(context: click.Context, name: str | None, wait: bool, output: str) -> int:
    """Take a backup of a cluster's etcd and wait until it is checked; joins a backup that is already
    running."""
    if context.invoked_subcommand is not None:
        if name := context.meta.get(_ARGUMENT) or name:
            raise click.UsageError(f"write `-n {name}` after `{context.invoked_subcommand}`")
        return DONE
    chosen = one_name(context.meta.get(_ARGUMENT), name)
    return asyncio.run(_back_up(chosen, wait, output))


@command.command(name="verify", short_help="restore a backup as a drill, and record the verdict")
@cluster_name()
@backup_date("the newest")
@output()
@in_context
def verify(name: str, date: str, output: str) -> int:
    """Restore a backup into a separate etcd on a master, read it, and store the verdict with the backup.

    The exit code is 1 when the backup is bad.
    """
    return asyncio.run(_verify(name, date, output))


@command.command(name="policy", short_help="show or change how often it is backed up, and what is kept")
@cluster_name()
@click.option(
    "--set",
    "changes",
    metavar="KEY=VALUE",
    multiple=True,
    help="A key of the configuration's section `backup`, e.g. keep=8 or tiers.daily=7; can be repeated.",
)
@output()
@in_context
def policy(name: str, changes: tuple[str, ...], output: str) -> int:
    """Show the policy by which a cluster is backed up, or change it.

    Backups that a new policy no longer keeps are deleted after the next backup.
    """
    from starters.client.session import load_config, open_bucket, require_record
    from starters.client.settings import changed, configure, requested_policy
    from starters.view.backups import policy_table, warn_of_settings
    from wdrip.clients.second_copies import require_second_bucket, second_bucket
    from wdrip.models.cluster.settings import Settings

    provider = load_config().provider()
    record = require_record(open_bucket(provider), name)
    shown = record.config.backup
    if changes:
        before = asyncio.run(requested_policy(record))
        shown = changed(before, changes)
        if shown.copy_to is not None and shown.copy_to != before.copy_to:
            require_second_bucket(provider, shown)
            warn_of_settings(second_bucket(provider, shown.copy_to.bucket, shown.copy_to.region))
        asyncio.run(configure(name, Settings(backup=shown)))
    if output in TABLES:
        print(policy_table(shown, output))
    else:
        print(document("BackupPolicy", shown.model_dump(mode="json", by_alias=True), output))
    return DONE


@command.command(name="download", short_help="write a backup to a file, as etcd's tools read it")
@cluster_name()
@backup_date("the newest good one")
@click.option("-w", "--write", "path", metavar="FILE", required=True, help="A new file to write.")
@click.option(
    "--write-encryption-config",
    "config_path",
    metavar="FILE",
    help="A new file for the EncryptionConfiguration, without which encrypted Secrets cannot be read.",
)
@in_context
def download_command(name: str, date: str, path: str, config_path: str | None) -> int:
    """Write a backup's snapshot to a file, decrypted; `etcdutl snapshot restore FILE` restores it.

    It has every Secret of the cluster. Needs neither Temporal nor the cluster.
    """
    from starters.client.download import download
    from starters.client.session import load_config, open_bucket
    from starters.log import log
    from starters.view.backups import require_backup
    from wdrip.clients.backup_store import BackupStore
    from wdrip.errors import InvalidInput

    provider = load_config().provider()
    bucket = open_bucket(provider)
    if date:
        require_backup(bucket, name, date)
    index = BackupStore(bucket, name).index()
    entry = index.dated(date) if date else next((each for each in index.entries if each.good), None)
    if entry is None:
        raise InvalidInput("--name", f"{name} has no good backup", f"see `wdrip get -r backup {name}`")
    target = Path(path).expanduser()
    download(provider, bucket, entry, target, Path(config_path).expanduser() if config_path else None)
    log(f"write backup [{entry.date}] of cluster [{name}] to file [{target}]")
    return DONE


async def _back_up(name: str, wait: bool, output: str) -> int:
    from starters.client.backup import begin_backup, request_backup
    from starters.log import log
    from wdrip.models.backup.requests import BackupRequest

    client, ref = await _reached(name)
    log(f"take a backup of cluster [{name}]")
    request = BackupRequest(cluster=name, reason="by hand", **ref.model_dump())
    if not wait:
        await begin_backup(client, request)
        log(f"see whether it is there with command:  [ wdrip get -r backup {name} ]")
        return DONE
    _show(await request_backup(client, request), output)
    return DONE


async def _verify(name: str, date: str, output: str) -> int:
    from starters.client.backup import request_verify
    from starters.log import log
    from starters.view.backups import verdict_line
    from wdrip.errors import PermanentError
    from wdrip.models.backup.requests import VerifyRequest

    client, ref = await _reached(name, date)
    log(f"restore {f'backup [{date}]' if date else 'the newest backup'} of cluster [{name}] as a drill")
    request = VerifyRequest(cluster=name, reason="by hand", date=date, **ref.model_dump())
    verified = await request_verify(client, request)
    if verified.mended:
        log(f"warning: {verified.mended}; it was written again from the backups' own entries")
    entry = verified.entry
    _show(entry, output)
    if not entry.good:
        raise PermanentError(f"backup {entry.date} of {name} is bad: {entry.rejection}")
    log(verdict_line(entry))
    return DONE


def _show(entry: "BackupEntry", output: str) -> None:
    from starters.view.backups import backup_table

    if output in TABLES:
        print(backup_table([entry], output=output))
    else:
        print(document("Backup", entry.model_dump(mode="json", by_alias=True), output))


async def _reached(name: str, date: str = "") -> "tuple[Client, OwnedRef]":
    """A client of a Temporal server that has a worker, and the cluster that the name refers to.

    Raises InvalidInput when there is no such cluster, it does not run, or it has no backup of that date.
    """
    from starters.client.management import is_open, workflow_status
    from starters.client.session import load_config, open_bucket, ref_of, require_running
    from starters.client.temporal import require_worker, rpc_errors_in_words
    from starters.view.backups import require_backup
    from wdrip.clients.temporal.connection import connect
    from wdrip.models.backup.requests import OwnedRef

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    record = await asyncio.to_thread(lambda: require_running(bucket, name))
    if date:
        await asyncio.to_thread(lambda: require_backup(bucket, name, date))
    # A cluster whose workflow runs here is kept from here, also after the server's address has changed.
    with rpc_errors_in_words(name):
        kept = is_open(await workflow_status(client, name, record.uid))
    return client, OwnedRef(**dict(ref_of(provider, record)), epoch=record.epoch if kept else 0)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip backup")


if __name__ == "__main__":
    exit_process(main())
