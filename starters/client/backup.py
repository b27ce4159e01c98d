"""Requests backups, drills and rehearsals, and reads their results."""

from contextlib import suppress
from datetime import timedelta
from typing import TypeVar

from temporalio.client import Client, WorkflowExecutionStatus, WorkflowFailureError
from temporalio.service import RPCError, RPCStatusCode

from starters.client.runs import Job, Run
from starters.client.temporal import translate_rpc_errors
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import MEMO_FIRST_BACKUP, BackupRequest, VerifyRequest, VerifyResult
from wdrip.models.change.rehearsal import RehearsalReport, RehearsalRequest
from wdrip.models.cluster.reference import NAMESPACE_HINT
from wdrip.models.sandbox.drill import FullDrillRequest, FullDrillResult

_TIMEOUT_HOURS = {"Backup": 1, "VerifyBackup": 2, "FullDrill": 3, "Rehearse": 6}
"""Longer than the workflows' own timeouts, which do not fire while no worker runs."""

_Result = TypeVar("_Result", BackupEntry, VerifyResult, FullDrillResult, RehearsalReport)


async def request_backup(client: Client, request: BackupRequest) -> BackupEntry:
    """Take a backup, or wait for the running one if a user has requested that too.

    Raises InvalidInput when the cluster cannot be backed up now, PermanentError with the reason when the
    backup failed.
    """
    return await _run(client, _backup_job(request.cluster), request)


async def begin_backup(client: Client, request: BackupRequest) -> None:
    """Start a backup unless a requested one is running, and do not wait for it."""
    with translate_rpc_errors():
        await _start_or_join(client, _backup_job(request.cluster), request)


async def request_verify(client: Client, request: VerifyRequest) -> VerifyResult:
    """Run a restore test (drill), or wait for the running one if it tests the same backup.

    A bad backup is a result, not an error. Raises InvalidInput if there is no such backup or the cluster is
    not Running, and PermanentError if the drill could not run.
    """
    workflow_id = names.verify_workflow_id(request.cluster)
    summary = f"Drill with a backup of {request.cluster}"
    job = _job(
        "VerifyBackup", workflow_id, summary, VerifyResult, "drill", f"get -r backup {request.cluster}"
    )
    while True:
        verified = await _run(client, job, request)
        # A drill that was already running may have tested another backup. If so, start a new one.
        if request.date in ("", verified.entry.date):
            return verified
        # We joined the drill of another backup; try again.


async def request_full_drill(client: Client, request: FullDrillRequest) -> FullDrillResult:
    """Run a full drill, or wait for the running one if it tests the same backup.

    A failed drill is returned. Raises InvalidInput or PermanentError if the drill could not run.
    """
    workflow_id = names.full_drill_workflow_id(request.cluster)
    summary = f"Full drill with a backup of {request.cluster}"
    job = _job("FullDrill", workflow_id, summary, FullDrillResult, "drill", f"status {request.cluster}")
    while True:
        result = await _run(client, job, request)
        # A drill that was already running may have tested another backup. If so, start a new one.
        if request.date in ("", result.date):
            return result


async def request_rehearsal(client: Client, request: RehearsalRequest) -> RehearsalReport:
    """Run a rehearsal, or wait for the running one if it tests the same version.

    A failed rehearsal is returned. Raises InvalidInput or PermanentError if the rehearsal could not run.
    """
    workflow_id = names.rehearsal_workflow_id(request.cluster)
    version = request.package.versions.kubernetes
    summary = f"Rehearsal of Kubernetes {version} for {request.cluster}"
    job = _job("Rehearse", workflow_id, summary, RehearsalReport, "rehearsal")
    while True:
        report = await _run(client, job, request)
        # A rehearsal that was already running may have tested another version. If so, start a new one.
        if report.new_version == version:
            return report


