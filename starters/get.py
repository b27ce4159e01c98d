"""`wdrip get`: the clusters in the bucket's index, all details of one, or a kubeconfig for it."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING

import click

from starters.client.kubeconfig import write_kubeconfig
from starters.client.session import NO_CLUSTERS, list_records, load_config, open_bucket, require_record
from starters.runtime.commands import find_similar, unknown_word_error
from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import Duration, backup_option, context_option, name_argument, output_option
from starters.view.documents import TABLES, format_document, format_list
from starters.view.resources import addon_table, cluster_item, cluster_table, package_table
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.process_exit import exit_process
from wdrip.security.access import KubeconfigUser

if TYPE_CHECKING:
    from starters.client.management import ManagementState
    from wdrip.clients.oss import Bucket
    from wdrip.models.backup.index import BackupIndex
    from wdrip.security.public_facts import Authority

_ALIASES = {
    "clusters": "cluster",
    "backups": "backup",
    "certificate": "certificates",
    "operation": "operations",
    "package": "packages",
}
_RESOURCES = ("cluster", "kubeconfig", "backup", "certificates", "etcd", "operations", "packages")


class _Resource(click.Choice[str]):
    """A choice of resource that also accepts the plural or singular form."""

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return super().convert(_ALIASES.get(value, value), param, ctx)


class _GetCommand(click.Command):
    """Also accepts the resource first, as kubectl does: `get backups NAME`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Treat a leading resource name as --resource. A cluster with such a name needs `-n`."""
        for index, word in enumerate(args):
            # The word must be the first positional argument, not an option's value.
            if word in (*_RESOURCES, *_ALIASES) and self._positionals(ctx, args[: index + 1]) == [word]:
                return super().parse_args(ctx, ["--resource", word, *args[:index], *args[index + 1 :]])
        positionals = self._positionals(ctx, args)
        if len(positionals) > 1:
            similar = find_similar(positionals[0], _RESOURCES)
            raise unknown_word_error("resource", positionals[0], similar and f"get {similar}", ctx)
        return super().parse_args(ctx, args)

    def _positionals(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Return the positional arguments; none if the options are invalid."""
        try:
            options, more, _ = self.make_parser(ctx).parse_args(list(args))
        except click.UsageError:
            return []
        first = options.get("argument")
        return [first, *more] if isinstance(first, str) else []


@click.command(name="get", cls=_GetCommand)
@name_argument(required=False, help="The cluster's name (`clusterid`); without it all clusters are listed.")
@click.option("-r", "--resource", type=_Resource(_RESOURCES), default="cluster", show_default=True,
              help="The resource to show.")  # fmt: skip
