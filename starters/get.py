"""`wdrip get`: the clusters in the bucket's index, all details of one, or a kubeconfig for it."""

from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.client.session import (
    NO_CLUSTERS,
    NOT_UNDERSTOOD,
    list_records,
    load_config,
    open_bucket,
    require_record,
)
from starters.log import log
from starters.options import Duration, backup_date, cluster_name, in_context, output
from starters.run import DONE, run
from starters.suggestions import nearest, unknown
from starters.view.documents import TABLES, document, listing
from starters.view.tables import table
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.base.version import parse_version
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.process_exit import exit_process
from wdrip.security.kubeconfig_user import KubeconfigUser

if TYPE_CHECKING:
    from starters.client.management import Keeping
    from wdrip.clients.oss import Bucket
    from wdrip.models.package import PackageIndex

ROLES = (names.ROLE_MASTER, names.ROLE_WORKER)
_PLURALS = {
    "clusters": "cluster",
    "backups": "backup",
    "certificate": "certificates",
    "operation": "operations",
    "package": "packages",
}
_RESOURCES = ("cluster", "kubeconfig", "backup", "certificates", "etcd", "operations", "packages")


class _Resource(click.Choice[str]):
    """A resource, also in the plural."""

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """The resource's own name."""
        return super().convert(_PLURALS.get(value, value), param, ctx)


class _Get(click.Command):
    """Takes the resource as kubectl does, too: `get backups NAME`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """The first word that is no option may be a resource; a cluster of such a name needs `-n`."""
        for index, word in enumerate(args):
            if word in (*_RESOURCES, *_PLURALS) and self._words(ctx, args[: index + 1]) == [word]:
                return super().parse_args(ctx, ["--resource", word, *args[:index], *args[index + 1 :]])
        words = self._words(ctx, args)
        if len(words) > 1:
            near = nearest(words[0], _RESOURCES)
            raise unknown("resource", words[0], near and f"get {near}", ctx)
        return super().parse_args(ctx, args)

    def _words(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Those that are neither an option nor an option's value; none when the options are wrong."""
        try:
            options, more, _ = self.make_parser(ctx).parse_args(list(args))
        except click.UsageError:
            return []
        first = options.get("argument")
        return [first, *more] if isinstance(first, str) else []


@click.command(name="get", cls=_Get)
@cluster_name(required=False, help="The cluster's name (`clusterid`); without it all clusters are listed.")
@click.option("-r", "--resource", type=_Resource(_RESOURCES), default="cluster", show_default=True,
              help="What to get of the cluster, or `packages`.")  # fmt: skip
@backup_date("all are listed")
@output()
@click.option(
    "-w", "--write", "path", metavar="FILE", help="File to write the kubeconfig to; `-` is standard output."
)
@click.option("--merge", is_flag=True, help="Merge into the file instead of replacing it.")
@click.option(
    "--ttl",
    type=Duration(),
    metavar="TIME",
    help="Lifetime of the kubeconfig, e.g. 8h; by default a day.",
)
@click.option("--user", metavar="NAME", help="User of the kubeconfig; by default `kubernetes-admin`.")
@click.option(
    "--group",
    "groups",
    metavar="NAME",
    multiple=True,
    help="A group of the user; an administrator's is `system:masters`.",
)
@in_context
def command(
    name: str | None,
    resource: str,
    date: str,
    output: str,
    path: str | None,
    merge: bool,
    ttl: timedelta | None,
    user: str | None,
    groups: tuple[str, ...],
) -> int:
    """List clusters with their endpoints, show one in full, list its backups, or write its kubeconfig.

    `-r packages` lists the software packages in the bucket, which serve every cluster. A resource may also
    come first: `wdrip get backups NAME`.
    """
    config = load_config()
    provider = config.provider()
    if resource == "kubeconfig":
        holder = KubeconfigUser(
            user or KubeconfigUser.user,
            groups or (() if user else KubeconfigUser.groups),
            ttl or KubeconfigUser.lifetime,
        )
        _write_kubeconfig(provider, name, path, merge, holder)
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
        _show_operations(config, provider, name, output)
    elif resource == "certificates":
        _show_certificates(provider, name, output)
    elif resource == "etcd":
        _show_etcd(config, provider, name, output)
    else:
        _show_clusters(config, provider, name, output)
    return DONE


