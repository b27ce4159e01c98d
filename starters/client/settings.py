"""Settings that a user changes while the cluster runs."""

import asyncio
import getpass
from collections.abc import Iterable

from starters.client.cluster import query_record, request_configure
from starters.client.management import is_open, workflow_status
from starters.client.session import cluster_ref, load_config, open_bucket, require_running
from starters.client.temporal import connect_with_worker, translate_rpc_errors
from starters.runtime.logging import log
from wdrip.models.base.files.typed import apply_assignment
from wdrip.models.base.parsing import read_document
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.settings import ConfigureRequest, Settings
from wdrip.models.config.backup_policy import BackupPolicy


def apply_policy_changes(policy: BackupPolicy, changes: Iterable[str]) -> BackupPolicy:
    """Return the policy with `key=value` changes applied, e.g. `tiers.daily=7`; `null` restores the default.

    Raises InvalidInput if a key or value is invalid.
    """
    document = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    for change in changes:
        for warning in apply_assignment(BackupPolicy, document, change):
            log(f"warning: {warning}")
    return read_document(BackupPolicy, document)


async def read_requested_policy(record: ClusterRecord) -> BackupPolicy:
    """Return the last requested policy. The index entry gets it only after the running step has ended."""
    client = await connect_with_worker(load_config())
    with translate_rpc_errors(record.name):
        if is_open(await workflow_status(client, record.name, record.uid)):
            record = await query_record(client, record.name)
    return record.config.backup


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