@backup_option("all are listed")
@click.option(
    "--since",
    default="",
    metavar="TIME",
    help="Show operations since TIME: 8h, 7d or 2026-01-31+08:00. Add the zone, except on a UTC host.",
)
@output_option(*TABLES, "yaml", "json", "config")
@click.option(
    "-w", "--write", "path", metavar="FILE", help="File to write the kubeconfig to; `-` is standard output."
)
@click.option("--merge", is_flag=True, help="Keep the file's other entries, and switch its current context.")
@click.option(
    "--ttl", type=Duration(), metavar="TIME", help="Lifetime of the kubeconfig, e.g. 8h; by default a day."
)
@click.option("--user", metavar="NAME", help="User of the kubeconfig; by default `kubernetes-admin`.")
@click.option(
    "--group",
    "groups",
    metavar="NAME",
    multiple=True,
    help="A group of the user; an administrator's is `system:masters`.",
)
@context_option
def command(
    name: str | None,
    resource: str,
    date: str,
    since: str,
    output: str,
    path: str | None,
    merge: bool,
    ttl: timedelta | None,
    user: str | None,
    groups: tuple[str, ...],
) -> int:
    """List clusters with their endpoints, show one in full, list its backups, or write its kubeconfig.

    `-r packages` lists the software packages in the bucket, which all clusters share. A resource may also
    come first: `wdrip get backups NAME`. In the STATUS column, `not kept` marks an unmanaged cluster, and
    `kept?` one for which that is unknown; a warning says why and what to do. `-o config` prints a
    cluster's present configuration as a file for `wdrip apply`.
    """
    if output == "config" and (resource != "cluster" or name is None):
        raise InvalidInput(
            "--output", "`config` is the file of one cluster", "write `wdrip get NAME -o config`"
        )
    config = load_config()
    provider = config.provider()
    if since and resource != "operations":
        raise InvalidInput("--since", "applies only to operations", "add `-r operations`")
    if resource == "kubeconfig":
        # A named user must not get the administrator's groups by default.
        default_groups = () if user else KubeconfigUser.groups
        holder = KubeconfigUser(
            user or KubeconfigUser.user, groups or default_groups, ttl or KubeconfigUser.lifetime
        )
        write_kubeconfig(provider, name, path, merge, holder)
    elif date and resource != "backup":
        raise InvalidInput("--backup", "only a backup has a date", "add `-r backup`")
    elif path or merge or ttl or user or groups:
        problem = "only a kubeconfig has --write, --merge, --ttl, --user and --group"
        raise InvalidInput("--resource", problem, "add `-r kubeconfig`")
    elif resource == "packages":
        _show_packages(provider, name, output)
    elif resource == "backup":
        _show_backups(provider, name, date, output)
    elif resource == "operations":
        _show_operations(config, provider, name, since, output)
    elif resource == "certificates":
        _show_certificates(provider, name, output)
    elif resource == "etcd":
        _show_etcd(config, provider, name, output)
    elif output == "config" and name is not None:
        _show_config(provider, name)
    else:
        _show_clusters(config, provider, name, output)
    return DONE


def _show_clusters(config: WdripConfig, provider: Provider, name: str | None, output: str) -> None:
    """Print one cluster or all, and report those that are unmanaged, paused or down."""
    bucket = open_bucket(provider)
    if name is None:
        records, not_understood = list_records(bucket)
    else:
        records, not_understood = [require_record(bucket, name)], {}
    with ThreadPoolExecutor() as pool:
        # The threads read the bucket while this one asks Temporal.
        outages = pool.map(partial(_api_down_since, bucket), records)
        management = _read_management(config, bucket, records)
        down = {record.name: since for record, since in zip(records, outages, strict=True) if since}
    if output in TABLES:
        print(cluster_table(records, management, not_understood, output))
        if not records and not not_understood:
            log(NO_CLUSTERS)
    elif name is not None:
        print(
            format_document("Cluster", cluster_item(records[0], management.get(name), down.get(name)), output)
        )
    else:
        items = [
            cluster_item(record, management.get(record.name), down.get(record.name)) for record in records
        ]
        items += [{"name": cluster, "notUnderstood": why} for cluster, why in not_understood.items()]
        print(format_list("Cluster", items, output))
    _log_cluster_warnings(records, management, down)


def _log_cluster_warnings(
    records: Sequence[ClusterRecord],
    management: "Mapping[str, ManagementState]",
    down: Mapping[str, datetime],
) -> None:
    for state in management.values():
        if state.detail:
            log(f"warning: {state.detail}")
    for record in records:
        if pause := record.pause_at(datetime.now(UTC)):
            log(f"note: {record.name} is {pause.describe()}")
    for cluster, since in down.items():
        moment = f"{since.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        log(
            f"warning: the API server of {cluster} has been down since {moment}, "
            f"and its phase and machines are shown as last recorded; see `wdrip status {cluster}`"
        )


def _show_config(provider: Provider, name: str) -> None:
    from starters.view.config import format_config, present_config

    record = require_record(open_bucket(provider), name)
    print(format_config(present_config(record)))
    if record.change and record.change.is_active:
        log(f"warning: a change is running ({record.change.summary}), so the file may show only part of it")


