"""The table of a cluster's operations."""

from datetime import UTC, datetime, timedelta

from starters.client.logs import logs_by_operation
from starters.view.operations import operations_table
from wdrip import names
from wdrip.models.base.log_reference import log_command
from wdrip.models.cluster.operation import Operation
from wdrip.models.reconcile.attempt import Outcome

BEGIN = datetime(2026, 3, 1, 12, 0, 0, 500_000, tzinfo=UTC)
FOLDER = names.logs_folder("c1", "uid-1")


def test_each_operation_lists_the_logs_stored_during_it() -> None:
    joins = [
        names.log_key(FOLDER, BEGIN + timedelta(seconds=item), "join-cluster", "ab12") for item in (0, 9)
    ]
    later = names.log_key(FOLDER, BEGIN + timedelta(minutes=5), "take-snapshot", "cd34")
    failed = Operation(
        what="GrowPools",
        subject="p",
        why="2 machines are missing",
        started=BEGIN,
        finished=BEGIN + timedelta(seconds=30),
        outcome=Outcome.FAILED,
        # An excerpt has room for one.
        detail=f"it did not join; log: {log_command(joins[1])}",
    )
    succeeded = failed.model_copy(
        update={
            "started": BEGIN + timedelta(minutes=1),
            "finished": BEGIN + timedelta(minutes=2),
            "detail": "",
        }
    )
    logs = logs_by_operation([failed, succeeded], [*joins, later, f"{FOLDER}something-else"])
    assert logs == [joins, []]
    table = operations_table([failed, succeeded], logs)
    assert [table.count(log_command(key)) for key in (*joins, later)] == [1, 1, 0]
