"""The bucket with index, packages, secrets and backups: a typed interface to the OSS SDK."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from importlib.util import find_spec
from io import BytesIO
from pathlib import Path
from types import MappingProxyType
from typing import Any
from urllib.parse import urlsplit

from wdrip.clients.bucket_errors import CHOOSE_ANOTHER_NAME, BucketDeniedError, explain_refusals
from wdrip.clients.credentials.session import session
from wdrip.clients.errors import AlreadyExistsError, ImmutableError, NotFoundError
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.config.provider import Provider

TIMEOUT_SECONDS = (5, 30)
"""Connect and read timeouts. oss2 documents one number only, but passes both on to requests."""

PART_BYTES = 8 * 1024 * 1024
"""Part size of multipart uploads; OSS allows 100 KB to 5 GB and 10 000 parts: files of up to 80 GB."""

MAX_KEYS = 1000
"""The most objects that one request can list."""

_SHA256 = "x-oss-meta-sha256"


@dataclass(frozen=True)
class ObjectInfo:
    """An object's metadata, from a listing or a HEAD request."""

    key: str
    size: int
    """Bytes."""
    modified: datetime
    sha256: str = ""
    """Hex digest recorded by `upload`; empty for other objects and in listings."""


@dataclass(frozen=True)
class BucketSettings:
    """The settings of a bucket that wdrip depends on and that its owner can change."""

    acl: str = "private"
    """`private`, `public-read` or `public-read-write`."""
    versioning: str = ""
    """`Enabled` or `Suspended`; empty when it was never enabled."""


@dataclass(frozen=True)
class ObjectContent:
    etag: str
    """Empty when there is no such object."""
    content: bytes | None
    """None if there is no such object, or if it is unchanged."""


