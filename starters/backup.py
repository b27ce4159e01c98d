"""`wdrip backup`: take, verify, download, compare and export backups, and change the backup policy."""

import asyncio
import getpass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from starters.runtime.commands import find_similar, unknown_word_error
from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.runtime.terminal import confirm, require_terminal
from starters.runtime.times import format_utc_and_local, parse_since
from starters.shared.options import (
    at_option,
    backup_option,
    complete_names,
    context_option,
    name_and_resources,
    name_argument,
    namespace_option,
    output_option,
    require_value,
    resolve_name,
    selection_options,
    wait_option,
)
from starters.view.documents import TABLES, format_document
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.escaping import escape_controls
from wdrip.models.base.files.paths import expand_argument
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from wdrip.models.backup.index import BackupEntry
    from wdrip.models.backup.requests import OwnedRef


_NAME_ARGUMENT = "wdrip.backup"
"""Key in click's context under which a cluster name given as an argument is stored."""


class _BackupGroup(click.Group):
    """Accepts both `backup NAME` and `backup verify`: a word that is not a subcommand is a cluster name."""

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        names = [] if incomplete.startswith("-") else complete_names(ctx, self.params[0], incomplete)
        return [*super().shell_complete(ctx, incomplete), *names]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Remove a cluster name from the arguments before click looks for a subcommand."""
        _, rest, _ = self.make_parser(ctx).parse_args(list(args))
        if rest and rest[0] not in self.commands:
            name_follows = len(rest) > 1 and rest[1] not in self.commands and not rest[1].startswith("-")
            # In `backup verfy prod`, the first word is a misspelled subcommand.
            if name_follows:
                similar = find_similar(rest[0], self.commands)
                raise unknown_word_error("command", f"backup {rest[0]}", similar and f"backup {similar}", ctx)
            ctx.meta[_NAME_ARGUMENT] = rest[0]
            leading_options = args[: -len(rest)]
            args = [*leading_options, *rest[1:]]
        return super().parse_args(ctx, args)


@click.group(
    name="backup", cls=_BackupGroup, invoke_without_command=True, subcommand_metavar="[NAME | COMMAND NAME]"
)
@click.option(
    "-n", "--name", metavar="NAME", help="The cluster's name (`clusterid`).", shell_complete=complete_names
)
@wait_option(default=True)
@output_option()
@context_option
@click.pass_context
def command(context: click.Context, name: str | None, wait: bool, output: str) -> int:
    """Take a backup of a cluster's etcd now, and wait until it is checked.

    The backup is retained for 30 days, unless 30 newer ones are requested. If a requested backup is already
    running, wait for that one instead.
    """
    if context.invoked_subcommand is not None:
        if name := context.meta.get(_NAME_ARGUMENT) or name:
            raise click.UsageError(f"write `-n {name}` after `{context.invoked_subcommand}`")
        if output != "table":
            raise click.UsageError(f"write `-o {output}` after `{context.invoked_subcommand}`")
        return DONE
    chosen = resolve_name(context.meta.get(_NAME_ARGUMENT), name)
    return asyncio.run(_back_up(chosen, wait, output))


@command.command(name="verify", short_help="run a restore test (drill), and record its result")
@name_argument()
@backup_option("the newest")
@click.option(
    "--full", is_flag=True, help="Test a complete recovery on a new, isolated machine, and read every object."
)
@output_option()
@context_option
def verify(name: str, date: str, full: bool, output: str) -> int:
    """Run a restore test (drill): restore a backup into a separate etcd on a master, and read it.

    The result is stored with the backup. Exits with 1 if the backup or a delta is bad, or a full drill fails.
    --full launches a machine that is billed for a few minutes; `wdrip status` shows its result.
    """
    run_drill = _run_full_drill if full else _verify
    return asyncio.run(run_drill(name, date, output))


@command.command(name="policy", short_help="show or change the backup schedule and retention")
@name_argument()
@click.option(
    "--set",
    "changes",
    metavar="KEY=VALUE",
    multiple=True,
    help="A key of the configuration's section `backup`, e.g. keep=8 or tiers.weekly=12; can be repeated.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation if the change shortens retention.")
@output_option()
@context_option
def policy(name: str, changes: tuple[str, ...], yes: bool, output: str) -> int:
    """Show or change a cluster's backup schedule and retention.

    A change that shortens retention names the backups that it deletes, and asks for confirmation.
    """
    from starters.client.backup_index import warn_of_bucket_settings
    from starters.client.session import load_config, open_bucket, require_record
    from starters.client.settings import apply_policy_changes, configure, read_requested_record
    from starters.view.backups import policy_table
    from wdrip.models.base.defaults import find_defaults
    from wdrip.models.cluster.settings import Settings
    from wdrip.models.config.cluster import SHOWN_IF_SET
    from wdrip.planning.backup.policy_change import shortens_retention
    from wdrip.store.policy_change import warn_of_policy
    from wdrip.store.public_access import require_private_copies
    from wdrip.store.second_copies import require_second_bucket, second_bucket

    provider = load_config().provider()
    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    backup_policy = record.config.backup
    if changes:
        record, now = asyncio.run(read_requested_record(record)), datetime.now(UTC)
        previous_policy = record.config.backup
        backup_policy = apply_policy_changes(previous_policy, changes)
        for note in require_private_copies(provider, backup_policy, previous_policy):
            log(f"note: {note}")
        for warning in warn_of_policy(bucket, record, backup_policy, now):
            log(f"warning: {warning}")
        if shortens_retention(previous_policy, backup_policy, now):
            require_terminal(yes)
            if not (yes or confirm(f"Shorten the retention of the backups of {name}?")):
                log("nothing was changed")
                return DONE
        if backup_policy.copy_to is not None and backup_policy.copy_to != previous_policy.copy_to:
            require_second_bucket(provider, backup_policy)
            warn_of_bucket_settings(
                second_bucket(provider, backup_policy.copy_to.bucket, backup_policy.copy_to.region)
            )
        asyncio.run(configure(name, Settings(backup=backup_policy)))
    if output in TABLES:
        print(policy_table(backup_policy, output))
    else:
        hidden = find_defaults(backup_policy, SHOWN_IF_SET)
        print(format_document("BackupPolicy", backup_policy.model_dump(mode="json", exclude=hidden), output))
    return DONE


@command.command(name="download", short_help="write a backup to a snapshot file for etcd's tools")
@name_argument()
@backup_option("the newest good one")
@at_option
@click.option("-w", "--write", "path", metavar="FILE", required=True, help="A new file to write.")
@click.option(
    "--write-encryption-config",
    "config_path",
    metavar="FILE",
    help="A new file for the EncryptionConfiguration, without which encrypted Secrets cannot be read.",
)
@context_option
def download_command(name: str, date: str, at: datetime | None, path: str, config_path: str | None) -> int:
    """Write a backup's decrypted snapshot to a file, for `etcdutl snapshot restore FILE`.

    The file contains every Secret of the cluster. Needs neither Temporal nor the cluster.
    """
    from starters.client.backup_index import require_backup
    from starters.client.download import download
    from starters.client.session import load_config, open_bucket
    from wdrip.store.backups import BackupStore
    from wdrip.store.timeline import TimelineStore

    provider = load_config().provider()
    bucket = open_bucket(provider)
    if date:
        require_backup(bucket, name, date)
    index = BackupStore(bucket, name).index()
    point = None
    if at and index.entries:
        # Clusters may have reused the name. Use the one that took the newest backup.
        timeline = TimelineStore(bucket, name, index.entries[0].cluster_uid, index)
        point = timeline.resolve_time(at, datetime.now(UTC))
        date = point.date
        log(f"replay the deltas up to {format_utc_and_local(point.time)}, revision {point.revision}")
        if point.warning:
            log(f"warning: {point.warning}")
    entry = index.find_entry(date) if date else next((entry for entry in index.entries if entry.good), None)
    if entry is None:
        raise InvalidInput("--name", f"{name} has no good backup", f"see `wdrip get -r backup {name}`")
    target = expand_argument("--write", path)
    config_target = expand_argument("--write-encryption-config", config_path) if config_path else None
    download(provider, bucket, entry, target, config_target, point)
    log(f"write backup [{entry.date}] of cluster [{name}] to file [{target}]")
    return DONE


@command.command(
    name="diff", short_help="list the objects that were deleted, changed and added since a backup"
)
@name_argument()
@backup_option("the newest that has the namespace")
@at_option
@namespace_option
@output_option()
@context_option
def diff(name: str, date: str, at: datetime | None, namespace: str | None, output: str) -> int:
    """List the objects that were deleted, changed and added since a backup.

    Ignores status, leases, events and controller-owned objects. Lists the fields that differ, never their
    values. Opens the backup in a sandbox: a machine that is billed for some minutes.
    """
    from starters.client.objects import open_session
    from starters.view.objects import print_diff
    from wdrip.models.objects.reports import BackupDiff, ChangedObject
    from wdrip.models.objects.requests import DIFF_WORKFLOW, DiffRequest, FindRequest
    from wdrip.planning.objects.selection import check_request

    request = DiffRequest(cluster=name, date=date, at=at, namespace=require_value("--namespace", namespace))
    check_request(FindRequest.of(request))
    with open_session() as session:
        result = session.start(DIFF_WORKFLOW, "diff", request, BackupDiff).result()
        for note in result.notes:
            log(f"note: {note}")
        print_diff(result, session.read(result.objects, ChangedObject), output)
    return DONE


@command.command(name="log", short_help="list when objects were created, changed and deleted")
@name_and_resources
@namespace_option
@click.option(
    "--since",
    metavar="TIME",
    default="1h",
    show_default=True,
    help="List the changes since TIME: 8h or 2026-01-31T14:00+08:00. Add the zone, except on a UTC host.",
)
@output_option()
@context_option
def log_command(name: str, resources: tuple[str, ...], namespace: str | None, since: str, output: str) -> int:
    """List when objects were created, changed and deleted, to find a time for --at.

    Reads the deltas of continuous backup, and never shows a value. Leases and events are not recorded. Needs
    no sandbox, and neither Temporal nor the cluster.
    """
    from starters.client.change_log import read_changes
    from starters.client.session import load_config, open_bucket
    from starters.view.objects import print_changes
    from wdrip.models.objects.requests import FindRequest
    from wdrip.planning.objects.changes import parse_patterns
    from wdrip.planning.objects.selection import check_request

    namespace = require_value("--namespace", namespace)
    check_request(FindRequest(cluster=name, namespace=namespace, resources=resources))
    start = parse_since(since, datetime.now(UTC))
    patterns = parse_patterns(namespace, resources)
    changes = read_changes(open_bucket(load_config().provider()), name, start, patterns)
    print_changes(changes, output)
    if not changes:
        log(f"no change since {start:%Y-%m-%dT%H:%M:%SZ} matches; check the spelling, or widen --since")
    return DONE


@command.command(name="export", short_help="write objects of a backup as YAML for `kubectl apply`")
@selection_options
@at_option
@click.option(
    "-w",
    "--write",
    "path",
    metavar="FILE",
    required=True,
    help="A new file to write, or - for standard output.",
)
@click.option(
    "--on",
    "host",
    metavar="CLUSTER",
    help="Run the sandbox in this cluster's network; needed if NAME is deleted.",
    shell_complete=complete_names,
)
@context_option
def export(
    *,
    name: str,
    resources: tuple[str, ...],
    date: str,
    at: datetime | None,
    namespace: str,
    selector: str,
    path: str,
    host: str | None,
) -> int:
    """Write objects of a backup as YAML that `kubectl apply` accepts.

    Takes the same selectors as `wdrip restore`. The file contains the values of Secrets. The cluster's API
    server may be down. Opens the backup in a sandbox: a machine that is billed for some minutes.
    """
    from starters.client.export import create_file, write_objects
    from starters.client.objects import open_session
    from starters.client.session import find_record
    from wdrip.models.objects.reports import FoundBackup
    from wdrip.models.objects.requests import FIND_WORKFLOW, FindRequest
    from wdrip.planning.objects.selection import check_request
    from wdrip.store.backups import list_backed_up_clusters
    from wdrip.store.dumps import open_dump

    cluster = host or name
    request = FindRequest(
        cluster=cluster,
        source="" if cluster == name else name,
        date=date,
        at=at,
        namespace=namespace,
        resources=resources,
        selector=selector,
    )
    check_request(request)
    with create_file(path) as file, open_session() as session:
        if (
            not host
            and find_record(session.bucket, name) is None
            and name in list_backed_up_clusters(session.bucket)
        ):
            remedy = "name a running cluster whose network can host the sandbox"
            raise InvalidInput("--on", f"is missing, and cluster `{name}` is deleted", remedy)
        backup = session.start(FIND_WORKFLOW, "export", request, FoundBackup, running=False).result()
        for note in backup.notes:
            log(f"note: {note}")
        with open_dump(session.provider, session.bucket, backup.dump) as dump:
            written, omitted, warnings = write_objects(dump, request, file)
    for warning in warnings:
        log(f"warning: {warning}")
    for reason, count in omitted.items():
        log(f"left out: {count} ({reason})")
    secrets = f" (Secrets, with their values: {written['secrets']})" if written["secrets"] else ""
    origin = backup.origin if backup.dump.point else f"backup [{backup.dump.date}]"
    log(f"write objects of {origin} of cluster [{name}] to file [{path}]: {written.total()}{secrets}")
    return DONE


async def _back_up(name: str, wait: bool, output: str) -> int:
    from starters.client.backup import begin_backup, request_backup
    from wdrip.models.backup.requests import BackupRequest

    client, ref = await _connect_to_cluster(name)
    log(f"take a backup of cluster [{name}]")
    request = BackupRequest(
        cluster=name, reason="by hand", requested_by=getpass.getuser(), **ref.model_dump()
    )
    if not wait:
        await begin_backup(client, request)
        log(f"check its result with command:  [ wdrip get -r backup {name} ]")
        return DONE
    _print_backup(await request_backup(client, request), output)
    return DONE


async def _verify(name: str, date: str, output: str) -> int:
    from starters.client.backup import request_verify
    from starters.view.backups import describe_drill
    from wdrip.models.backup.requests import VerifyRequest

    client, ref = await _connect_to_cluster(name, date)
    log(f"restore {f'backup [{date}]' if date else 'the newest backup'} of cluster [{name}] as a drill")
    request = VerifyRequest(cluster=name, reason="by hand", date=date, **ref.model_dump())
    verified = await request_verify(client, request)
    if verified.mended:
        log(f"warning: {verified.mended}; the index was rebuilt from the backups' own entries")
    entry = verified.entry
    _print_backup(entry, output)
    if not entry.good:
        raise PermanentError(f"backup {entry.date} of {name} is bad: {entry.rejection}")
    log(describe_drill(entry))
    if proof := entry.delta_proof:
        if proof.failed:
            raise PermanentError(proof.describe())
        log(f"warning: {proof.describe()}" if proof.reason else proof.describe())
    return DONE


async def _run_full_drill(name: str, date: str, output: str) -> int:
    from starters.client.backup import request_full_drill
    from starters.view.status import describe_verdict
    from wdrip.models.sandbox.drill import FullDrillRequest

    client, ref = await _connect_to_cluster(name, date)
    backup = f"backup [{date}]" if date else "the newest good backup"
    log(f"recover {backup} of cluster [{name}] on an isolated machine, as a full drill")
    request = FullDrillRequest(cluster=name, reason="by hand", date=date, **ref.model_dump())
    result = await request_full_drill(client, request)
    if output not in TABLES:
        print(format_document("FullDrill", result.model_dump(mode="json"), output))
    if not result.ok:
        raise PermanentError(f"the full drill of {name} {describe_verdict(result)}")
    if output in TABLES:
        print(escape_controls(f"the full drill {describe_verdict(result)}"))
    return DONE


def _print_backup(entry: "BackupEntry", output: str) -> None:
    from starters.view.backups import backup_table

    if output in TABLES:
        print(backup_table([entry], output=output))
    else:
        print(format_document("Backup", entry.model_dump(mode="json", by_alias=True), output))


async def _connect_to_cluster(name: str, date: str = "") -> "tuple[Client, OwnedRef]":
    """Return a Temporal client and a reference to the cluster.

    Raises InvalidInput if no worker runs, or the cluster is missing, is not Running or has no backup of
    `date`.
    """
    from starters.client.backup_index import require_backup
    from starters.client.runs import read_owned_ref
    from starters.client.session import load_config, open_bucket, require_running
    from starters.client.temporal import connect_with_worker

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    record = await asyncio.to_thread(lambda: require_running(bucket, name))
    if date:
        await asyncio.to_thread(lambda: require_backup(bucket, name, date))
    return client, await read_owned_ref(client, provider, record)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
