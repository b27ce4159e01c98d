"""The bucket's index of software packages."""

from contextlib import suppress

from activities.store.secrets import read_bundle
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.errors import ForbiddenError
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.package import REBUILD_INDEX, AddonEntry, PackageEntry, PackageIndex, PackageManifest
from wdrip.store.keys.package_hashes import list_hashes, package_hash, read_signed, read_trusted


def read_package_index(bucket: Bucket) -> PackageIndex:
    """Return the index; an empty one if there is none. Raises PermanentError if it is damaged."""
    content = bucket.get(names.PACKAGE_INDEX_KEY)
    if content is None:
        return PackageIndex()
    try:
        return read_stored(PackageIndex, content, f"oss://{bucket.name}/{names.PACKAGE_INDEX_KEY}")
    except NotUnderstoodError as error:
        raise PermanentError(str(error), remedy=REBUILD_INDEX) from error


def find_package(record: ClusterRecord, bucket: Bucket) -> PackageEntry:
    """Return the package that the cluster was created with, because its add-ons name the images in it.

    If that is no longer in the bucket, return the latest upload of that name, or raise PermanentError.
    """
    original = record.software
    if original is not None and bucket.head(original.key) is not None:
        return original
    return read_package_index(bucket).named(record.package)


def has_package(bucket: Bucket, package: PackageEntry) -> bool:
    """True if the bucket has this package, or another upload of the same name."""
    if bucket.head(package.key) is not None:
        return True
    uploads = read_package_index(bucket).packages
    return any(entry.name == package.name and bucket.head(entry.key) for entry in uploads)


def choose_worker_archive(clients: Clients, record: ClusterRecord, package: PackageEntry) -> PackageEntry:
    """Return the package's smaller archive for worker nodes if it is trusted, or else the whole package."""
    return _choose_part(clients, record, package, package.worker_key)


def choose_images_archive(clients: Clients, record: ClusterRecord, package: PackageEntry) -> PackageEntry:
    """Return the smallest trusted archive of the package that has the images of kube-proxy and CoreDNS."""
    return _choose_part(clients, record, package, package.images_key, package.worker_key)


def _choose_part(clients: Clients, record: ClusterRecord, package: PackageEntry, *keys: str) -> PackageEntry:
    """Return the first trusted partial archive among `keys`, or else the whole package."""
    provider, bucket = clients.provider(record.provider), clients.bucket(record.provider)
    parts = _find_parts(bucket, package, *keys)
    if not parts:
        return package
    trusted = (*read_signed(provider, bucket), *(read_pinned_hashes(clients, record) or ()))
    return next((part for part in parts if package_hash(part) in trusted), package)


def _find_parts(bucket: Bucket, package: PackageEntry, *keys: str) -> list[PackageEntry]:
    """Return an entry for each partial archive among `keys` that is in the bucket and has a hash."""
    heads = ((key, bucket.head(key)) for key in keys)
    return [package.for_part(key, head.size, head.sha256) for key, head in heads if head and head.sha256]


def hashes_to_pin(clients: Clients, record: ClusterRecord) -> tuple[str, ...]:
    """Return the hashes of the bucket's trusted packages, which a new cluster pins in its secrets."""
    provider, bucket = clients.provider(record.provider), clients.bucket(record.provider)
    index, trusted = read_package_index(bucket), read_trusted(provider, bucket)
    entries: list[PackageEntry | AddonEntry] = [*index.packages, *index.addons]
    for package in index.packages:
        entries += _find_parts(bucket, package, package.worker_key, package.images_key)
    if record.software:
        entries.append(record.software)
    return tuple(sorted({item for entry in entries for item in list_hashes(entry)}.intersection(trusted)))


def read_pinned_hashes(clients: Clients, record: ClusterRecord) -> tuple[str, ...] | None:
    """Return the package hashes in the cluster's secrets; None if the secrets are lost.

    Lost secrets are not an error here, because a recovery must work without them.
    """
    try:
        return read_bundle(clients, record).packages
    except ForbiddenError:
        raise
    except PermanentError:
        return None


def read_manifest(bucket: Bucket, package: PackageEntry) -> PackageManifest:
    """Return a package's list of contents. Raises PermanentError if it is missing or damaged.

    A cluster stays with its package when another build is uploaded under the same name. That build's
    components take the same flags, so its manifest stands in for one that is unreadable or lists no flags.
    """
    with suppress(PermanentError):
        if (manifest := _read_own_manifest(bucket, package)).arguments:
            return manifest
    uploads = (entry for entry in read_package_index(bucket).packages if entry.name == package.name)
    return _read_own_manifest(bucket, next(uploads, package))


def _read_own_manifest(bucket: Bucket, package: PackageEntry) -> PackageManifest:
    content = bucket.get(package.manifest_key)
    remedy = f"upload the package again: wdrip build --upload --kubernetes {package.versions.kubernetes}"
    if content is None:
        raise PermanentError(f"oss://{bucket.name}/{package.manifest_key} is missing", remedy=remedy)
    try:
        return read_stored(PackageManifest, content, f"oss://{bucket.name}/{package.manifest_key}")
    except NotUnderstoodError as error:
        raise PermanentError(str(error), remedy=remedy) from error
