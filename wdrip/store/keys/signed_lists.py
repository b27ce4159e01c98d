"""Signs the documents that a cluster already has, by writing a signed list of their hashes.

Signing each document in place would race with the worker that updates it, and is impossible in an immutable
bucket. A cluster gets a list when it has moved from wdrip 0.6.0 or earlier, and at each rotation of the key.
"""

import json
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from logging import getLogger

from wdrip import names
from wdrip.clients.errors import ForbiddenError, ImmutableError, NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.backup.timeline import timeline_prefix
from wdrip.models.base.stored import read_stored
from wdrip.models.config.provider import Provider
from wdrip.models.keys import SignedList
from wdrip.security.encryption import load_key
from wdrip.security.key_file import MasterKey
from wdrip.security.signatures import list_signers, open_document, remove_signature
from wdrip.store.keys.encrypted_objects import (
    PARALLEL_READS,
    EncryptedObject,
    OpenBucket,
    backup_secrets,
    cluster_names,
    cluster_secrets,
    copy_locations,
)
from wdrip.store.keys.master_key import require_key
from wdrip.store.keys.package_hashes import sign_existing_packages
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.keys.signed_bucket import SignedBucket, digest_document, find_document_cluster
from wdrip.store.keys.signing_mark import add_mark, find_mark

_log = getLogger(__name__)


def predates_signatures(provider: Provider, bucket: Bucket, cluster: str) -> bool:
    """True if the cluster's secrets, or else those of one of its backups, do not require signatures yet."""
    with suppress(InvalidInput):
        return find_mark(bucket, cluster, load_key(provider)) is False
    return False


def awaits_list(provider: Provider, bucket: Bucket, cluster: str) -> bool:
    """True if the cluster predates signatures, and its name has no list, or only an earlier cluster's."""
    if not predates_signatures(provider, bucket, cluster):
        return False
    has_list = any(bucket.list(names.signed_lists_prefix(cluster)))
    return not has_list or SignedBucket(bucket.provider).is_name_reused(cluster)


def enforce_signatures(provider: Provider, bucket: Bucket, cluster: str, open_bucket: OpenBucket) -> None:
    """Sign the bucket's packages and the cluster's documents as they are, and accept no unsigned ones later.

    It does nothing unless the cluster predates signatures, and it can be repeated after a failure.
    bucket: a `SignedBucket`, like those that `open_bucket` returns.
    """
    if not predates_signatures(provider, bucket, cluster):
        return
    keys = require_key(provider, bucket)
    with lock_secrets(bucket, cluster, "sign"):
        sign_existing_packages(provider, bucket)
        for name, region in copy_locations(bucket, cluster):
            try:
                second = open_bucket(name, region)
                if predates_signatures(provider, second, cluster):
                    sign_and_mark(second, cluster, keys)
            except (ForbiddenError, NotFoundError, InvalidInput) as error:
                _log.warning("the copies of %s in bucket %s cannot be signed: %s", cluster, name, error)
        sign_and_mark(bucket, cluster, keys)
        for secrets in cluster_secrets(bucket, cluster):
            add_mark(secrets, keys)
    _log.info("signed the record and the backups of %s; unsigned ones are ignored from now on", cluster)


def sign_and_mark(bucket: Bucket, cluster: str, keys: MasterKey) -> None:
    """Write the list, and mark the backups' secrets: any of them could later pass for the cluster's own.

    bucket: a `SignedBucket` that requires the key. keys: with the bucket's active key selected.
    """
    by_date: dict[str, dict[str, str]] = {}
    for key, digest in _write_signed_list(bucket, cluster, keys.id).items():
        by_date.setdefault(names.backup_date(cluster, key), {})[key] = digest

    def mark(secrets: EncryptedObject) -> None:
        add_mark(secrets, keys, by_date.get(secrets.date) if secrets.date else None)

    with ThreadPoolExecutor(PARALLEL_READS) as pool:
        list(pool.map(mark, backup_secrets(bucket, cluster)))


def _write_signed_list(bucket: Bucket, cluster: str, fingerprint: str) -> dict[str, str]:
    """Replace the cluster's lists by one with the documents that are authentic now. Return their hashes."""
    prefix, now = names.signed_lists_prefix(cluster), datetime.now(UTC)
    listed = [key for key in _list_keys(bucket, cluster) if find_document_cluster(key)]
    old_lists = [key for key in listed if key.startswith(prefix)]
    keys = [key for key in listed if key not in old_lists]
    with ThreadPoolExecutor(PARALLEL_READS) as pool:
        read = zip(keys, pool.map(bucket.get, keys), strict=True)
        contents = {key: content for key, content in read if content is not None}
    documents = {key: digest_document(content) for key, content in contents.items()}
    if not documents:
        return {}
    signed = SignedList(documents=documents, cluster_uids=_list_uids(contents, cluster), written=now)
    own_key = f"{prefix}{fingerprint}.json"
    if own_key in old_lists and SignedBucket(bucket.provider).is_name_reused(cluster):
        # An immutable bucket would keep the list of the earlier cluster.
        own_key = f"{prefix}{fingerprint}-{now:%Y%m%d-%H%M%S}.json"
    # In an immutable bucket, the list is that of an earlier attempt, and the older ones cannot be deleted.
    with suppress(ImmutableError):
        bucket.put(own_key, signed.model_dump_json(indent=2).encode())
        for key in old_lists:
            if key != own_key:
                bucket.delete(key)
    return documents


def _list_uids(contents: Mapping[str, bytes], cluster: str) -> tuple[str, ...]:
    """Return the uids in the entries of backups."""
    uids = set[str]()
    for key, content in contents.items():
        if key == names.backup_entry_key(cluster, names.backup_date(cluster, key)):
            with suppress(ValueError, LookupError, TypeError, RecursionError):
                uids.add(str(json.loads(content)["cluster_uid"]))
    return tuple(sorted(uids - {""}))


def list_unverifiable(keys: MasterKey, bucket: Bucket, open_bucket: OpenBucket) -> Iterator[str]:
    """Describe the documents and lists, also among the second copies, that only other keys can verify."""
    for cluster in cluster_names(bucket):
        for place in (bucket, *(open_bucket(*location) for location in copy_locations(bucket, cluster))):
            # A plain bucket returns the signatures.
            yield from _list_unverifiable(Bucket(place.provider), cluster, keys)


def _list_unverifiable(bucket: Bucket, cluster: str, keys: MasterKey) -> Iterator[str]:
    document_keys = [key for key in _list_keys(bucket, cluster) if find_document_cluster(key)]
    with ThreadPoolExecutor(PARALLEL_READS) as pool:
        contents = zip(document_keys, pool.map(bucket.get, document_keys), strict=True)
        stored = {key: content for key, content in contents if content}
    listed = set[tuple[str, str]]()
    for key, content in stored.items():
        if key.startswith(names.signed_lists_prefix(cluster)) and (text := open_document(content, keys, key)):
            listed.update(read_stored(SignedList, text, key).documents.items())
    for key, content in stored.items():
        signers = list_signers(content)
        is_listed = (key, digest_document(remove_signature(content))) in listed
        if signers and set(signers).isdisjoint(keys.ids) and not is_listed:
            yield f"oss://{bucket.name}/{key} is signed with key {signers[0]}, which the file lacks"


def _list_keys(bucket: Bucket, cluster: str) -> Iterator[str]:
    yield from (names.cluster_key(cluster), names.stored_objects_key(cluster), names.memory_key(cluster))
    for prefix in (names.backup_folder(cluster), timeline_prefix(cluster)):
        yield from (info.key for info in bucket.list(prefix))
