"""Adds an operation that ran in a workflow of its own to the cluster's events."""

from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from wdrip import names
    from wdrip.models.cluster.operation import Operation, OperationReport
    from wdrip.models.cluster.record import ClusterKey
    from wdrip.models.reconcile.attempt import Outcome


async def record_operation(
    cluster: ClusterKey,
    what: str,
    subject: str,
    why: str,
    started: datetime,
    failure: str = "",
    *,
    note: str = "",
    by: str = "",
) -> None:
    """Signal the cluster's workflow to record a finished operation. Only warns if there is no workflow."""
    operation = Operation(
        what=what,
        subject=subject,
        why=why,
        started=started,
        finished=workflow.now(),
        outcome=Outcome.FAILED if failure else Outcome.DONE,
        detail=failure or note,
        by=by,
    )
    handle = workflow.get_external_workflow_handle(names.cluster_workflow_id(cluster.name))
    try:
        await handle.signal("record_operation", OperationReport(uid=cluster.uid, operation=operation))
    except FailureError as error:
        workflow.logger.warning("%s of %s was not recorded: %s", what, cluster.name, error)
