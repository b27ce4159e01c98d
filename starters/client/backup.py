"""Requests for a backup, a drill or a rehearsal, and their results.

Workflows are addressed by name, not by class: importing the class would load every cloud SDK.
"""

import asyncio
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TypeVar

from temporalio.client import Client, WorkflowExecutionStatus, WorkflowFailureError, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.service import RPCError, RPCStatusCode

from starters.client.temporal import (
    PAUSE_SECONDS,
    retry_call,
    translate_application_error,
    translate_rpc_errors,
)
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.apply.rehearsal import RehearsalReport, RehearsalRequest
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest, VerifyRequest, VerifyResult
from wdrip.models.cluster.matching import NAMESPACE_HINT
from wdrip.models.sandbox.drill import FullDrillRequest, FullDrillResult
from wdrip.planning.backup.schedule import format_duration

WORKFLOW = "Backup"
VERIFY_WORKFLOW = "VerifyBackup"
FULL_DRILL_WORKFLOW = "FullDrill"
REHEARSAL_WORKFLOW = "Rehearse"

_DEADLINES = {
    WORKFLOW: timedelta(hours=1),
    VERIFY_WORKFLOW: timedelta(hours=2),
    FULL_DRILL_WORKFLOW: timedelta(hours=3),
    REHEARSAL_WORKFLOW: timedelta(hours=6),
}
"""Longer than the workflows' own deadlines, which do not fire while no worker runs."""
_POLL_SECONDS = 60.0

_Result = TypeVar("_Result", BackupEntry, VerifyResult, FullDrillResult, RehearsalReport)


async def request_backup(client: Client, request: BackupRequest) -> BackupEntry:
    """Take a backup, or wait for the one that is running.

    Raises InvalidInput when the cluster cannot be backed up now, PermanentError with the reason when the
    backup failed.
    """
    workflow_id = names.backup_workflow_id(request.cluster)
    summary = f"Backup of {request.cluster}"
    return await _run_workflow(client, WORKFLOW, request, workflow_id, summary, BackupEntry)


async def request_verify(client: Client, request: VerifyRequest) -> VerifyResult:
    """Run a restore test (drill), or wait for the running one if it tests the same backup.

    A bad backup is a result, not an error. Raises InvalidInput if there is no such backup or the cluster is
    not Running, and PermanentError if the drill could not run.
    """
    workflow_id = names.verify_workflow_id(request.cluster)
    summary = f"Drill with a backup of {request.cluster}"
    while True:
        verified = await _run_workflow(client, VERIFY_WORKFLOW, request, workflow_id, summary, VerifyResult)
        if request.date in ("", verified.entry.date):
            return verified
        # We joined the drill of another backup; try again.


async def request_full_drill(client: Client, request: FullDrillRequest) -> FullDrillResult:
    """Run a full drill, or wait for the running one if it tests the same backup.

    A failed drill is a result. Raises InvalidInput or PermanentError if there is no verdict.
    """
    workflow_id = names.full_drill_workflow_id(request.cluster)
    summary = f"Full drill with a backup of {request.cluster}"
    while True:
        result = await _run_workflow(
            client, FULL_DRILL_WORKFLOW, request, workflow_id, summary, FullDrillResult
        )
        if request.date in ("", result.date):
            return result


async def request_rehearsal(client: Client, request: RehearsalRequest) -> RehearsalReport:
    """Run a rehearsal, or wait for the running one if it is of the same version.

    A failed rehearsal is a result. Raises InvalidInput or PermanentError if there is no verdict.
    """
    workflow_id, version = names.rehearsal_workflow_id(request.cluster), request.package.versions.kubernetes
    summary = f"Rehearsal of Kubernetes {version} for {request.cluster}"
    while True:
        report = await _run_workflow(
            client, REHEARSAL_WORKFLOW, request, workflow_id, summary, RehearsalReport
        )
        if report.new_version == version:
            return report


async def read_last_rehearsal(client: Client, cluster: str, uid: str) -> RehearsalReport | None:
    """Return the report of the cluster's latest rehearsal; None unless Temporal has one with a verdict."""
    return await _read_rehearsal(client, cluster, uid, None)


async def read_rehearsals(client: Client, cluster: str, uid: str, count: int) -> list[RehearsalReport]:
    """Return the reports of the latest `count` rehearsals, oldest first. One without a verdict has none."""
    # The latest is read directly, because Temporal lists a run with a delay.
    reports = [await read_last_rehearsal(client, cluster, uid)] if count else []
    if count > 1:
        with translate_rpc_errors(cluster):
            runs = client.list_workflows(
                f"WorkflowId = '{names.rehearsal_workflow_id(cluster)}'", limit=count
            )
            reports += [await _read_rehearsal(client, cluster, uid, run.run_id) async for run in runs]
    return sorted(set(filter(None, reports)), key=lambda report: report.finished_at)


