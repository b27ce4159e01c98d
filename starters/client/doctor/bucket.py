"""Checks of the bucket and of what it holds: the encryption key and packages."""

from activities.store.packages import read_package_index
from wdrip import names
from wdrip.clients.bucket_errors import BucketDeniedError
from wdrip.clients.errors import NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.findings import Finding
from wdrip.models.config.backup_policy import CopyTarget
from wdrip.models.config.provider import Provider
from wdrip.planning.backup.health import find_public_access
from wdrip.security.key_file import is_missing
from wdrip.store.keys.index import key_reminders
from wdrip.store.keys.master_key import require_bucket_without_key, require_key
from wdrip.store.second_copies import second_bucket


def check_bucket(bucket: Bucket) -> Finding:
    try:
        settings = bucket.settings()
        bucket.reject_suspended_versioning(settings)
        # Calls about objects take another endpoint and other permissions than the settings.
        next(bucket.list(names.CLUSTERS_PREFIX), None)
        bucket.get(names.PACKAGE_INDEX_KEY)
    except NotFoundError:
        warning = "the first create makes it, and only then can its endpoint be checked"
        return Finding.passed(f"{bucket.name} does not exist, so its name is free", [warning])
    except BucketDeniedError as error:
        raise error.refusal() from error
    except PermanentError as error:
        if "UserDisable" not in str(error):
            raise
        problem = "is locked for an unpaid bill or for security, or has not activated OSS (UserDisable)"
        raise InvalidInput("account", problem, "check its bills and OSS in the console") from error
    if finding := find_public_access(bucket.name, settings.acl):
        raise InvalidInput("bucketName", finding.message, finding.remedy)
    return Finding.passed(
        f"{bucket.name} is private, {'with' if settings.versioning else 'without'} versioning"
    )


def check_second_bucket(provider: Provider, target: CopyTarget) -> Finding:
    try:
        return check_bucket(second_bucket(provider, target.bucket, target.region))
    except InvalidInput as error:
        if error.field == "account":
            raise
        raise InvalidInput("backup.copyTo.bucket", error.problem, error.remedy) from error


def check_key(provider: Provider, bucket: Bucket) -> Finding:
    path = provider.encryption_key_file
    if is_missing(path):
        require_bucket_without_key(path, bucket)
        return Finding.passed(
            "there is no encryption key yet", ["`wdrip key create` or `wdrip bootstrap` makes it"]
        )
    return Finding.passed(f"{path} has key {require_key(provider, bucket).id}", key_reminders(bucket))


def check_any_package(bucket: Bucket) -> Finding:
    versions = [package.versions.kubernetes for package in read_package_index(bucket).packages]
    if not versions:
        return Finding.passed("the bucket has none", ["`wdrip build --upload` or `wdrip bootstrap` adds one"])
    return Finding.passed(f"the bucket has Kubernetes {abbreviate_list(sorted(set(versions)))}")
