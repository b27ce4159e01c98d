"""Settings that a person changes while the cluster runs."""

import asyncio
import getpass
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from wdrip.errors import InvalidInput

if TYPE_CHECKING:
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.cluster.settings import Settings
    from wdrip.models.config.backup_policy import BackupPolicy


def changed(policy: "BackupPolicy", changes: Iterable[str]) -> "BackupPolicy":
    """The policy with keys changed. changes: `key=value`, e.g. `tiers.daily=7`; `null` is the default.

    Raises InvalidInput when a key or value cannot be used.
    """
    import yaml

    from wdrip.models.base.parsing import read_document
    from wdrip.models.config.backup_policy import BackupPolicy

    document = policy.model_dump(mode="json", by_alias=True, exclude_none=True)
    for change in changes:
        key, equals, value = change.partition("=")
        *above, last = key.split(".")
        place: Any = document
        for each in above:
            place = place.setdefault(each, {}) if isinstance(place, dict) else None
        if not equals or not isinstance(place, dict):
            raise InvalidInput("--set", f"`{change}` is not KEY=VALUE", "write e.g. `--set keep=8`")
        try:
            place[last] = yaml.safe_load(value)
        except yaml.YAMLError:
            # Text that YAML wants quoted, e.g. `*/5 * * * *`.
            place[last] = value
        if place[last] is None:
            del place[last]
    return read_document(BackupPolicy, document)


async def requested_policy(record: "ClusterRecord") -> "BackupPolicy":
    """The policy that was last requested for the cluster: its index entry follows only after the running
    step."""
    from starters.client.cluster import query_record
    from starters.client.management import is_open, workflow_status
    from starters.client.session import load_config
    from starters.client.temporal import require_worker, rpc_errors_in_words
    from wdrip.clients.temporal.connection import connect

    client = await connect(load_config())
    await require_worker(client)
    with rpc_errors_in_words(record.name):
        if is_open(await workflow_status(client, record.name, record.uid)):
            record = await query_record(client, record.name)
    return record.config.backup


async def configure(name: str, settings: "Settings") -> None:
    """Request settings for a cluster.

    Raises InvalidInput when there is no such cluster, or it is not Running.
    """
    from starters.client.cluster import request_configure
    from starters.client.session import load_config, open_bucket, ref_of, require_running
    from starters.client.temporal import require_worker
    from wdrip.clients.temporal.connection import connect
    from wdrip.models.cluster.settings import ConfigureRequest

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    request = ConfigureRequest(
        settings=settings, requested_by=getpass.getuser(), **dict(ref_of(provider, record))
    )
    await request_configure(client, request, record)