async def read_last_rehearsal(client: Client, cluster: str, uid: str) -> RehearsalReport | None:
    """Return the report of the cluster's latest rehearsal; None if there is none or it did not complete."""
    return await _read_rehearsal(client, cluster, uid, None)


async def read_rehearsals(client: Client, cluster: str, uid: str, count: int) -> list[RehearsalReport]:
    """Return the reports of the latest `count` rehearsals, oldest first. Incomplete runs are skipped."""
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
    """Return the report of a run, by default the latest; None unless it completed for this cluster."""
    handle = client.get_workflow_handle(names.rehearsal_workflow_id(cluster), run_id=run_id)
    with translate_rpc_errors(cluster):
        try:
            description = await handle.describe()
        except RPCError as error:
            if error.status != RPCStatusCode.NOT_FOUND:
                raise
            return None
        is_same_cluster = (await description.memo()).get(names.MEMO_CLUSTER_UID) == uid
        if not is_same_cluster or description.status is not WorkflowExecutionStatus.COMPLETED:
            return None
        report: RehearsalReport = await client.get_workflow_handle(
            handle.id, run_id=description.run_id, result_type=RehearsalReport
        ).result()
        return report


def _backup_job(cluster: str) -> Job[BackupEntry]:
    workflow_id, summary = names.backup_workflow_id(cluster), f"Backup of {cluster}"
    return _job("Backup", workflow_id, summary, BackupEntry, "backup", f"get -r backup {cluster}")


def _job(
    workflow: str, workflow_id: str, summary: str, result: type[_Result], noun: str, shown_by: str = ""
) -> Job[_Result]:
    """Describe a workflow to run. `shown_by` is the wdrip command that shows its result later."""
    advice = "repeat this command to wait for it"
    advice += f", or see its result with `wdrip {shown_by}`" if shown_by else ""
    timeout = timedelta(hours=_TIMEOUT_HOURS[workflow])
    return Job(workflow, workflow_id, summary, result, f"the {noun}", advice, timeout)


async def _run(client: Client, job: Job[_Result], request: BackupRequest) -> _Result:
    """Start or join the job's workflow, and return its result after checking the cluster's uid."""
    with job.translate_errors():
        run, uid_checked = await _start_or_join(client, job, request)
        result = await run.result()
    # If the run has no memo, check the uid in the backup's entry. Only backups and drills return one.
    if not uid_checked and not isinstance(result, FullDrillResult | RehearsalReport):
        entry = result.entry if isinstance(result, VerifyResult) else result
        _require_uid(entry.cluster_uid, job.id, request)
    return result


async def _start_or_join(
    client: Client, job: Job[_Result], request: BackupRequest
) -> tuple[Run[_Result], bool]:
    """Start or join the job's workflow. Return the run, and whether its memo confirms the cluster's uid.

    A joined run may have no memo. Raises InvalidInput if the memo names another cluster of the same name.
    """
    while True:
        run = await job.start_or_join(client, request)
        description = await run.retry(run.handle.describe)
        memo = await description.memo()
        if uid := memo.get(names.MEMO_CLUSTER_UID, ""):
            _require_uid(uid, job.id, request)
        is_child_backup = job.id == names.backup_workflow_id(request.cluster) and description.parent_id
        if not (is_child_backup or memo.get(MEMO_FIRST_BACKUP)):
            return run, bool(uid)
        # Let a backup that wdrip has started end, then take another. That one may lack the user's newest
        # changes, and is not retained as a requested backup.
        with suppress(WorkflowFailureError):
            await run.result()


def _require_uid(uid: str, workflow_id: str, request: BackupRequest) -> None:
    """Raise InvalidInput if the running workflow's cluster, which has `uid`, is not the requested one."""
    if uid != request.uid:
        raise InvalidInput(
            "--name",
            f"the running workflow {workflow_id} belongs to another cluster {request.cluster} (uid {uid}, "
            f"not {request.uid})",
            f"try again when it has ended; {NAMESPACE_HINT}",
        )
