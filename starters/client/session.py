"""What most verbs need first: the configuration, the provider and the bucket, each logged in a line."""

import os
from importlib import import_module
from typing import TYPE_CHECKING

from starters.client.lazy import loaded_when_used
from starters.context import chosen_context
from starters.log import log
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterContext, ClusterRef
from wdrip.models.config.provider import Provider, WdripConfig

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket


NOT_UNDERSTOOD = "not-understood"
"""What a table shows of what this version cannot read; one word, or it would be two columns."""

NO_CLUSTERS = "there is no cluster yet; create one with `wdrip create --config FILE`"
"""What an empty list of clusters says."""


def place(provider: Provider) -> ClusterContext:
    """Where the current context keeps its clusters."""
    return ClusterContext(provider=provider.key, region=provider.region, bucket=provider.bucket)


def ref_of(provider: Provider, record: ClusterRecord) -> ClusterRef:
    """The cluster that an entry of the provider's bucket is about, for a request that changes it.

    Raises InvalidInput when another provider keeps it: two contexts that name one bucket have one index, and
    only the provider that a cluster was created with is sure to lead to its machines.
    """
    ours = place(provider)
    for field, kept, here in (
        ("provider", record.provider, ours.provider),
        ("region", record.region, ours.region),
    ):
        if kept != here:
            raise InvalidInput(
                field,
                f"cluster `{record.name}` in bucket {ours.bucket} is kept with {field} {kept}, not with this "
                f"context's {here}",
                "choose that provider's context (`--context`, `wdrip config use-context`), or give this "
                "context a bucket of its own",
            )
    return record.ref(ours.bucket)


def load_config() -> WdripConfig:
    """The configuration file that the environment names; warns when others can read it."""
    config = WdripConfig.load(os.environ, chosen_context())
    log(f"trying to load context config from: {config.path}")
    for warning in config.warnings():
        log(f"warning: {warning}")
    return config


def open_bucket(provider: Provider) -> "Bucket":
    """The provider's bucket. Raises InvalidInput or PermanentError when it cannot be used."""
    from wdrip.clients.oss import Bucket

    # For its encryption on the client's side, which wdrip does not use, oss2 imports as much as all else.
    with loaded_when_used("Crypto", "aliyunsdkcore", "aliyunsdkkms"):
        import_module("oss2")
    return Bucket(provider)


def find_record(bucket: "Bucket", cluster: str) -> ClusterRecord | None:
    """The cluster's index entry; None when there is none.

    Raises PermanentError when this version does not understand it.
    """
    key = names.cluster_key(cluster)
    log(f"oss get object from [oss://{bucket.name}/{key}]")
    found = bucket.get(key)
    return None if found is None else read_stored(ClusterRecord, found, key)


def cluster_names(bucket: "Bucket") -> list[str]:
    """The names of all clusters that the index has."""
    keys = (each.key for each in bucket.list(names.CLUSTERS_PREFIX))
    return [key.removeprefix(names.CLUSTERS_PREFIX).removesuffix(".json") for key in keys]


def backed_up_names(bucket: "Bucket") -> list[str]:
    """The names of all clusters that have backups, deleted ones included."""
    folder = f"{names.BACKUP_PREFIX}/"
    return sorted({each.key.removeprefix(folder).partition("/")[0] for each in bucket.list(folder)})


def list_records(bucket: "Bucket") -> tuple[list[ClusterRecord], dict[str, str]]:
    """The index entries of all clusters, by name; and why another one is not understood, by its name."""
    records, not_understood = list[ClusterRecord](), dict[str, str]()
    for each in bucket.list(names.CLUSTERS_PREFIX):
        found = bucket.get(each.key)
        if found is None:
            # It went between the list and the read.
            continue
        try:
            records.append(read_stored(ClusterRecord, found, each.key))
        except NotUnderstoodError as error:
            log(f"warning: {error}")
            name = each.key.removeprefix(names.CLUSTERS_PREFIX).removesuffix(".json")
            not_understood[name] = str(error)
    return records, not_understood


def require_record(bucket: "Bucket", cluster: str) -> ClusterRecord:
    """The cluster's index entry; raises InvalidInput when there is none."""
    record = find_record(bucket, cluster)
    if record is None:
        raise InvalidInput("--name", f"there is no cluster `{cluster}`", "list the clusters with `wdrip get`")
    return record


def require_running(bucket: "Bucket", cluster: str) -> ClusterRecord:
    """The index entry of a cluster that runs; raises InvalidInput when there is none, or it does not."""
    record = require_record(bucket, cluster)
    if record.phase is not Phase.RUNNING:
        raise InvalidInput(
            "--name", f"cluster `{cluster}` is {record.phase}", f"wait until it is {Phase.RUNNING}"
        )
    return record