class Bucket:
    """A provider's bucket. Objects are private and encrypted at rest by OSS (SSE, AES256)."""

    def __init__(self, provider: Provider) -> None:
        self._provider = provider

    @property
    def name(self) -> str:
        return self._provider.bucket

    @property
    def provider(self) -> Provider:
        return self._provider

    def ensure(self) -> bool:
        """Create the bucket, with public access blocked, unless it exists; returns whether it was created.

        Raises InvalidInput when the bucket belongs to someone else, access to it is denied, or its
        versioning is suspended.
        """
        try:
            try:
                # Only the bucket's owner may read its settings.
                self.reject_suspended_versioning(self.settings())
            except NotFoundError:
                self._create_bucket()
                return True
        except BucketDeniedError as error:
            raise error.refusal() from error
        return False

    def settings(self) -> BucketSettings:
        """Return the bucket's ACL and versioning. Raises NotFoundError when there is no such bucket."""
        with self._calling(f"read the settings of bucket {self.name}"):
            info = self._management.get_bucket_info()
        return BucketSettings(info.acl.grant, info.versioning_status or "")

    def has_public_policy(self) -> bool:
        """True if OSS judges that the bucket's policy allows public access."""
        with self._calling(f"read the policy status of bucket {self.name}"):
            # oss2 has no method for GetBucketPolicyStatus.
            status: bytes = self._management._get_bucket_config("policyStatus").read()
        return re.search(rb"<IsPublic>\s*true", status) is not None

    def blocks_public_access(self) -> bool:
        """True if OSS ignores the bucket's public ACL and policy. The account's own setting is not read."""
        with self._calling(f"read whether bucket {self.name} blocks public access"):
            return bool(self._management.get_bucket_public_access_block().block_public_access)

    def put(self, key: str, content: bytes) -> str:
        """Write an object, replacing an existing one; returns its ETag."""
        with self._calling(f"write {self._url(key)}"):
            etag: str = self._oss.put_object(key, content, headers=_encryption_headers()).etag
            return etag

    def create(self, key: str, content: bytes) -> bool:
        """Atomically create an object. Return False if the key already exists.

        In a bucket with versioning, OSS ignores the condition. There the oldest version since the last
        deletion counts, and the writer of a later one deletes it again. Raises InvalidInput when versioning
        is suspended: then a second writer would replace the first one's object without a trace.
        """
        settings = self.settings()
        self.reject_suspended_versioning(settings)
        if settings.versioning and self.head(key) is not None:
            return False
        try:
            with self._calling(f"write {self._url(key)}"):
                headers = {**_encryption_headers(), "x-oss-forbid-overwrite": "true"}
                version = self._oss.put_object(key, content, headers=headers).versionid
        except (AlreadyExistsError, ImmutableError):
            return False
        # Without a version ID the bucket has no versioning, so OSS has enforced the condition.
        return not version or self._delete_unless_first(key, version)

    def get(self, key: str) -> bytes | None:
        """Return an object's content, or None if the object or the bucket does not exist."""
        try:
            with self._calling(f"read {self._url(key)}"):
                content: bytes = self._oss.get_object(key).read()
                return content
        except NotFoundError:
            return None

    def get_first(self, key: str) -> bytes | None:
        """Return the content of the object's first version, which `create` wrote; None if there is none.

        A later version exists if another caller of `create` crashed before it could delete its own.
        """
        try:
            with self._calling(f"read {self._url(key)}"):
                response = self._oss.get_object(key)
                content: bytes = response.read()
                first_version = self._first_version(key) if response.versionid else ""
                if first_version not in ("", response.versionid):
                    content = self._oss.get_object(key, params={"versionId": first_version}).read()
                return content
        except NotFoundError:
            return None

    def read(self, key: str, known: str = "") -> ObjectContent:
        """Return an object and its ETag. The content is omitted if the ETag equals `known`."""
        from oss2.exceptions import NotModified

        try:
            with self._calling(f"read {self._url(key)}"):
                try:
                    response = self._oss.get_object(
                        key, headers={"If-None-Match": f'"{known}"'} if known else {}
                    )
                except NotModified:
                    return ObjectContent(known, None)
                return ObjectContent(response.etag, response.read())
        except NotFoundError:
            return ObjectContent("", None)

    def head(self, key: str) -> ObjectInfo | None:
        """Return an object's size, time and sha256, or None if it does not exist."""
        try:
            with self._calling(f"read {self._url(key)}"):
                head = self._oss.head_object(key)
        except NotFoundError:
            return None
        modified = datetime.fromtimestamp(head.last_modified, UTC)
        return ObjectInfo(key, head.content_length, modified, head.headers.get(_SHA256, ""))

    def delete(self, key: str) -> None:
        with suppress(NotFoundError), self._calling(f"delete {self._url(key)}"):
            self._oss.delete_object(key)

    def erase(self, key: str) -> None:
        """Delete an object with all of its versions. Raises ImmutableError under a retention policy."""
        if not self.settings().versioning:
            self.delete(key)
            return
        with self._calling(f"delete the versions of {self._url(key)}"):
            while True:
                page = self._oss.list_object_versions(prefix=key)
                versions = [entry for entry in (*page.versions, *page.delete_marker) if entry.key == key]
                for version in versions:
                    self._oss.delete_object(key, params={"versionId": version.versionid})
                if not (versions and page.is_truncated):
                    return

    def list(self, prefix: str) -> Iterator[ObjectInfo]:
        """List the objects whose key starts with `prefix`, in order. Empty if there is no bucket."""
        return self._list(prefix, "", MAX_KEYS)

    def list_after(self, prefix: str, after: str) -> Iterator[ObjectInfo]:
        """Like `list`, for the keys after `after`. The first pages are small, so stopping early is cheap."""
        return self._list(prefix, after, 20)

    def _list(self, prefix: str, after: str, limit: int) -> Iterator[ObjectInfo]:
        """Yield the objects after the key `after`. `limit` is the size of the first page only."""
        token = ""
        while True:
            try:
                with self._calling(f"list {self._url(prefix)}"):
                    page = self._oss.list_objects_v2(
                        prefix=prefix, continuation_token=token, start_after=after, max_keys=limit
                    )
            except NotFoundError:
                return
            for entry in page.object_list:
                yield ObjectInfo(entry.key, entry.size, datetime.fromtimestamp(entry.last_modified, UTC))
            if not page.is_truncated:
                return
            token, after = page.next_continuation_token, ""
            limit = min(10 * limit, MAX_KEYS)

    def upload(self, key: str, path: Path) -> ObjectInfo:
        """Write a file of any size, with its sha256 as metadata; larger ones in parts.

        Raises PermanentError if the size of the uploaded object differs from the file's.
        """
        digest = _file_sha256(path)
        headers = {**_encryption_headers(), _SHA256: digest}
        with self._calling(f"upload {path} to {self._url(key)}"):
            if path.stat().st_size <= PART_BYTES:
                self._oss.put_object_from_file(key, str(path), headers=headers)
            else:
                self._upload_parts(key, path, headers)
        written = self.head(key)
        if written is None or written.size != path.stat().st_size:
            raise PermanentError(f"{path} was not uploaded completely to {self._url(key)}; upload it again")
        return written

    def download(self, key: str, path: Path) -> None:
        """Write the object to a file. Raises NotFoundError when there is none."""
        with self._calling(f"download {self._url(key)}"):
            self._oss.get_object_to_file(key, str(path))

    def presigned_get(self, key: str, seconds: int, *, internal: bool = True) -> str:
        """Return a URL that allows reading the object for `seconds`; by default for machines in a VPC.

        No URL outlives the token that signed it, so it may last less. See `Session.for_url`.
        """
        return self._presign("GET", key, seconds, internal=internal)

    def begin_parts(self, key: str) -> str:
        """Start a multipart upload; returns its id. Its parts are billed until it is completed or aborted."""
        with self._calling(f"start an upload to {self._url(key)}"):
            upload_id: str = self._oss.init_multipart_upload(key, headers=_encryption_headers()).upload_id
            return upload_id

    def presigned_part(self, key: str, upload_id: str, number: int, seconds: int) -> str:
        """Return a URL to which a machine in a VPC can upload one part. Numbers start at 1."""
        parameters = {"partNumber": str(number), "uploadId": upload_id}
        return self._presign("PUT", key, seconds, parameters=parameters)

    def complete_parts(self, key: str, upload_id: str, etags: Mapping[int, str]) -> None:
        """Assemble the object from the parts with these ETags, by number; OSS rejects it if one differs.

        Raises NotFoundError when there is no such upload: it was already completed, or aborted.
        """
        from oss2.models import PartInfo

        parts = [PartInfo(number, etag.upper()) for number, etag in sorted(etags.items())]
        with self._calling(f"complete the upload to {self._url(key)}"):
            self._oss.complete_multipart_upload(key, upload_id, parts)

    def abort_parts(self, key: str, upload_id: str) -> None:
        """Abort a multipart upload, if it exists, and discard its parts."""
        with suppress(NotFoundError), self._calling(f"abort the upload to {self._url(key)}"):
            self._oss.abort_multipart_upload(key, upload_id)

    def _presign(
        self,
        method: str,
        key: str,
        seconds: int,
        *,
        parameters: Mapping[str, str] = MappingProxyType({}),
        internal: bool = True,
    ) -> str:
        keys, seconds = session(self._provider).for_url(seconds)
        provider = self._provider
        # The two endpoints are equal for a bucket in another region, which machines can reach only publicly.
        if internal and provider.oss_internal_endpoint != provider.oss_endpoint:
            bucket = self._client(provider.oss_internal_endpoint, keys)
        else:
            bucket = self._objects_client(keys)
        with self._calling(f"sign a URL of {self._url(key)}"):
            url: str = bucket.sign_url(method, key, seconds, params=dict(parameters), slash_safe=True)
            return url

    def _delete_unless_first(self, key: str, version: str) -> bool:
        """Return True if this is the object's first version. Otherwise delete this version."""
        with self._calling(f"compare the versions of {self._url(key)}"):
            if self._first_version(key) == version:
                return True
            self._oss.delete_object(key, params={"versionId": version})
        return False

    def _first_version(self, key: str) -> str:
        """Return the ID of the oldest version since the object was last deleted; empty if there is none."""
        first_version, after = "", dict[str, str]()
        while True:
            # OSS lists the newest version first. Read one at a time, because in a longer page the SDK does
            # not show where a deletion lies between versions.
            page = self._oss.list_object_versions(prefix=key, max_keys=1, **after)
            if not page.versions or page.versions[0].key != key:
                return first_version
            first_version = str(page.versions[0].versionid)
            if not page.is_truncated:
                return first_version
            after = {"key_marker": page.next_key_marker, "versionid_marker": page.next_versionid_marker}

    def reject_suspended_versioning(self, settings: BucketSettings) -> None:
        if settings.versioning == "Suspended":
            raise InvalidInput(
                "bucketName",
                f"versioning of bucket {self.name} is suspended, so one writer can replace another's object",
                f"enable it again: `ossutil api put-bucket-versioning --bucket {self.name} --region "
                f"""{self._provider.region} --versioning-configuration '{{"Status":"Enabled"}}'`, or with """
                f"ossutil 1.0 `ossutil bucket-versioning --method put oss://{self.name} enabled`",
            )

    def _create_bucket(self) -> None:
        try:
            with self._calling(f"create bucket {self.name}"):
                self._management.create_bucket("private")
        except AlreadyExistsError as error:
            problem = f"bucket {self.name} belongs to another account (BucketAlreadyExists)"
            raise InvalidInput("bucketName", problem, CHOOSE_ANOTHER_NAME) from error
        # The RAM policy of an earlier release lacks this action. The bucket is private even then, and OSS
        # itself blocks public access to new buckets in the regions that have changed their default.
        with suppress(BucketDeniedError), self._calling(f"block public access to bucket {self.name}"):
            self._management.put_bucket_public_access_block(block_public_access=True)

    @contextmanager
    def _calling(self, action: str) -> Iterator[None]:
        """Convert the SDK's exceptions to wdrip's errors, which say "cannot `action`"."""
        with session(self._provider).translate_errors(action), explain_refusals(self.name, action):
            yield

    def _upload_parts(self, key: str, path: Path, headers: dict[str, str]) -> None:
        from oss2.exceptions import OssError
        from oss2.models import PartInfo

        upload = self._oss.init_multipart_upload(key, headers=headers).upload_id
        try:
            with path.open("rb") as file:
                parts: list[Any] = []
                while chunk := file.read(PART_BYTES):
                    number = len(parts) + 1
                    # Bytes would be sent in one write, which would have to end within the connect timeout.
                    answer = self._oss.upload_part(key, upload, number, BytesIO(chunk))
                    parts.append(PartInfo(number, answer.etag, size=len(chunk), part_crc=answer.crc))
            self._oss.complete_multipart_upload(key, upload, parts)
        except BaseException:
            # Parts of an unfinished upload are billed until it is aborted. The first failure is the one to
            # report; the upload may be unknown by now if only the response to its completion was lost.
            with suppress(OssError):
                self._oss.abort_multipart_upload(key, upload)
            raise

    def _url(self, key: str) -> str:
        return f"oss://{self.name}/{key}"

    @cached_property
    def _oss(self) -> Any:
        return self._objects_client(session(self._provider))

    @cached_property
    def _management(self) -> Any:
        """The client for bucket-level calls. It avoids the custom domain, which a new bucket cannot have."""
        if self._provider.endpoints.oss_domain is None:
            return self._oss
        return self._client(self._provider.oss_endpoint, session(self._provider))

    def _objects_client(self, credentials: object) -> Any:
        """Return a client for object calls, which uses the bucket's custom domain if one is configured."""
        if (domain := self._provider.endpoints.oss_domain) is None:
            return self._client(self._provider.oss_endpoint, credentials)
        return self._client(domain.replace("{bucket}", self.name), credentials, is_cname=True)

    def _client(self, endpoint: str, credentials: object, *, is_cname: bool = False) -> Any:
        import oss2

        provider = self._provider
        return oss2.Bucket(
            oss2.ProviderAuthV4(credentials),
            endpoint,
            provider.bucket,
            is_cname=is_cname,
            connect_timeout=TIMEOUT_SECONDS,
            region=provider.region,
            enable_crc=_has_fast_crc(),
            is_path_style=_is_address(endpoint),
        )


def _is_address(endpoint: str) -> bool:
    """True if the host is an IP address. The bucket name is then part of the path, not a subdomain."""
    host = urlsplit(endpoint).hostname or ""
    return host == "localhost" or host.replace(".", "").isdigit() or ":" in host


def _has_fast_crc() -> bool:
    """True if crcmod has its C extension, so that oss2 can check the CRC of a transfer quickly.

    Pure Python does about 2 MB/s, or minutes for a package. Lengths are always checked, and sha256 where the
    content matters.
    """
    return find_spec("crcmod._crcfunext") is not None


def _encryption_headers() -> dict[str, str]:
    return {"x-oss-server-side-encryption": "AES256"}


def _file_sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
