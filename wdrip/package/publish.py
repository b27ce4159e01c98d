"""Puts a built package into the bucket: `wdrip build --upload`."""

from pathlib import Path

from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.package import REBUILD_INDEX, AddonEntry, PackageEntry, PackageIndex
from wdrip.names import PACKAGE_INDEX_KEY
from wdrip.package.addons import BuiltAddon
from wdrip.package.architecture import require_amd64
from wdrip.package.build import BuiltPackage
from wdrip.package.extract import extract_images_archive, extract_worker_archive
from wdrip.package.store import Report, recorded_sha256


def publish(built: BuiltPackage | BuiltAddon, bucket: Bucket, report: Report) -> None:
    """Upload the package unless the bucket has it, then add it to the index.

    The bucket is created if it is missing. The index is written last, so it never lists a missing package.
    OSS has no conditional overwrite: of two simultaneous uploads, one may lose its index entry. Running it
    again adds the entry without uploading. Raises PermanentError if the upload is incomplete, or a
    binary is not for amd64.
    """
    require_amd64(built, report)
    entry = built.entry
    bucket.ensure()
    _upload(entry, built.archive, bucket, report)
    bucket.put(entry.manifest_key, built.manifest.model_dump_json(indent=1).encode())
    index = read_package_index(bucket).with_entry(entry)
    bucket.put(PACKAGE_INDEX_KEY, index.model_dump_json(indent=1).encode())


def publish_worker_archive(built: BuiltPackage, bucket: Bucket, report: Report) -> PackageEntry:
    """Upload the worker nodes' part of a package unless the bucket has it. The index does not list it."""
    archive = extract_worker_archive(built, report)
    entry = built.entry.for_workers(archive.stat().st_size, recorded_sha256(archive))
    _upload(entry, archive, bucket, report)
    return entry


def publish_images_archive(built: BuiltPackage, bucket: Bucket, report: Report) -> PackageEntry:
    """Like `publish_worker_archive`, for the images of kube-proxy and CoreDNS."""
    archive = extract_images_archive(built, report)
    entry = built.entry.for_part(built.entry.images_key, archive.stat().st_size, recorded_sha256(archive))
    _upload(entry, archive, bucket, report)
    return entry


def _upload(entry: PackageEntry | AddonEntry, archive: Path, bucket: Bucket, report: Report) -> None:
    existing = bucket.head(entry.key)
    if existing is not None and (existing.size, existing.sha256) == (entry.size, entry.sha256):
        report(f"oss://{bucket.name}/{entry.key} already exists")
        return
    report(f"uploading {entry.name}, {entry.size / 1e6:.0f} MB, to oss://{bucket.name}/{entry.key}")
    if bucket.upload(entry.key, archive).sha256 != entry.sha256:
        remedy = f"run `wdrip build --upload {entry.build_option}` again"
        raise PermanentError(f"{archive} has changed since it was built", remedy=remedy)


def read_package_index(bucket: Bucket) -> PackageIndex:
    """Return the packages in the bucket. Raises PermanentError when its index is damaged."""
    content = bucket.get(PACKAGE_INDEX_KEY)
    if content is None:
        return PackageIndex()
    try:
        return PackageIndex.model_validate_json(content)
    except ValueError as error:
        problem = f"oss://{bucket.name}/{PACKAGE_INDEX_KEY} is not a package index"
        raise PermanentError(problem, remedy=REBUILD_INDEX) from error
