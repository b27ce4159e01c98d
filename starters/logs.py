"""`wdrip logs`: the stored output of scripts that failed on a cluster's machines."""

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import complete_names, context_option, output_option, resolve_name
from starters.view.documents import TABLES, format_list
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="logs")
@click.argument("first", metavar="NAME", required=False, shell_complete=complete_names)
@click.argument("operation", required=False)
@click.option(
    "-n", "--name", metavar="NAME", help="The cluster's name (`clusterid`).", shell_complete=complete_names
)
@click.option("-l", "--list", "listed", is_flag=True, help="List the logs instead of printing them.")
@output_option()
@context_option
def command(first: str | None, operation: str | None, name: str | None, listed: bool, output: str) -> int:
    """Print the log of an operation that failed on a machine; by default the latest.

    OPERATION is one of: a log ID from a failure message or from --list; a script such as `join-worker`, for
    its latest log; `create` or an operation of `wdrip get -r operations` such as `recover`, for all logs of
    its latest run that has any. Only the last form needs Temporal.
    """
    from starters.client.logs import find_logs, list_logs
    from starters.client.session import load_config, open_bucket, require_record
    from starters.view.operations import log_items, log_table, print_logs

    if name and not operation and first != name:
        # With -n, a single argument is the operation.
        first, operation = None, first
    name = resolve_name(first, name)
    if output not in TABLES and not listed:
        raise InvalidInput("--output", "a log is plain text", "add --list, or omit --output")
    config = load_config()
    bucket = open_bucket(config.provider())
    logs = list_logs(bucket, name)
    if not logs:
        require_record(bucket, name)  # Raises if the reason is that there is no such cluster.
    if operation:
        logs = find_logs(config, bucket, name, logs, operation)
    if not listed:
        print_logs(config.provider(), bucket, logs if operation else logs[-1:])
    elif output in TABLES:
        print(log_table(logs, output))
    else:
        print(format_list("Log", log_items(logs), output))
    if not logs:
        log(f"cluster {name} has no logs, because logs are stored only when a script fails on a machine")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
