"""Finds out whether a bucket is open to the internet."""

from contextlib import suppress

from wdrip.clients.bucket_errors import BucketDeniedError
from wdrip.clients.errors import POLICY_REMEDY, NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput
from wdrip.models.change_state.findings import Finding
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.config.provider import Provider
from wdrip.store.second_copies import second_bucket


def find_public_access(bucket: Bucket, region: str) -> Finding | None:
    """Return a finding if the bucket's ACL or policy makes it public, and public access is not blocked.

    Credentials with the RAM policy of an earlier release can read only the ACL.
    """
    return _inspect(bucket, region)[0]


def require_private(bucket: Bucket, region: str, field: str = "bucketName") -> list[str]:
    """Raise InvalidInput if the bucket exists and is public. Return a note if its policy cannot be read."""
    try:
        finding, notes = _inspect(bucket, region)
    except (NotFoundError, BucketDeniedError):
        # `Bucket.ensure` creates a missing bucket, and explains why the settings of another cannot be read.
        return []
    if finding:
        raise InvalidInput(field, finding.message, finding.remedy)
    return notes


def require_private_copies(
    provider: Provider, new: BackupPolicy, old: BackupPolicy | None = None
) -> list[str]:
    """Like `require_private`, for the bucket of second copies, unless the `old` policy already uses it."""
    target = new.copy_to
    if target is None or (old and old.copy_to and old.copy_to.bucket == target.bucket):
        return []
    bucket = second_bucket(provider, target.bucket, target.region)
    return require_private(bucket, bucket.provider.region, "backup.copyTo.bucket")


def _inspect(bucket: Bucket, region: str) -> tuple[Finding | None, list[str]]:
    acl, has_public_policy, notes = bucket.settings().acl, False, []
    try:
        has_public_policy = bucket.has_public_policy()
    except BucketDeniedError:
        notes.append(
            f"it is unknown whether a policy makes bucket {bucket.name} public, because the credentials "
            f"lack oss:GetBucketPolicyStatus; {POLICY_REMEDY}"
        )
    if acl == "private" and not has_public_policy:
        return None, notes
    with suppress(BucketDeniedError):
        if bucket.blocks_public_access():
            return None, []
    return _describe(bucket.name, region, acl, has_public_policy=has_public_policy), []


def _describe(bucket: str, region: str, acl: str, *, has_public_policy: bool) -> Finding:
    if has_public_policy:
        return Finding(
            f"the policy of bucket {bucket} allows public access, which can include the Secrets in backups",
            f"run `ossutil api put-bucket-public-access-block --bucket {bucket} --region {region} "
            """--public-access-block-configuration '{"BlockPublicAccess":"true"}'`""",
        )
    access = "read and change" if acl == "public-read-write" else "read"
    return Finding(
        f"anyone on the internet may {access} bucket {bucket} (ACL {acl}), including the Secrets in backups",
        f"run `ossutil api put-bucket-acl --bucket {bucket} --region {region} --acl private`, "
        f"or with ossutil 1.0 `ossutil set-acl oss://{bucket} private -b`",
    )
