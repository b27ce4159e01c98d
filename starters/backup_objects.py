"""`wdrip backup diff` and `wdrip backup export`: look into a backup without changing the cluster."""

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE
from starters.shared.options import (
    backup_option,
    complete_names,
    context_option,
    name_argument,
    namespace_option,
    output_option,
    require_value,
    selection_options,
)


@click.command(name="diff", short_help="list the objects that were deleted, changed and added since a backup")
@name_argument()
@backup_option("the newest that has the namespace")
@namespace_option
@output_option()
@context_option
def diff(name: str, date: str, namespace: str | None, output: str) -> int:
    """List the objects that were deleted, changed and added since a backup.

    Ignores status, leases, events and what controllers make. Names the fields that differ, never their
    values. Opens the backup in a sandbox: a machine that is billed for some minutes.
    """
    from starters.client.objects import open_session
    from starters.view.objects import print_diff
    from wdrip.models.objects.reports import BackupDiff, ChangedObject
    from wdrip.models.objects.requests import DIFF_WORKFLOW, DiffRequest, FindRequest
    from wdrip.planning.objects.selection import check_request

    request = DiffRequest(cluster=name, date=date, namespace=require_value("--namespace", namespace))
    check_request(FindRequest.of(request))
    with open_session() as session:
        result = session.start(DIFF_WORKFLOW, "diff", request, BackupDiff).result()
        for note in result.notes:
            log(f"note: {note}")
        print_diff(result, session.read(result.objects, ChangedObject), output)
    return DONE


@click.command(name="export", short_help="write objects of a backup as YAML for `kubectl apply`")
@selection_options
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
    namespace: str,
    selector: str,
    path: str,
    host: str | None,
) -> int:
    """Write objects of a backup as YAML that `kubectl apply` accepts.

    Selects as `wdrip restore` does. The file contains the values of the selected Secrets. The cluster's API
    server may be down. Opens the backup in a sandbox: a machine that is billed for some minutes.
    """
    from starters.client.export import create_file, write_objects
    from starters.client.objects import open_session
    from starters.client.session import find_record, list_backed_up_clusters
    from wdrip.errors import InvalidInput
    from wdrip.models.objects.reports import FoundBackup
    from wdrip.models.objects.requests import FIND_WORKFLOW, FindRequest
    from wdrip.planning.objects.selection import check_request
    from wdrip.store.dumps import open_dump

    cluster = host or name
    request = FindRequest(
        cluster=cluster,
        source="" if cluster == name else name,
        date=date,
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
            remedy = "name a cluster in whose network its backup can be opened"
            raise InvalidInput("--on", f"is missing, and cluster `{name}` is deleted", remedy)
        found = session.start(FIND_WORKFLOW, "export", request, FoundBackup, running=False).result()
        for note in found.notes:
            log(f"note: {note}")
        with open_dump(session.provider, session.bucket, found.dump) as dump:
            written, omitted, warnings = write_objects(dump, request, file)
    for warning in warnings:
        log(f"warning: {warning}")
    for reason, count in omitted.items():
        log(f"left out: {count} ({reason})")
    secrets = f" (Secrets, with their values: {written['secrets']})" if written["secrets"] else ""
    log(
        f"write objects of backup [{found.dump.date}] of cluster [{name}] to file [{path}]: "
        f"{written.total()}{secrets}"
    )
    return DONE
