"""Requests for a backup or a drill, and their results.

Workflows are addressed by name, not by class: importing the class would load every cloud SDK.
"""

import asyncio
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TypeVar

from temporalio.client import Client, WorkflowExecutionStatus, WorkflowFailureError, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import ApplicationError
from temporalio.service import RPCError

from starters.client.temporal import rpc_errors_in_words
from starters.client.waiting import PAUSE_SECONDS, patiently
from wdrip import failures, names
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest, VerifyRequest, VerifyResult
from wdrip.models.cluster.matching import NAMESPACE_HINT
from wdrip.planning.backup.schedule import format_duration

WORKFLOW = "Backup"
VERIFY_WORKFLOW = "VerifyBackup"

_DEADLINES = {WORKFLOW: timedelta(hours=1), VERIFY_WORKFLOW: timedelta(hours=2)}
"""Longer than the workflows' own, which do not end them while no worker runs."""
_POLL_SECONDS = 60.0

_Result = TypeVar("_Result", BackupEntry, VerifyResult)


async def request_backup(client: Client, request: BackupRequest) -> BackupEntry:
    """Take a backup, or wait for the one that is running.

    Raises InvalidInput when the cluster cannot be backed up now, PermanentError with the reason when the
    backup failed.
    """
    workflow_id = names.backup_workflow_id(request.cluster)
    summary = f"Backup of {request.cluster}"
    return await _outcome(client, WORKFLOW, request, workflow_id, summary, BackupEntry)


async def request_verify(client: Client, request: VerifyRequest) -> VerifyResult:
    """Restore a backup as a drill, or wait for the running drill when it is with this backup.

    A bad backup is a result. Raises InvalidInput when there is no such backup or the cluster does not run,
    PermanentError with the reason when the drill could not be done.
    """
    workflow_id = names.verify_workflow_id(request.cluster)
    summary = f"Drill with a backup of {request.cluster}"
    while True:
        found = await _outcome(client, VERIFY_WORKFLOW, request, workflow_id, summary, VerifyResult)
        if request.date in ("", found.entry.date):
            return found
        # That was another backup's drill, which was under way; this one's turn may be now.


async def begin_backup(client: Client, request: BackupRequest) -> None:
    """Start a backup unless one is running, and do not wait for it.

    Raises InvalidInput when the running workflow is about another cluster of that name.
    """
    with rpc_errors_in_words(request.cluster):
        workflow_id = names.backup_workflow_id(request.cluster)
        await _start(client, WORKFLOW, request, workflow_id, f"Backup of {request.cluster}", BackupEntry)


async def _outcome(
    client: Client,
    workflow: str,
    request: BackupRequest,
    workflow_id: str,
    summary: str,
    result_type: type[_Result],
) -> _Result:
    with rpc_errors_in_words(request.cluster):
        handle, ours = await _start(client, workflow, request, workflow_id, summary, result_type)
        try:
            found = await _result(handle, workflow, request.cluster)
        except WorkflowFailureError as error:
            raise _in_words(error) from error
        if not ours:
            entry = found.entry if isinstance(found, VerifyResult) else found
            _require_uid(entry.cluster_uid, handle.id, request)
        return found


async def _start(
    client: Client,
    workflow: str,
    request: BackupRequest,
    workflow_id: str,
    summary: str,
    result_type: type[_Result],
) -> tuple[WorkflowHandle[object, _Result], bool]:
    """The run with this ID, started unless it is running, and whether it identifies this cluster: a run that
    was joined may identify none.

    Raises InvalidInput when it identifies another cluster of that name.
    """
    start = partial(
        client.start_workflow,
        workflow,
        request,
        id=workflow_id,
        task_queue=names.TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
        memo={names.MEMO_CLUSTER_UID: request.uid},
        static_summary=summary,
    )
    while True:
        started = await patiently(
            start, _advice(workflow, request.cluster, "may have started, and then goes on")
        )
        handle = client.get_workflow_handle(
            workflow_id, run_id=started.result_run_id, result_type=result_type
        )
        memo = await (await patiently(handle.describe, _advice(workflow, request.cluster))).memo()
        uid = memo.get(names.MEMO_CLUSTER_UID, "")
        if uid:
            _require_uid(uid, workflow_id, request)
        if not memo.get(MEMO_FIRST_BACKUP):
            return handle, bool(uid)
        # A script that creates a cluster, fills it and backs it up must not get the empty cluster's backup.
        with suppress(WorkflowFailureError):
            await _result(handle, workflow, request.cluster)


async def _result(handle: WorkflowHandle[object, _Result], workflow: str, cluster: str) -> _Result:
    """Raises WorkflowFailureError, or PermanentError if the run does not end in time or cannot be asked."""
    clock, limit, advice = asyncio.get_running_loop().time, _DEADLINES[workflow], _advice(workflow, cluster)
    deadline = clock() + limit.total_seconds()
    while True:
        # A long poll cannot tell a slow run from a silent server; the next call does.
        with suppress(RPCError, TimeoutError):
            return await asyncio.wait_for(handle.result(), _POLL_SECONDS)
        if (await patiently(handle.describe, advice)).status is not WorkflowExecutionStatus.RUNNING:
            return await patiently(handle.result, advice)
        if clock() > deadline:
            raise PermanentError(f"{handle.id} has not ended after {format_duration(limit)}; {advice}")
        await asyncio.sleep(PAUSE_SECONDS)


def _advice(workflow: str, cluster: str, state: str = "goes on") -> str:
    what = "backup" if workflow == WORKFLOW else "drill"
    return (
        f"the {what} {state} while Temporal and a worker run; repeat this command to wait for it, or see its "
        f"result with `wdrip get -r backup {cluster}`"
    )


def _require_uid(uid: str, workflow_id: str, request: BackupRequest) -> None:
    if uid != request.uid:
        raise InvalidInput(
            "--name",
            f"the running workflow {workflow_id} is about another cluster {request.cluster} (uid {uid}, not "
            f"{request.uid})",
            f"try again when it has ended; {NAMESPACE_HINT}",
        )


def _in_words(error: WorkflowFailureError) -> WdripError:
    cause = error.cause
    if not isinstance(cause, ApplicationError):
        return PermanentError(str(cause))
    if cause.type == failures.INVALID_INPUT and len(cause.details) == 3:
        field, problem, remedy = (str(each) for each in cause.details)
        return InvalidInput(field, problem, remedy)
    return PermanentError(cause.message)
