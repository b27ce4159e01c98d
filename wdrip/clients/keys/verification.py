"""Proves that a set of keys opens every cluster and backup of a bucket, including second copies."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from wdrip import names
from wdrip.clients.keys.encrypted_objects import (
    EncryptedObject,
    backup_secrets,
    cluster_names,
    cluster_secrets,
    copy_locations,
    find_record,
)
from wdrip.clients.keys.master_key import PARALLEL_READS
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import Phase
from wdrip.security.encryption import decrypt_object, read_key_id
from wdrip.security.key_file import MasterKey

OpenBucket = Callable[[str, str], Bucket]
"""A bucket of second copies, by name and region."""


@dataclass
class Verification:
    """The result of trying the keys on every sealed object."""

    clusters: int = 0
    backups: int = 0
    copies: int = 0
    undecrypted: list[str] = field(default_factory=list)
    """Objects that need a key which was not given, and buckets that could not be read: the proof fails."""
    damaged: list[str] = field(default_factory=list)
    """Objects that are missing or that no key would open."""


def verify_keys(keys: MasterKey, bucket: Bucket, open_bucket: OpenBucket) -> Verification:
    """Decrypt every sealed object. Raises WdripError if the first bucket cannot be read."""
    result = Verification()
    with ThreadPoolExecutor(PARALLEL_READS) as pool:

        def count_opened(objects: list[EncryptedObject]) -> int:
            contents = pool.map(lambda sealed: sealed.bucket.get(sealed.key), objects)
            return sum(_opens(keys, *pair, result) for pair in zip(objects, contents, strict=True))

        for cluster in cluster_names(bucket):
            secrets = cluster_secrets(bucket, cluster)
            own = [sealed for sealed in secrets if sealed.key == names.secrets_key(cluster)]
            result.clusters += count_opened(own)
            count_opened([sealed for sealed in secrets if sealed not in own])
            result.backups += count_opened(backup_secrets(bucket, cluster))
            result.damaged += _missing(bucket, cluster, has_secrets=bool(own))
            for name, region in copy_locations(bucket, cluster):
                try:
                    second = open_bucket(name, region)
                    # A bucket that does not exist lists as empty.
                    second.settings()
                    result.copies += count_opened(backup_secrets(second, cluster))
                except WdripError as error:
                    result.undecrypted.append(
                        f"the copies of {cluster} in bucket {name} cannot be read: {error}"
                    )
    return result


def _opens(keys: MasterKey, sealed: EncryptedObject, content: bytes | None, result: Verification) -> bool:
    if content is None:
        # Retention or a recovery has removed it since it was listed.
        return False
    fingerprint = read_key_id(content)
    if fingerprint and fingerprint not in keys.ids:
        result.undecrypted.append(f"{sealed.url} is sealed with key {fingerprint}, which the file lacks")
        return False
    try:
        decrypt_object(content, keys, sealed.purpose)
    except PermanentError as error:
        result.damaged.append(str(error).replace(sealed.purpose, sealed.url, 1))
        return False
    return True


def _missing(bucket: Bucket, cluster: str, *, has_secrets: bool) -> list[str]:
    """Secrets that a running cluster or a complete backup must have, and lacks."""
    listed = {found.key for found in bucket.list(names.backup_folder(cluster))}
    dates = sorted({names.backup_date(cluster, key) for key in listed} - {""})
    keys = [
        names.backup_secrets_key(cluster, date)
        for date in dates
        if names.backup_entry_key(cluster, date) in listed
        and names.backup_secrets_key(cluster, date) not in listed
    ]
    if not has_secrets and (record := find_record(bucket, cluster)) and record.phase is Phase.RUNNING:
        keys.append(names.secrets_key(cluster))
    return [f"oss://{bucket.name}/{key} is missing" for key in keys if bucket.head(key) is None]
