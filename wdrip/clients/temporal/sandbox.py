"""Requests to a cluster's `Sandbox` workflow."""

import asyncio

from temporalio.client import (
    Client,
    WithStartWorkflowOperation,
    WorkflowFailureError,
    WorkflowUpdateFailedError,
    WorkflowUpdateRPCTimeoutOrCancelledError,
)
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError, RPCStatusCode

from wdrip import failures, names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump

_PAUSE_SECONDS = 1.0
_TERMINATED = "the sandbox was terminated; repeat the command"


async def request_dump(client: Client, request: DumpRequest, task_queue: str) -> ObjectDump:
    """Ask the cluster's sandbox for a dump, and open the sandbox if necessary. Safe to repeat.

    Raises InvalidInput, PermanentError or RPCError.
    """
    while True:
        start = WithStartWorkflowOperation[object, None](
            "Sandbox",
            request.cluster,
            id=names.sandbox_workflow_id(request.cluster),
            task_queue=task_queue,
            id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
            static_summary=f"Sandbox in the network of {request.cluster}",
        )
        try:
            dump: ObjectDump = await client.execute_update_with_start_workflow(
                "dump", request, start_workflow_operation=start, result_type=ObjectDump
            )
        except WorkflowUpdateFailedError as error:
            # If the sandbox was closing, try again, which opens the next one.
            if not isinstance(error.cause, ApplicationError) or error.cause.type != failures.SANDBOX_CLOSED:
                raise _translate(error.cause) from error
        except WorkflowUpdateRPCTimeoutOrCancelledError:
            # The SDK raises this for a slow server, but also when this task is cancelled.
            if (task := asyncio.current_task()) and task.cancelling():
                raise asyncio.CancelledError from None
        except RPCError as error:
            if error.status != RPCStatusCode.NOT_FOUND:
                raise
            raise PermanentError(_TERMINATED) from error
        else:
            return dump
        await asyncio.sleep(_PAUSE_SECONDS)


async def close_sandbox(client: Client, cluster: str) -> bool:
    """Close the sandbox after the requests that it has accepted, and wait until its machine is gone.

    Return False if none was open. Raises PermanentError if the machine could not be deleted, or RPCError.
    """
    try:
        run = (await client.get_workflow_handle(names.sandbox_workflow_id(cluster)).describe()).run_id
        # Signal only this run, because another request may open the next sandbox at once.
        handle = client.get_workflow_handle(names.sandbox_workflow_id(cluster), run_id=run)
        await handle.signal("close")
    except RPCError as error:
        if error.status == RPCStatusCode.NOT_FOUND:
            return False
        raise
    try:
        await handle.result()
    except WorkflowFailureError as error:
        if isinstance(error.cause, ApplicationError):
            raise _translate(error.cause) from error
    return True


def _translate(cause: BaseException) -> PermanentError:
    """Convert a failure of the Sandbox workflow, or of its update, to a wdrip error."""
    if not isinstance(cause, ApplicationError):
        return PermanentError(str(cause))
    # Temporal's own type, for an update whose workflow ended without answering.
    if cause.type == "AcceptedUpdateCompletedWorkflow":
        return PermanentError(_TERMINATED)
    if cause.type == failures.INVALID_INPUT and len(cause.details) == 3:
        return InvalidInput(*map(str, cause.details))
    return PermanentError(cause.message)