async def _read_rehearsal(
    client: Client, cluster: str, uid: str, run_id: str | None
) -> RehearsalReport | None:
    handle = client.get_workflow_handle(names.rehearsal_workflow_id(cluster), run_id=run_id)
    with translate_rpc_errors(cluster):
        try:
            found = await handle.describe()
        except RPCError as error:
            if error.status != RPCStatusCode.NOT_FOUND:
                raise
            return None
        is_own = (await found.memo()).get(names.MEMO_CLUSTER_UID) == uid
        if not is_own or found.status is not WorkflowExecutionStatus.COMPLETED:
            return None
        report: RehearsalReport = await client.get_workflow_handle(
            handle.id, run_id=found.run_id, result_type=RehearsalReport
        ).result()
        return report


async def begin_backup(client: Client, request: BackupRequest) -> None:
    """Start a backup unless one is running, and do not wait for it.

    Raises InvalidInput if the running workflow belongs to another cluster of the same name.
    """
    with translate_rpc_errors(request.cluster):
        workflow_id = names.backup_workflow_id(request.cluster)
        await _start_or_join(
            client, WORKFLOW, request, workflow_id, f"Backup of {request.cluster}", BackupEntry
        )


async def _run_workflow(
    client: Client,
    workflow: str,
    request: BackupRequest,
    workflow_id: str,
    summary: str,
    result_type: type[_Result],
) -> _Result:
    with translate_rpc_errors(request.cluster):
        handle, uid_checked = await _start_or_join(
            client, workflow, request, workflow_id, summary, result_type
        )
        try:
            result = await _wait_for_result(handle, workflow, request.cluster)
        except WorkflowFailureError as error:
            raise translate_application_error(error.cause) from error
        if not uid_checked and not isinstance(result, FullDrillResult | RehearsalReport):
            entry = result.entry if isinstance(result, VerifyResult) else result
            _require_uid(entry.cluster_uid, handle.id, request)
        return result


async def _start_or_join(
    client: Client,
    workflow: str,
    request: BackupRequest,
    workflow_id: str,
    summary: str,
    result_type: type[_Result],
) -> tuple[WorkflowHandle[object, _Result], bool]:
    """Start the workflow or join its running execution. Return the handle, and True if its memo names this
    cluster (a joined run may have no memo).

    Raises InvalidInput if the memo names another cluster of the same name.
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
        started = await retry_call(
            start, _describe_next_step(workflow, request.cluster, "may have started; if so, it continues")
        )
        handle = client.get_workflow_handle(
            workflow_id, run_id=started.result_run_id, result_type=result_type
        )
        memo = await (
            await retry_call(handle.describe, _describe_next_step(workflow, request.cluster))
        ).memo()
        uid = memo.get(names.MEMO_CLUSTER_UID, "")
        if uid:
            _require_uid(uid, workflow_id, request)
        if not memo.get(MEMO_FIRST_BACKUP):
            return handle, bool(uid)
        # A script that creates a cluster, fills it and backs it up must not get the empty cluster's backup.
        with suppress(WorkflowFailureError):
            await _wait_for_result(handle, workflow, request.cluster)


async def _wait_for_result(handle: WorkflowHandle[object, _Result], workflow: str, cluster: str) -> _Result:
    """Wait for the result. Raises WorkflowFailureError, or PermanentError after the deadline."""
    clock, limit, advice = (
        asyncio.get_running_loop().time,
        _DEADLINES[workflow],
        _describe_next_step(workflow, cluster),
    )
    deadline = clock() + limit.total_seconds()
    while True:
        # A long poll cannot tell a slow run from an unreachable server; the next call can.
        with suppress(RPCError, TimeoutError):
            return await asyncio.wait_for(handle.result(), _POLL_SECONDS)
        if (await retry_call(handle.describe, advice)).status is not WorkflowExecutionStatus.RUNNING:
            return await retry_call(handle.result, advice)
        if clock() > deadline:
            raise PermanentError(f"{handle.id} has not ended after {format_duration(limit)}; {advice}")
        await asyncio.sleep(PAUSE_SECONDS)


def _describe_next_step(workflow: str, cluster: str, state: str = "continues") -> str:
    if workflow == REHEARSAL_WORKFLOW:
        return f"the rehearsal {state} while Temporal and a worker run; repeat this command to wait for it"
    what = "backup" if workflow == WORKFLOW else "drill"
    shown_by = "status" if workflow == FULL_DRILL_WORKFLOW else "get -r backup"
    return (
        f"the {what} {state} while Temporal and a worker run; repeat this command to wait for it, or see its "
        f"result with `wdrip {shown_by} {cluster}`"
    )


def _require_uid(uid: str, workflow_id: str, request: BackupRequest) -> None:
    if uid != request.uid:
        raise InvalidInput(
            "--name",
            f"the running workflow {workflow_id} belongs to another cluster {request.cluster} (uid {uid}, "
            f"not {request.uid})",
            f"try again when it has ended; {NAMESPACE_HINT}",
        )
