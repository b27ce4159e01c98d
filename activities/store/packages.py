"""The bucket's index of software packages."""

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.package import PackageEntry, PackageIndex, PackageManifest


def read_package_index(bucket: Bucket) -> PackageIndex:
    """Every package in the bucket; none when there is no index. Raises PermanentError when it is damaged."""
    content = bucket.get(names.PACKAGE_INDEX_KEY)
    if content is None:
        return PackageIndex()
    try:
        return read_stored(PackageIndex, content, f"oss://{bucket.name}/{names.PACKAGE_INDEX_KEY}")
    except NotUnderstoodError as error:
        remedy = "delete that object, then upload every package again: wdrip build --upload"
        raise PermanentError(f"{error}; {remedy}") from error


def find_package(record: ClusterRecord, bucket: Bucket) -> PackageEntry:
    """The software for a cluster's machines: the package of its create, whatever was uploaded under that name
    since, since its add-ons name the images in it. Another one only when that is no longer in the bucket.

    Raises PermanentError when there is none.
    """
    own = record.software
    if own is not None and bucket.head(own.key) is not None:
        return own
    return read_package_index(bucket).named(record.package)


def read_manifest(bucket: Bucket, package: PackageEntry) -> PackageManifest:
    """What a package holds. Raises PermanentError when its manifest is missing or damaged."""
    content = bucket.get(package.manifest_key)
    remedy = f"upload the package again: wdrip build --upload --kubernetes {package.versions.kubernetes}"
    if content is None:
        raise PermanentError(f"oss://{bucket.name}/{package.manifest_key} is missing; {remedy}")
    try:
        return read_stored(PackageManifest, content, f"oss://{bucket.name}/{package.manifest_key}")
    except NotUnderstoodError as error:
        raise PermanentError(f"{error}; {remedy}") from error