def _api_down_since(bucket: "Bucket", record: ClusterRecord) -> datetime | None:
    """Return when the API server went down; None if it is up or the last observation is unreadable."""
    from starters.client.last_seen import assess_freshness, read_memory

    try:
        stored = read_memory(bucket, record) if record.phase is Phase.RUNNING else None
    except WdripError:
        return None
    if stored is None:
        return None
    return assess_freshness(
        record, stored.memory, stored.at, datetime.now(UTC), observing=True
    ).api_down_since


def _read_management(
    config: WdripConfig, bucket: "Bucket", records: Sequence[ClusterRecord]
) -> "Mapping[str, ManagementState]":
    if not records:
        return {}
    import asyncio

    from starters.client.management import connect_or_explain, describe_other_owner, observe_management

    async def observe() -> "Mapping[str, ManagementState]":
        return await observe_management(
            await connect_or_explain(config), records, partial(describe_other_owner, config, bucket)
        )

    return asyncio.run(observe())


def _show_backups(provider: Provider, name: str | None, date: str, output: str) -> None:
    """Print the cluster's backups, or the details of the backup of `date`."""
    if name is None:
        raise InvalidInput("--name", "backups belong to one cluster", "add `-n NAME`")
    from starters.client.backup_index import read_backup_details, read_backups

    bucket = open_bucket(provider)
    index = read_backups(bucket, name)
    _warn_of_backup_buckets(provider, bucket, index)
    if date:
        details = read_backup_details(bucket, index, name, date)
        print(format_document("Backup", details, "yaml" if output in TABLES else output))
    else:
        _list_backups(bucket, index, name, output)


def _warn_of_backup_buckets(provider: Provider, bucket: "Bucket", index: "BackupIndex") -> None:
    """Check the settings of the bucket, and of the bucket that has the newest second copy."""
    from starters.client.backup_index import warn_of_bucket_settings
    from wdrip.store.second_copies import second_bucket

    warn_of_bucket_settings(bucket)
    copy = next((entry.second_copy for entry in index.entries if entry.second_copy), None)
    if copy is not None:
        warn_of_bucket_settings(second_bucket(provider, copy.bucket, copy.region))


def _list_backups(bucket: "Bucket", index: "BackupIndex", name: str, output: str) -> None:
    """Print the backups, and the state of the continuous backup."""
    from starters.client.backup_index import report_recording
    from starters.view.backups import backup_table, describe_recording

    recording = report_recording(bucket, index)
    # Snapshots that are retained only for point-in-time recovery are listed separately.
    entries = [entry for entry in index.entries if not entry.base_only]
    base_dates = [entry.date for entry in index.entries if entry.base_only]
    if output in TABLES:
        print(backup_table(entries, name, index.not_understood, output))
        # These lines go to stderr, because scripts read the table's rows.
        for line in describe_recording(recording) if recording else ():
            log(line)
        if base_dates:
            log(f"also retained, as base snapshots: {', '.join(base_dates)}")
        return
    items: list[Mapping[str, object]] = [entry.model_dump(mode="json", by_alias=True) for entry in entries]
    items += [{"name": name, "date": date, "notUnderstood": True} for date in index.not_understood]
    list_fields: dict[str, object] = {}
    if recording:
        list_fields["continuous_backup"] = {**recording.model_dump(mode="json"), "base_snapshots": base_dates}
    print(format_list("Backup", items, output, list_fields))