def _show_clusters(config: WdripConfig, provider: Provider, name: str | None, output: str) -> None:
    bucket = open_bucket(provider)
    if name is None:
        records, not_understood = list_records(bucket)
    else:
        records, not_understood = [require_record(bucket, name)], {}
    with ThreadPoolExecutor() as pool:
        outages = pool.map(partial(_api_down_since, bucket), records)
        keeping = _look_whether_kept(config, bucket, records)
        down = {record.name: since for record, since in zip(records, outages, strict=True) if since}
    if output in TABLES:
        print(_table(records, keeping, not_understood, output))
        if not records and not not_understood:
            log(NO_CLUSTERS)
    elif name is not None:
        print(document("Cluster", _shown(records[0], keeping.get(name), down.get(name)), output))
    else:
        shown = [_shown(each, keeping.get(each.name), down.get(each.name)) for each in records]
        shown += [{"name": each, "notUnderstood": why} for each, why in not_understood.items()]
        print(listing("Cluster", shown, output))
    for each in keeping.values():
        if each.detail:
            log(f"warning: {each.detail}")
    for cluster, since in down.items():
        moment = f"{since.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        log(
            f"warning: the API server of {cluster} has been down since {moment}, "
            f"and its phase and machines are shown as last recorded; see `wdrip status {cluster}`"
        )


def _api_down_since(bucket: "Bucket", record: ClusterRecord) -> datetime | None:
    """By the last observation; None also if that cannot be read, since a list needs only the index."""
    from starters.client.last_seen import last_seen, read_memory

    try:
        stored = read_memory(bucket, record) if record.phase is Phase.RUNNING else None
    except WdripError:
        return None
    if stored is None:
        return None
    return last_seen(record, stored.memory, stored.at, datetime.now(UTC), observing=True).api_down_since


def _look_whether_kept(
    config: WdripConfig, bucket: "Bucket", records: Sequence[ClusterRecord]
) -> "Mapping[str, Keeping]":
    if not records:
        return {}
    import asyncio

    from starters.client.management import look, owner_elsewhere, service_or_why

    async def look_at_all() -> "Mapping[str, Keeping]":
        return await look(await service_or_why(config), records, partial(owner_elsewhere, config, bucket))

    return asyncio.run(look_at_all())


def _shown(
    record: ClusterRecord, keeping: "Keeping | None", down_since: datetime | None
) -> Mapping[str, object]:
    """The index entry, and whether the cluster is kept: null when that is unknown or not needed."""
    kept = {"kept": keeping.kept if keeping else None, "keptDetail": keeping.detail if keeping else ""}
    down = {"apiServerDownSince": down_since.isoformat()} if down_since else {}
    return {**record.model_dump(mode="json", by_alias=True), **kept, **down}


def _show_backups(provider: Provider, name: str | None, date: str, output: str) -> None:
    if name is None:
        raise InvalidInput("--name", "backups belong to one cluster", "add `-n NAME`")
    from starters.view.backups import backup_page, backup_table, read_backups, warn_of_settings
    from wdrip.clients.second_copies import second_bucket

    bucket = open_bucket(provider)
    index = read_backups(bucket, name)
    warn_of_settings(bucket)
    copy = next((each.second_copy for each in index.entries if each.second_copy), None)
    if copy is not None:
        warn_of_settings(second_bucket(provider, copy.bucket, copy.region))
    if date:
        page = backup_page(bucket, index, name, date)
        shown_as = "yaml" if output in TABLES else output
        print(document("Backup", page, shown_as))
    elif output in TABLES:
        print(backup_table(index.entries, name, index.not_understood, output))
    else:
        shown: list[Mapping[str, object]] = [
            entry.model_dump(mode="json", by_alias=True) for entry in index.entries
        ]
        shown += [{"name": name, "date": date, "notUnderstood": True} for date in index.not_understood]
        print(listing("Backup", shown, output))


