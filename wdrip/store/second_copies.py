"""Second copies of backups, which are stored in a separate bucket."""

from collections.abc import Callable

from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.backup.index import BackupEntry, SecondCopy
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.provider import Provider
from wdrip.store.keys.signed_bucket import SignedBucket


def second_bucket(provider: Provider, bucket: str, region: str) -> Bucket:
    """Return the bucket of second copies. Raises InvalidInput when it is the provider's own."""
    if bucket == provider.bucket:
        raise InvalidInput(
            "backup.copyTo.bucket",
            f"{bucket} is the primary bucket of the backups",
            "name another bucket, preferably in another region",
        )
    return SignedBucket(provider.with_bucket(bucket, region))


def require_second_bucket(provider: Provider, policy: BackupPolicy) -> None:
    """Check the bucket that the policy names for second copies, if any, and create it if it is missing.

    Raises InvalidInput when it cannot be used.
    """
    if policy.copy_to is None:
        return
    bucket = second_bucket(provider, policy.copy_to.bucket, policy.copy_to.region)
    try:
        bucket.ensure()
    except InvalidInput as error:
        raise InvalidInput("backup.copyTo.bucket", error.problem, error.remedy) from error


def select_source_bucket(entry: BackupEntry, first: Bucket, second: Callable[[SecondCopy], Bucket]) -> Bucket:
    """Return the bucket to read the backup from: `first`, unless only the second copy is complete."""
    copy = entry.second_copy
    if copy is None or copy.copied_at is None or not _describe_mismatch(first, entry):
        return first
    other = second(copy)
    return first if _describe_mismatch(other, entry) else other


def _describe_mismatch(bucket: Bucket, entry: BackupEntry) -> str:
    """Say that the bucket's copy of the backup is missing or has the wrong size; empty if it is complete."""
    info = bucket.head(entry.path)
    return entry.describe_mismatch(None if info is None else info.size)
