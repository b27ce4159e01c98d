"""Verifies that a set of keys decrypts every cluster and backup of a bucket, including second copies."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import Phase
from wdrip.security.encryption import decrypt_object, read_key_id
from wdrip.security.key_file import MasterKey
from wdrip.store.keys.encrypted_objects import (
    EncryptedObject,
    backup_secrets,
    cluster_names,
    cluster_secrets,
    copy_locations,
    find_record,
)
from wdrip.store.keys.master_key import PARALLEL_READS

OpenBucket = Callable[[str, str], Bucket]
"""Returns a bucket of second copies, given its name and region."""


@dataclass
class KeyVerification:
    """The result of trying the keys on every encrypted object."""

    clusters: int = 0
    backups: int = 0
    copies: int = 0
    undecrypted: list[str] = field(default_factory=list)
    """Objects that need a missing key, and buckets that cannot be read. Either fails the verification."""
    damaged: list[str] = field(default_factory=list)
    """Objects that are missing or that no key could decrypt."""


def verify_keys(keys: MasterKey, bucket: Bucket, open_bucket: OpenBucket) -> KeyVerification:
    """Decrypt every object. Raises WdripError if the first bucket cannot be read."""
    result = KeyVerification()
    with ThreadPoolExecutor(PARALLEL_READS) as pool:

        def count_decrypted(objects: list[EncryptedObject]) -> int:
            contents = pool.map(lambda encrypted: encrypted.bucket.get(encrypted.key), objects)
            return sum(_try_decrypt(keys, *pair, result) for pair in zip(objects, contents, strict=True))

        for cluster in cluster_names(bucket):
            secrets = cluster_secrets(bucket, cluster)
            own = [encrypted for encrypted in secrets if encrypted.key == names.secrets_key(cluster)]
            result.clusters += count_decrypted(own)
            count_decrypted([encrypted for encrypted in secrets if encrypted not in own])
            result.backups += count_decrypted(backup_secrets(bucket, cluster))
            result.damaged += _find_missing_secrets(bucket, cluster, has_secrets=bool(own))
            for name, region in copy_locations(bucket, cluster):
                try:
                    second = open_bucket(name, region)
                    # A bucket that does not exist lists as empty.
                    second.settings()
                    result.copies += count_decrypted(backup_secrets(second, cluster))
                except WdripError as error:
                    result.undecrypted.append(
                        f"the copies of {cluster} in bucket {name} cannot be read: {error}"
                    )
    return result


def _try_decrypt(
    keys: MasterKey, encrypted: EncryptedObject, content: bytes | None, result: KeyVerification
) -> bool:
    if content is None:
        # Retention or a recovery has removed it since it was listed.
        return False
    fingerprint = read_key_id(content)
    if fingerprint and fingerprint not in keys.ids:
        result.undecrypted.append(
            f"{encrypted.url} is encrypted with key {fingerprint}, which the file lacks"
        )
        return False
    try:
        decrypt_object(content, keys, encrypted.purpose)
    except PermanentError as error:
        result.damaged.append(str(error).replace(encrypted.purpose, encrypted.url, 1))
        return False
    return True


def _find_missing_secrets(bucket: Bucket, cluster: str, *, has_secrets: bool) -> list[str]:
    """Describe the secrets that a running cluster or a complete backup should have but does not."""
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
