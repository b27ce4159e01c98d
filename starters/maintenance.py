"""`wdrip maintenance`: show or set a cluster's maintenance windows."""

import asyncio
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument
from wdrip.errors import InvalidInput, SeveralInvalid
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.config.maintenance import MaintenanceWindow

_FLAGS = {"schedule": "--schedule", "duration": "--duration", "timeZone": "--time-zone"}


@click.command(name="maintenance")
@name_argument()
@click.option(
    "--schedule",
    "schedules",
    metavar="CRON",
    multiple=True,
    help="When a window opens, e.g. '0 2 * * 6'. Repeat it for several; they replace all windows.",
)
@click.option("--duration", metavar="TIME", help="Length of each window, 30m to 7d; by default 4h.")
@click.option("--time-zone", metavar="ZONE", help="Time zone, e.g. Asia/Shanghai; by default UTC.")
@click.option("--off", is_flag=True, help="Remove all windows, so that work may begin at any time.")
@context_option
def command(
    name: str, schedules: tuple[str, ...], duration: str | None, time_zone: str | None, off: bool
) -> int:
    """Show or set the maintenance windows, in which non-urgent work may start.

    etcd defragmentation, early certificate renewal and replacements before the cloud's maintenance wait for a
    window. Healing and scaling never do.
    """
    from starters.client.session import load_config, open_bucket, require_record
    from starters.view.config import window_table

    if off and schedules:
        raise InvalidInput("--off", "cannot be combined with --schedule", "leave one of them out")
    if not schedules and (duration is not None or time_zone is not None):
        raise InvalidInput("--schedule", "is missing", "add e.g. `--schedule '0 2 * * 6'`")
    if off or schedules:
        from starters.client.settings import configure
        from wdrip.models.cluster.settings import Settings

        windows = _parse_windows(schedules, {"duration": duration, "timeZone": time_zone})
        asyncio.run(configure(name, Settings(maintenance_windows=windows)))
    else:
        windows = require_record(open_bucket(load_config().provider()), name).config.maintenance_windows
    if windows:
        print(window_table(windows))
    else:
        log(f"cluster {name} has no maintenance window: work may begin at any time")
    return DONE


def _parse_windows(schedules: tuple[str, ...], shared: dict[str, str | None]) -> "list[MaintenanceWindow]":
    """Return a window for each cron schedule. `shared` has the duration and time zone of all of them."""
    from wdrip.models.base.parsing import read_document
    from wdrip.models.config.maintenance import MAX_WINDOWS, MaintenanceWindow, find_reversed_offset

    if len(schedules) > MAX_WINDOWS:
        raise InvalidInput(
            "--schedule", f"is given more than {MAX_WINDOWS} times", "use lists such as `1,3,5`"
        )
    given = {key: value for key, value in shared.items() if value is not None}
    if problem_and_remedy := find_reversed_offset(given.get("timeZone", "")):
        raise InvalidInput("--time-zone", *problem_and_remedy)
    try:
        return [read_document(MaintenanceWindow, {"schedule": schedule, **given}) for schedule in schedules]
    except InvalidInput as error:
        first = error.each[0] if isinstance(error, SeveralInvalid) else error
        raise InvalidInput(_FLAGS.get(first.field, first.field), first.problem, first.remedy) from None


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
