"""Reads the status of clusters from the bucket and from their workflows.

It never calls a cluster's own API server, which may be the thing that is broken.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from temporalio.service import RPCError

from starters.client.backup_index import read_recording
from starters.client.health import Facts, build_status
from starters.client.last_seen import read_memory
from starters.client.management import connect_or_explain, describe_other_owner, observe_management
from starters.client.session import list_records, open_bucket, require_record
from starters.client.status_models import ClusterHealth, ClusterStatus
from wdrip import names
from wdrip.clients.temporal.workflow_service import Service, query_workflow
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupIndex
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.models.recovery.plan import OfferResponse

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket


_QUERY_TIMEOUT = timedelta(seconds=5)
"""`wdrip status` must not hang while Temporal is unreachable."""

_CHECK_ACCESS = "try again, or check your access to the bucket with `wdrip doctor`"

_Answer = TypeVar("_Answer")


async def read_status(config: WdripConfig, name: str) -> ClusterStatus:
    """Return the status of one cluster of the current context. Raises InvalidInput when there is none."""
    provider = config.provider()
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    client, record = await asyncio.gather(
        connect_or_explain(config), asyncio.to_thread(lambda: require_record(bucket, name))
    )
    return (await _read_statuses(config, client, bucket, [record], config.current_context))[0]


@dataclass(frozen=True)
class Overview:
    """The clusters of several contexts."""

    statuses: list[ClusterStatus]
    not_understood: dict[tuple[str, str], str]
    """Why this version cannot read a cluster's index entry, by cluster name and context."""
    unread: dict[str, str]
    """Why a context could not be read, by context."""


async def read_all_statuses(config: WdripConfig) -> Overview:
    """Return the clusters of all contexts, or of the one given by --context.

    Raises InvalidInput if there is no such context.
    """
    if config.context:
        config.provider()  # Raises if --context names no usable context.
    client = await connect_or_explain(config)
    distinct, unread = _list_distinct_contexts(config)
    overview = Overview(statuses=[], not_understood={}, unread=unread)
    answers = await asyncio.gather(
        *(_read_context(config, client, context, provider) for context, provider in distinct),
        return_exceptions=True,
    )
    for (context, _), answer in zip(distinct, answers, strict=True):
        if isinstance(answer, WdripError):
            overview.unread[context] = str(answer)
        elif isinstance(answer, BaseException):
            raise answer
        else:
            statuses, not_understood = answer
            overview.statuses.extend(statuses)
            overview.not_understood.update({(name, context): why for name, why in not_understood.items()})
    return overview


def _list_distinct_contexts(config: WdripConfig) -> tuple[list[tuple[str, Provider]], dict[str, str]]:
    """Return one context's name and provider for each bucket, and the error of each unusable context."""
    by_bucket: dict[tuple[str, str, str], tuple[str, Provider]] = {}
    errors: dict[str, str] = {}
    for entry in config.file.contexts:
        if config.context not in (None, entry.name):
            continue
        try:
            provider = config.provider(entry.context.provider_key)
        except WdripError as error:
            errors[entry.name] = str(error)
            continue
        # Contexts that share a bucket share its index.
        bucket = (provider.oss_endpoint, provider.bucket, provider.region)
        by_bucket.setdefault(bucket, (entry.name, provider))
    return list(by_bucket.values()), errors


async def _read_context(
    config: WdripConfig, client: Service | str, context: str, provider: Provider
) -> tuple[list[ClusterStatus], dict[str, str]]:
    """Return the statuses of a context's clusters, and the error of each unreadable index entry by name."""
    bucket = await asyncio.to_thread(lambda: open_bucket(provider))
    records, not_understood = await asyncio.to_thread(lambda: list_records(bucket))
    return await _read_statuses(config, client, bucket, records, context), not_understood