def _show_certificates(provider: Provider, name: str | None, output: str) -> None:
    if name is None:
        raise InvalidInput("--name", "certificates belong to one cluster", "add `-n NAME`")
    from starters.client.last_seen import read_memory
    from starters.view.resources import certificate_rows, certificate_table
    from starters.view.rotation import authority_item, describe_authority, describe_phase
    from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting

    bucket, now = open_bucket(provider), datetime.now(UTC)
    record = require_record(bucket, name)
    stored, authorities = read_memory(bucket, record), _read_authorities(provider, bucket, name)
    certificates = stored.memory.certificates if stored else {}
    rows = certificate_rows(certificates)
    if output in TABLES:
        print(certificate_table(rows, now, output), flush=True)
        # These lines go to stderr, because scripts read the table's rows.
        for authority in authorities or ():
            log(describe_authority(authority, now))
        if record.rotation:
            next_step = describe_interruption(record) or describe_waiting(record)
            log(describe_phase(record.rotation.phase, record.rotation.since, next_step))
    else:
        fields = {
            "authorities": None if authorities is None else [authority_item(one, now) for one in authorities],
            "rotation": record.rotation
            and record.rotation.model_dump(mode="json", include={"phase", "since"}),
        }
        print(format_list("Certificate", rows, output, fields))
    if not rows:
        log(f"the masters of {name} have not reported their certificates yet; they do so once a day")
    else:
        read = min(report.read for report in certificates.values())
        log(f"the masters reported these certificates at {read.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ} or later")


def _read_authorities(provider: Provider, bucket: "Bucket", name: str) -> "list[Authority] | None":
    """Return the trusted CAs, or warn and return None: the other certificates need no encryption key."""
    from wdrip.security.bundle import SecretsBundle
    from wdrip.security.encryption import decrypt_object, load_key
    from wdrip.security.public_facts import list_authorities

    key = names.secrets_key(name)
    problem = f"the bucket has no {key}"
    try:
        if encrypted := bucket.get(key):
            bundle = SecretsBundle.from_bytes(decrypt_object(encrypted, load_key(provider), key))
            return list_authorities(bundle)
    except (WdripError, ValueError) as error:
        problem = str(error)
    log(f"warning: the CAs cannot be shown: {problem}")
    return None


def _show_etcd(config: WdripConfig, provider: Provider, name: str | None, output: str) -> None:
    """Print etcd's members as they were last observed, and when that was."""
    if name is None:
        raise InvalidInput("--name", "etcd belongs to one cluster", "add `-n NAME`")
    from starters.client.last_seen import assess_freshness, read_memory
    from starters.view.resources import member_items, member_table
    from starters.view.status_table import describe_age
    from wdrip.models.reconcile.memory import Memory

    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    stored = read_memory(bucket, record)
    memory = stored.memory if stored else Memory()
    now = datetime.now(UTC)
    observing = all(state.managed for state in _read_management(config, bucket, [record]).values())
    seen = assess_freshness(record, memory, stored.at if stored else None, now, observing=observing)
    if output in TABLES:
        print(member_table(memory, output, seen))
    else:
        print(format_list("EtcdMember", member_items(memory, seen), output))
    if not memory.last_members:
        log(f"the masters of {name} have not listed etcd's members yet")
    elif seen.members_stale:
        log(f"warning: the members were {describe_age(seen.members_seen, now)}; see `wdrip status {name}`")
    elif memory.members_read:
        log(f"the masters listed these members at {memory.members_read.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}")


def _show_packages(provider: Provider, name: str | None, output: str) -> None:
    if name is not None:
        raise InvalidInput("--name", "packages are shared by all clusters", "leave it out")
    from activities.store.packages import read_package_index

    index = read_package_index(open_bucket(provider))
    if output in TABLES:
        print(package_table(index, output))
        if index.addons:
            print(f"\n{addon_table(index, output)}")
        if not index.packages:
            log("the bucket has no package; build one with `wdrip build --upload`")
    else:
        items: list[Mapping[str, object]] = [entry.model_dump(mode="json") for entry in index.packages]
        items += [entry.model_dump(mode="json") for entry in index.addons]
        items += index.not_understood
        print(format_list("Package", items, output))


def _show_operations(
    config: WdripConfig, provider: Provider, name: str | None, since: str, output: str
) -> None:
    if name is None:
        raise InvalidInput("--name", "operations belong to one cluster", "add `-n NAME`")
    from starters.view.operations import show_operations

    show_operations(config, provider, name, since, output)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