def _show_certificates(provider: Provider, name: str | None, output: str) -> None:
    if name is None:
        raise InvalidInput("--name", "certificates belong to one cluster", "add `-n NAME`")
    from starters.client.last_seen import read_memory
    from starters.view.certificates import certificate_rows, certificate_table

    bucket = open_bucket(provider)
    memory = read_memory(bucket, require_record(bucket, name))
    certificates = memory.memory.certificates if memory else {}
    rows = certificate_rows(certificates)
    if output in TABLES:
        print(certificate_table(rows, datetime.now(UTC), output))
    else:
        print(listing("Certificate", rows, output))
    if not rows:
        log(f"the masters of {name} have not reported their certificates yet; they do so once a day")
    else:
        read = min(each.read for each in certificates.values())
        log(f"as the masters reported them at {read.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ} or later")


def _show_etcd(config: WdripConfig, provider: Provider, name: str | None, output: str) -> None:
    if name is None:
        raise InvalidInput("--name", "etcd belongs to one cluster", "add `-n NAME`")
    from starters.client.last_seen import last_seen, read_memory
    from starters.view.ages import remembered
    from starters.view.etcd import member_items, member_table
    from wdrip.models.reconcile.memory import Memory

    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    kept = read_memory(bucket, record)
    memory, now = kept.memory if kept else Memory(), datetime.now(UTC)
    observing = all(each.kept for each in _look_whether_kept(config, bucket, [record]).values())
    seen = last_seen(record, memory, kept.at if kept else None, now, observing=observing)
    if output in TABLES:
        print(member_table(memory, output, seen))
    else:
        print(listing("EtcdMember", member_items(memory, seen), output))
    if not memory.last_members:
        log(f"the masters of {name} have not listed etcd's members yet")
    elif seen.members_remembered:
        log(f"warning: the members are {remembered(seen.members_seen, now)}; see `wdrip status {name}`")
    elif memory.members_read:
        log(f"as the masters listed them at {memory.members_read.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}")


def _show_packages(provider: Provider, name: str | None, output: str) -> None:
    if name is not None:
        raise InvalidInput("--name", "packages belong to no cluster", "leave it out")
    from activities.store.packages import read_package_index

    index = read_package_index(open_bucket(provider))
    if output in TABLES:
        print(_package_table(index, output))
        if index.addons:
            print(f"\n{_addon_table(index, output)}")
        if not index.packages:
            log("the bucket has no package; make one with `wdrip build --upload`")
    else:
        shown: list[Mapping[str, object]] = [entry.model_dump(mode="json") for entry in index.packages]
        shown += [entry.model_dump(mode="json") for entry in index.addons]
        shown += index.not_understood
        print(listing("Package", shown, output))


def _package_table(index: "PackageIndex", output: str) -> str:
    head = ("KUBERNETES", "ETCD", "CONTAINERD", "RUNC", "CNI", "COREDNS", "FROM", "SIZE", "NAME")
    rows = []
    for entry in sorted(index.packages, key=lambda each: parse_version(each.versions.kubernetes)):
        has = entry.versions
        size = f"{entry.size / 1e6:.0f} MB"
        programs = (has.kubernetes, has.etcd, has.containerd, has.runc, has.cni, has.coredns or "-")
        rows.append((*programs, entry.origin, size, entry.name))
    rows += [("-", "-", "-", "-", "-", "-", "-", "-", NOT_UNDERSTOOD)] * len(index.not_understood)
    return table(head, rows, output)


def _addon_table(index: "PackageIndex", output: str) -> str:
    rows = [(each.version, f"{each.size / 1e6:.0f} MB", each.name) for each in index.addons]
    return table(("VERSION", "SIZE", "ADD-ON"), rows, output)