async def _read_statuses(
    config: WdripConfig,
    client: Service | str,
    bucket: "Bucket",
    records: Sequence[ClusterRecord],
    context: str,
) -> list[ClusterStatus]:
    from wdrip.store.keys.index import key_reminders
    from wdrip.store.keys.wrapped import find_single_copy

    management, facts, reminders, single_copy = await asyncio.gather(
        observe_management(client, records, partial(describe_other_owner, config, bucket)),
        asyncio.gather(*(_read_facts(client, bucket, record) for record in records)),
        asyncio.to_thread(key_reminders, bucket),
        asyncio.to_thread(find_single_copy, bucket),
    )
    now = datetime.now(UTC)
    statuses = [build_status(cluster, management.get(cluster.record.name), context, now) for cluster in facts]
    for status in statuses:
        if single_copy and status.phase is Phase.RUNNING:
            status.health = ClusterHealth.UNHEALTHY
            status.reasons.append(single_copy)
    return [status.model_copy(update={"reminders": reminders}) for status in statuses]


async def _read_facts(client: Service | str, bucket: "Bucket", record: ClusterRecord) -> Facts:
    """Read the bucket and the workflow in parallel. What cannot be read is noted in the result."""
    from wdrip.store.sandboxes import SandboxStore

    facts, store = Facts(record=record), SandboxStore(bucket, record.name, record.uid)

    async def from_bucket(what: str, read: Callable[[], _Answer]) -> _Answer | None:
        try:
            return await asyncio.to_thread(read)
        except WdripError as error:
            facts.unreadable.append(f"{what} cannot be read: {error}; {_CHECK_ACCESS}")
            return None

    facts.backups, facts.objects, facts.full_drills, sandboxes, _ = await asyncio.gather(
        from_bucket("backups", lambda: _read_backups(bucket, record)),
        from_bucket("MasterSet and NodePools", lambda: _read_objects(bucket, record)),
        from_bucket("the latest full drill", store.full_drills),
        from_bucket("sandboxes", lambda: store.machines(datetime.now(UTC))),
        _add_workflow_state(client, facts),
    )
    # The verdict is read after the query, so that it is not older than the progress.
    memory, facts.recording = await asyncio.gather(
        from_bucket("the last observation", lambda: read_memory(bucket, record)),
        from_bucket("deltas", lambda: read_recording(bucket, facts.backups or BackupIndex(), record)),
    )
    facts.sandboxes = sandboxes or []
    if record.config.addons.network_policy is None:
        from activities.store.packages import read_package_index

        # Without the index, the status only advises an upload that may be needless.
        with suppress(WdripError):
            facts.packages = (await asyncio.to_thread(read_package_index, bucket)).packages
    if memory is not None:
        facts.memory, facts.observed_at = memory.memory, memory.at
    return facts


async def _add_workflow_state(client: Service | str, facts: Facts) -> None:
    """Add the workflow's progress and recovery offer to `facts`, if it answers."""
    if isinstance(client, str):
        # There is no connection, and `observe_management` reports why.
        return
    record = facts.record
    workflow_id = names.cluster_workflow_id(record.name)
    try:
        progress, offered = await asyncio.gather(
            _query_progress(client, workflow_id),
            query_workflow(client, workflow_id, names.QUERY_OFFER, OfferResponse, _QUERY_TIMEOUT),
        )
    except RPCError as error:
        facts.query_error = error.message
        return
    except PermanentError as error:
        facts.unreadable.append(f"the current operation cannot be read: {error}")
        return
    if progress.uid == record.uid:
        facts.progress, facts.offer = progress, offered.offer


async def _query_progress(client: Service, workflow_id: str) -> Progress:
    """Query the progress, and retry briefly until a reconcile pass has observed the latest change."""
    for pause in (0, 0.2, 0.5, 1, 1):
        await asyncio.sleep(pause)
        progress = await query_workflow(client, workflow_id, names.QUERY_PROGRESS, Progress, _QUERY_TIMEOUT)
        if progress.waiting_for or progress.condition != Reason.NOT_SEEN_YET:
            break
    return progress


def _read_backups(bucket: "Bucket", record: ClusterRecord) -> BackupIndex:
    from wdrip.store.backups import BackupStore

    return BackupStore(bucket, record.name).index().of_cluster(record.uid)


def _read_objects(bucket: "Bucket", record: ClusterRecord) -> StoredObjects | None:
    """Return the bucket's copy of the MasterSet and NodePools; None if this cluster has none."""
    key = names.stored_objects_key(record.name)
    content = bucket.get(key)
    objects = None if content is None else read_stored(StoredObjects, content, key)
    return objects if objects and objects.cluster_uid == record.uid else None
