"""Buckets, objects and uploads by name: descriptions in the store, bytes in blobs.

A change is one store transaction after the new blob is on disk; replaced blobs are removed afterwards. After
a kill at any point, the store refers only to complete blobs.
"""

from collections.abc import Callable, Iterator
from datetime import datetime

from localcloud.core.context import Context
from localcloud.oss.blobs import Blobs
from localcloud.oss.errors import OssError, file_immutable, no_such_bucket, no_such_upload
from localcloud.oss.models import NULL_VERSION, Bucket, Part, StoredObject, Upload

_BUCKETS = "oss.bucket"
_UPLOADS = "oss.upload"
_SCAN_BATCH = 1000

Check = Callable[[StoredObject | None], None]


def _objects(bucket: str) -> str:
    return f"oss.object/{bucket}"


def _history(bucket: str) -> str:
    return f"oss.history/{bucket}"


def _parts(upload_id: str) -> str:
    return f"oss.part/{upload_id}"


class ObjectStorage:
    def __init__(self, context: Context) -> None:
        self._store = context.store
        self._now = context.now
        self.blobs = Blobs(context.state_dir / "oss")

    async def start(self) -> None:
        """Remove what an interrupted write left behind."""
        used = {
            blob
            for bucket in self.buckets()
            for key in self.versioned_keys(bucket.name)
            for stored in self.versions(bucket.name, key)
            for blob in stored.blobs
        }
        used |= {part.blob for upload in self.uploads() for part in self.parts(upload.id)}
        self.blobs.remove_all_but(used)

    async def stop(self) -> None:
        """Nothing is held open between requests."""

    def bucket(self, name: str) -> Bucket | None:
        document = self._store.get(_BUCKETS, name)
        return None if document is None else Bucket.load(document)

    def buckets(self) -> list[Bucket]:
        return [Bucket.load(document) for _, document in self._store.scan(_BUCKETS)]

    def put_bucket(self, bucket: Bucket) -> None:
        self._store.put(_BUCKETS, bucket.name, bucket.document())

    def delete_bucket(self, name: str) -> None:
        self._store.delete(_BUCKETS, name)

    def object(self, bucket: str, key: str) -> StoredObject | None:
        """Return the object's current version; None if there is none, or it was deleted."""
        document = self._store.get(_objects(bucket), key)
        return None if document is None else StoredObject.load(document)

    def put_object(self, bucket: str, stored: StoredObject, check: Check) -> None:
        """Create or replace an object whose blobs are complete, or remove these if `check` raises.

        `check` gets the existing object and raises OssError to reject. Raises NoSuchBucket (404) when
        the bucket was deleted while the object was received.
        """
        try:
            replaced = self._replace(bucket, stored, check, forget_upload=None)
        except OssError:
            self.blobs.remove(stored.blobs)
            raise
        self.blobs.remove(replaced)

    def change_object(self, bucket: str, changed: StoredObject) -> None:
        """Change the metadata of an existing object; its bytes stay."""
        self._store.put(_objects(bucket), changed.key, changed.document())

    def delete_object(self, bucket: Bucket, key: str, now: datetime) -> StoredObject | None:
        """Delete an object if it exists. With versioning, add a delete marker instead and return it."""
        marker = None
        if bucket.versioning:
            marker = StoredObject(
                key=key,
                blobs=(),
                size=0,
                etag="",
                crc64="",
                modified=now,
                kind="DeleteMarker",
                version=bucket.new_version(),
            )
        with self._store.transaction():
            markers = [] if marker is None else [marker]
            unused = self._store_versions(
                bucket.name, key, [*markers, *self._surviving_versions(bucket, key)]
            )
        self.blobs.remove(unused)
        return marker

    def versions(self, bucket: str, key: str) -> list[StoredObject]:
        """Return all versions of an object and its delete markers, newest first."""
        current, document = self.object(bucket, key), self._store.get(_history(bucket), key)
        earlier = [StoredObject.load(stored) for stored in document["versions"]] if document else []
        return [current, *earlier] if current else earlier

    def versioned_keys(self, bucket: str, at_least: str = "", below: str | None = None) -> list[str]:
        """Keys that have a version or a delete marker, in the order of their UTF-8 bytes."""
        kinds = (_objects(bucket), _history(bucket))
        keys = {key for kind in kinds for key, _ in self._store.scan(kind, at_least=at_least, below=below)}
        return sorted(keys, key=str.encode)

    def delete_version(self, bucket: str, key: str, version: str) -> StoredObject | None:
        """Remove one version or delete marker permanently, and return it; the newest one left is current."""
        with self._store.transaction():
            versions = self.versions(bucket, key)
            unused = self._store_versions(
                bucket, key, [stored for stored in versions if stored.version != version]
            )
        self.blobs.remove(unused)
        return next((stored for stored in versions if stored.version == version), None)

    def scan(self, bucket: str, at_least: str = "", below: str | None = None) -> Iterator[StoredObject]:
        """Objects with `at_least` <= key (< `below`) in the order of their keys' UTF-8 bytes."""
        while True:
            batch = list(
                self._store.scan(_objects(bucket), at_least=at_least, below=below, limit=_SCAN_BATCH)
            )
            yield from (StoredObject.load(document) for _, document in batch)
            if len(batch) < _SCAN_BATCH:
                return
            at_least = batch[-1][0] + "\0"

    def upload(self, upload_id: str) -> Upload | None:
        document = self._store.get(_UPLOADS, upload_id)
        return None if document is None else Upload.load(document)

    def uploads(self, bucket: str | None = None) -> list[Upload]:
        """Uploads (of a bucket) by key and then by id."""
        uploads = [Upload.load(document) for document in self._store.list(_UPLOADS)]
        wanted = [upload for upload in uploads if bucket in (None, upload.bucket)]
        return sorted(wanted, key=lambda upload: (upload.key.encode(), upload.id))

    def put_upload(self, upload: Upload) -> None:
        self._store.put(_UPLOADS, upload.id, upload.document())

    def parts(self, upload_id: str) -> list[Part]:
        return [Part.load(document) for _, document in self._store.scan(_parts(upload_id))]

    def put_part(self, upload_id: str, part: Part) -> None:
        """Store or replace a part whose blob is complete.

        Raises NoSuchUpload (404), and removes the blob, when the upload ended while the part was received.
        """
        identity = f"{part.number:05d}"
        with self._store.transaction():
            alive = self.upload(upload_id) is not None
            replaced = self._store.get(_parts(upload_id), identity)
            if alive:
                self._store.put(_parts(upload_id), identity, part.document())
        if not alive:
            self.blobs.remove([part.blob])
            raise no_such_upload(upload_id)
        if replaced is not None:
            self.blobs.remove([Part.load(replaced).blob])

    def complete_upload(self, upload: Upload, result: StoredObject, check: Check) -> None:
        """Store the assembled object and remove the upload; the parts stay if `check` raises."""
        self.blobs.remove(self._replace(upload.bucket, result, check, forget_upload=upload.id))

    def abort_upload(self, upload_id: str) -> None:
        with self._store.transaction():
            parts = self._delete_upload(upload_id)
        self.blobs.remove(part.blob for part in parts)

    def _replace(
        self, bucket: str, stored: StoredObject, check: Check, forget_upload: str | None
    ) -> list[str]:
        """Store the object, and return the names of the blobs that are no longer referenced."""
        with self._store.transaction():
            described = self.bucket(bucket)
            if described is None:
                raise no_such_bucket(bucket)
            check(self.object(bucket, stored.key))
            unused = self._store_versions(
                bucket, stored.key, [stored, *self._surviving_versions(described, stored.key)]
            )
            parts = self._delete_upload(forget_upload) if forget_upload else []
        return sorted({*unused, *(part.blob for part in parts)} - {*stored.blobs})

    def _surviving_versions(self, bucket: Bucket, key: str) -> list[StoredObject]:
        """Return the versions of an object that remain if it is written or deleted now."""
        if bucket.versioning is None:
            return []
        versions = self.versions(bucket.name, key)
        if bucket.versioning == "Enabled":
            return versions
        return [stored for stored in versions if stored.version != NULL_VERSION]

    def _store_versions(self, bucket: str, key: str, versions: list[StoredObject]) -> list[str]:
        """Store these versions, newest first, in place of the present ones; returns blobs no longer used.

        Raises FileImmutable (409) when a retention policy protects one that would be destroyed.
        """
        present, described = self.versions(bucket, key), self.bucket(bucket)
        destroyed = [stored for stored in present if stored not in versions]
        if described and any(described.protects(stored, self._now()) for stored in destroyed):
            raise file_immutable(key)
        before = {blob for stored in present for blob in stored.blobs}
        current = versions[:1] if versions and not versions[0].is_marker else []
        earlier = versions[len(current) :]
        for kind, document in (
            (_objects(bucket), current[0].document() if current else None),
            (_history(bucket), {"versions": [stored.document() for stored in earlier]} if earlier else None),
        ):
            if document is None:
                self._store.delete(kind, key)
            else:
                self._store.put(kind, key, document)
        return sorted(before - {blob for stored in versions for blob in stored.blobs})

    def _delete_upload(self, upload_id: str) -> list[Part]:
        parts = self.parts(upload_id)
        self._store.delete(_UPLOADS, upload_id)
        for part in parts:
            self._store.delete(_parts(upload_id), f"{part.number:05d}")
        return parts
