"""Changes the settings of a running cluster, and pauses or resumes it."""

import asyncio
import getpass
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from temporalio.client import Client

from starters.client.cluster import (
    query_progress,
    query_record,
    request_configure,
    request_pause,
    request_resume,
)
from starters.client.last_seen import read_memory
from starters.client.management import is_open, workflow_status
from starters.client.session import cluster_ref, load_config, open_bucket, require_running
from starters.client.temporal import connect_with_worker, retry_read, translate_rpc_errors
from starters.runtime.logging import log
from wdrip.errors import WdripError
from wdrip.models.base.files.typed import apply_assignment
from wdrip.models.base.parsing import read_document
from wdrip.models.cluster.pause import PauseRequest, ResumeRequest
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.settings import ConfigureRequest, Settings
from wdrip.models.config.backup_policy import BackupPolicy, BackupTiers, CopyTarget
from wdrip.planning.etcd.quorum import describe_unfinished_change

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket


_POLL_SECONDS = 1.0


def apply_policy_changes(policy: BackupPolicy, changes: Iterable[str]) -> BackupPolicy:
    """Return the policy with `key=value` changes applied, e.g. `tiers.daily=7`; `null` restores the default.

    The result names every key, so that `configure` also resets the removed ones. Raises InvalidInput if a key
    or value is invalid.
    """
    document = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    for change in changes:
        apply_assignment(BackupPolicy, document, change)
    changed = read_document(BackupPolicy, document)
    # As in a file, no value leaves `continuous` unchanged.
    continuous = policy.continuous if changed.continuous is None else changed.continuous
    values = {**dict(changed), "tiers": BackupTiers(**dict(changed.tiers)), "continuous": continuous}
    values["copy_to"] = changed.copy_to and CopyTarget(**dict(changed.copy_to))
    return BackupPolicy(**values)


async def read_requested_record(record: ClusterRecord) -> ClusterRecord:
    """Return the record with the latest settings. Ask the workflow, since the index lags during a step."""
    client = await connect_with_worker(load_config())
    with translate_rpc_errors(record.name):
        if is_open(await workflow_status(client, record.name, record.uid)):
            record = await query_record(client, record.name)
    return record


async def configure(name: str, settings: Settings) -> None:
    """Request new settings. Raises InvalidInput unless the cluster exists and is Running."""
    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    request = ConfigureRequest(
        settings=settings, requested_by=getpass.getuser(), **dict(cluster_ref(provider, record))
    )
    await request_configure(client, request, record)


async def pause(name: str, seconds: int, reason: str, *, wait: bool) -> None:
    """Pause the cluster and log the result. Raises InvalidInput unless it exists and is Running.

    wait: return only when no step is running.
    """
    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    bucket = await asyncio.to_thread(open_bucket, provider)
    record = await asyncio.to_thread(require_running, bucket, name)
    request = PauseRequest(
        seconds=seconds, reason=reason, requested_by=getpass.getuser(), **dict(cluster_ref(provider, record))
    )
    accepted = await request_pause(client, request, record)
    progress = await _read_progress(client, name)
    if progress.pause is not None:
        log(f"cluster {name} is {progress.pause.describe()}")
    for note in accepted.notes:
        log(f"note: {note}")
    # The step's own deadline limits this wait.
    while wait and _is_step_running(progress):
        await asyncio.sleep(_POLL_SECONDS)
        progress = await _read_progress(client, name)
    if progress.pause is None or progress.pause.until <= datetime.now(UTC):
        log("warning: the pause has ended already")
    if unfinished := await asyncio.to_thread(_describe_membership_change, bucket, record):
        log(f"warning: {unfinished}")


async def resume(name: str) -> None:
    """Resume the cluster and log the result. Raises InvalidInput unless it is Running and paused."""
    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    request = ResumeRequest(requested_by=getpass.getuser(), **dict(cluster_ref(provider, record)))
    accepted = await request_resume(client, request, record)
    log(f"cluster {name} is no longer paused")
    for note in accepted.notes:
        log(f"note: {note}")


def warn_of_pause(record: ClusterRecord | None) -> None:
    """Warn if the cluster is paused, because the healing and scaling after a recovery will not run."""
    if record is not None and (current := record.pause_at(datetime.now(UTC))):
        log(
            f"warning: {record.name} is {current.describe()}; the recovery runs, but leaves one master, and "
            f"nothing is healed or scaled until `wdrip resume {record.name}`"
        )


async def _read_progress(client: Client, name: str) -> Progress:
    with translate_rpc_errors(name):
        return await retry_read(lambda: query_progress(client, name))


def _is_step_running(progress: Progress) -> bool:
    """True if the cluster is paused, and a step is still running."""
    return progress.pause is not None and any(step.status is StepStatus.RUNNING for step in progress.steps)


def _describe_membership_change(bucket: "Bucket", record: ClusterRecord) -> str:
    """Return a warning if a change of etcd's members is unfinished or that is unknown; otherwise empty."""
    try:
        stored = read_memory(bucket, record)
    except WdripError as error:
        return f"it is unknown whether etcd's members are being changed: {error}"
    return describe_unfinished_change(stored.memory.last_members) if stored else ""
