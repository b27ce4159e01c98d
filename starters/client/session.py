"""What most commands need first: the configuration, the provider, the bucket and its index of clusters."""

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import LazyLoader
from types import ModuleType
from typing import TYPE_CHECKING

from starters.runtime.logging import log, log_verbose
from starters.runtime.run import chosen_context
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterContext, ClusterRef
from wdrip.models.config.local_stack import up_command
from wdrip.models.config.provider import Provider, WdripConfig

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

NOT_UNDERSTOOD = "not-understood"
"""Table cell for an entry that this version cannot read. One word, so that it stays one column."""

NO_CLUSTERS = "there is no cluster yet; create one with `wdrip create --config FILE`"


def cluster_context(provider: Provider) -> ClusterContext:
    """Return the provider, region and bucket in which the current context stores its clusters."""
    return ClusterContext(provider=provider.key, region=provider.region, bucket=provider.bucket)


def context_ref(provider: Provider, uid: str = "") -> ClusterRef:
    """Return a reference to a cluster of the current context; without `uid`, to any cluster of it."""
    return ClusterRef(uid=uid, **dict(cluster_context(provider)))


def cluster_ref(provider: Provider, record: ClusterRecord) -> ClusterRef:
    """Return the cluster reference for a request that changes the cluster.

    Raises InvalidInput if another provider manages it. Two contexts that share a bucket share its index, but
    only the provider that created a cluster is sure to reach its machines.
    """
    location = cluster_context(provider)
    choose_context = (
        "choose that provider's context with `--context NAME` or `wdrip config use-context NAME`, or give "
        "this context a bucket of its own"
    )
    correct_region = f"set `region: {record.region}` in provider {record.provider}"
    for field, recorded, configured, remedy in (
        ("provider", record.provider, location.provider, choose_context),
        ("region", record.region, location.region, correct_region),
    ):
        if recorded != configured:
            raise InvalidInput(
                field,
                f"cluster `{record.name}` in bucket {location.bucket} is managed with {field} {recorded}, "
                f"not with this context's {configured}",
                remedy,
            )
    return record.ref(location.bucket)


def load_config() -> WdripConfig:
    """Load the configuration file, and keep other users out of it and of the key files."""
    config = WdripConfig.load(os.environ, chosen_context())
    log_verbose(f"trying to load context config from: {config.path}")
    for line in config.make_private():
        log(line)
    return config


def current_up_command() -> str:
    """Return the command that starts the local stack of this command's context."""
    try:
        return up_command(WdripConfig.load(os.environ, chosen_context()))
    except InvalidInput:
        return up_command(None)


def open_bucket(provider: Provider) -> "Bucket":
    """Return the provider's bucket, and restore a missing key file from it if possible.

    Raises InvalidInput or PermanentError when the bucket cannot be used.
    """
    from wdrip.store.keys.signed_bucket import SignedBucket

    # Half of oss2's import time goes to client-side encryption, which wdrip does not use.
    with _lazy_imports("Crypto", "aliyunsdkcore", "aliyunsdkkms"):
        import_module("oss2")
    bucket = SignedBucket(provider, requires_key=False)
    if not os.path.lexists(provider.encryption_key_file):
        from wdrip.store.keys.restore import restore_key_file

        # Many commands need no key, and each reports a bucket that it cannot read.
        with suppress(WdripError):
            restore_key_file(provider, bucket, lambda: WdripConfig.load(os.environ, chosen_context()), log)
    return bucket


def find_record(bucket: "Bucket", cluster: str) -> ClusterRecord | None:
    """Return the cluster's index entry; None when there is none.

    Raises PermanentError when this version does not understand it.
    """
    key = names.cluster_key(cluster)
    log_verbose(f"oss get object from [oss://{bucket.name}/{key}]")
    content = bucket.get(key)
    return None if content is None else _parse_record(content, cluster)


def _parse_record(content: bytes, cluster: str) -> ClusterRecord:
    key = names.cluster_key(cluster)
    record = read_stored(ClusterRecord, content, key)
    # A name without secrets may have a forged record, which must not lead a request to another cluster.
    if record.name != cluster:
        raise NotUnderstoodError(f"{key} has the record of another cluster, {record.name}")
    return record


def list_cluster_names(bucket: "Bucket") -> list[str]:
    keys = (info.key for info in bucket.list(names.CLUSTERS_PREFIX))
    return [key.removeprefix(names.CLUSTERS_PREFIX).removesuffix(".json") for key in keys]


def list_records(bucket: "Bucket") -> tuple[list[ClusterRecord], dict[str, str]]:
    """Return the readable index entries, and a map from cluster name to error for the unreadable entries."""
    from wdrip.store.documents import read_document

    records, not_understood = list[ClusterRecord](), dict[str, str]()
    for info in bucket.list(names.CLUSTERS_PREFIX):
        try:
            # The entry may have been deleted since it was listed.
            if (content := read_document(bucket, info.key)) is not None:
                records.append(read_stored(ClusterRecord, content, info.key))
        except NotUnderstoodError as error:
            log(f"warning: {error}")
            name = info.key.removeprefix(names.CLUSTERS_PREFIX).removesuffix(".json")
            not_understood[name] = str(error)
    return records, not_understood


def require_record(bucket: "Bucket", cluster: str) -> ClusterRecord:
    """Return the cluster's index entry. Raises InvalidInput if there is none, and PermanentError if it is not
    understood or not signed."""
    from wdrip.store.documents import read_document

    key = names.cluster_key(cluster)
    log_verbose(f"oss get object from [oss://{bucket.name}/{key}]")
    content = read_document(bucket, key)
    if content is None:
        raise no_such_cluster(cluster)
    return _parse_record(content, cluster)


def no_such_cluster(name: str) -> InvalidInput:
    return InvalidInput("--name", f"there is no cluster `{name}`", "list the clusters with `wdrip get`")


def require_running(bucket: "Bucket", cluster: str) -> ClusterRecord:
    """Return the cluster's index entry; raises InvalidInput unless the cluster exists and is Running."""
    record = require_record(bucket, cluster)
    if record.phase is not Phase.RUNNING:
        raise InvalidInput(
            "--name", f"cluster `{cluster}` is {record.phase}", f"wait until it is {Phase.RUNNING}"
        )
    return record


class _LazyFinder(MetaPathFinder):
    """Finds the modules of the given packages, and defers running each until its first use."""

    def __init__(self, packages: tuple[str, ...]) -> None:
        self._packages = packages

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the usual spec, with a lazy loader if it is a plain module."""
        if fullname.partition(".")[0] not in self._packages:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec and type(spec.loader) is SourceFileLoader and spec.submodule_search_locations is None:
            spec.loader = LazyLoader(spec.loader)
        return spec


@contextmanager
def _lazy_imports(*packages: str) -> Iterator[None]:
    """Within this block, modules of these packages are imported lazily.

    Use it for modules that a library imports and wdrip never uses. Do not use it in a worker: two threads
    that first use such a module at the same time would both run it.
    """
    finder = _LazyFinder(packages)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