def _table(
    records: Iterable[ClusterRecord],
    keeping: "Mapping[str, Keeping]",
    not_understood: Iterable[str],
    output: str,
) -> str:
    """Columns of the guide, NAME and ENDPOINT as public/private, then the cluster's phase."""
    head = ("NAME", "ENDPOINT", "STATUS", "VERSION", "MASTERS", "WORKERS", "REGION", "CREATED")
    rows = [
        (
            each.name,
            f"{each.endpoints.public or '-'}/{each.endpoints.private or '-'}",
            _phase_in_words(each, keeping),
            (each.actual or each.asked).kubernetes,
            *(str(sum(machine.role == role for machine in each.machines)) for role in ROLES),
            each.region,
            each.created.strftime("%Y-%m-%dT%H:%M:%SZ"),
        )
        for each in records
    ]
    rows += [(each, "-/-", NOT_UNDERSTOOD, "-", "-", "-", "-", "-") for each in not_understood]
    shown = len(head) if output == "wide" else 3
    return table(head[:shown], [row[:shown] for row in rows], output)


def _phase_in_words(record: ClusterRecord, keeping: "Mapping[str, Keeping]") -> str:
    found = keeping.get(record.name)
    if found is None or found.kept:
        return record.phase
    return f"{record.phase}, not kept" if found.kept is False else f"{record.phase}, kept?"


def _show_operations(config: WdripConfig, provider: Provider, name: str | None, output: str) -> None:
    if name is None:
        raise InvalidInput("--name", "operations belong to one cluster", "add `-n NAME`")
    import asyncio
    import heapq

    from starters.client.logs import logs_by_operation
    from starters.client.operations import ask_operations
    from starters.view.operations import operations_table, read_comparisons

    answer = asyncio.run(ask_operations(config, name))
    bucket, folder = open_bucket(provider), names.logs_folder(name, answer.uid)
    compared = read_comparisons(bucket, name, answer.uid)
    operations = list(heapq.merge(answer.operations, compared, key=lambda each: each.started))
    logs = logs_by_operation(operations, (each.key for each in bucket.list(folder)))
    if output in TABLES:
        print(operations_table(operations, logs, output))
        if not answer.operations:
            log(f"wdrip has changed nothing since the create, which `wdrip watch -n {name}` shows")
    else:
        shown = [
            {**each.model_dump(mode="json", by_alias=True), "logs": keys}
            for each, keys in zip(operations, logs, strict=True)
        ]
        print(listing("Operation", shown, output))


def _write_kubeconfig(
    provider: Provider, name: str | None, path: str | None, merge: bool, holder: KubeconfigUser
) -> None:
    if name is None:
        raise InvalidInput("--name", "a kubeconfig belongs to one cluster", "add `-n NAME`")
    if path is None:
        raise InvalidInput("--write", "there is no file to write the kubeconfig to", "add `-w PATH`")
    from wdrip.security.bundle import SecretsBundle
    from wdrip.security.encryption import decrypt_object, load_key
    from wdrip.security.kubeconfig import signed_kubeconfig, to_yaml, write

    bucket = open_bucket(provider)
    record = require_record(bucket, name)
    key = names.secrets_key(name)
    sealed = bucket.get(key)
    if sealed is None or not record.endpoints.public:
        raise PermanentError(
            f"cluster {name} is {record.phase} and has no API server yet; see `wdrip watch -n {name}`"
        )
    bundle = SecretsBundle.from_bytes(decrypt_object(sealed, load_key(provider), key))
    log(f"sign kubernetes: [{name}]")
    kubeconfig = signed_kubeconfig(name, names.api_server(record.endpoints.public), bundle, holder)
    if path == "-":
        if merge:
            raise InvalidInput("--merge", "nothing can be merged into standard output", "leave it out")
        print(to_yaml(kubeconfig), end="")
        return
    target = Path(path).expanduser()
    try:
        write(target, kubeconfig, merge=merge)
    except OSError as error:
        problem = f"{target} cannot be written ({error.strerror})"
        raise InvalidInput("--write", problem, "name another file") from error
    log(f"write kubeconfig to file [{target}]")


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip get")


if __name__ == "__main__":
    exit_process(main())
