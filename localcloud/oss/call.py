"""The input of an operation, and its permissions."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Literal

from aiohttp import web

from localcloud.core import policies
from localcloud.oss.errors import (
    OssError,
    access_denied,
    marker_not_allowed,
    no_such_bucket,
    no_such_key,
    no_such_version,
)
from localcloud.oss.models import Bucket, StoredObject, list_values
from localcloud.oss.request import OssRequest
from localcloud.oss.signatures.caller import Caller
from localcloud.oss.storage import ObjectStorage

_CHUNK = 256 * 1024
_MAX_XML = 2 * 1024 * 1024


@dataclass(frozen=True)
class Call:
    """One verified request; `caller` is None for an anonymous one.

    default_region: of a new bucket if the signature has no region.
    common_headers: of every answer, for operations that send their headers themselves.
    form_file: the content of a PostObject.
    """

    http: web.Request
    request: OssRequest
    caller: Caller | None
    storage: ObjectStorage
    now: datetime
    default_region: str
    common_headers: Mapping[str, str]
    form_file: AsyncIterator[bytes] | None = None

    @property
    def bucket(self) -> Bucket:
        """The bucket that the request names. Raises NoSuchBucket (404)."""
        bucket = self.storage.bucket(self.request.bucket)
        if bucket is None:
            raise no_such_bucket(self.request.bucket)
        return bucket

    @property
    def object(self) -> StoredObject:
        """The object that the request names, in its version if it names one.

        Raises NoSuchKey or NoSuchVersion (404), and MethodNotAllowed (405) when that is a delete marker.
        """
        bucket, key, version = self.request.bucket, self.request.key, self.request.params.get("versionId")
        if version is None:
            stored = self.storage.object(bucket, key)
            if stored is None:
                raise no_such_key(key, deleted=bool(self.storage.versions(bucket, key)))
            return stored
        versions = self.storage.versions(bucket, key)
        found = next((stored for stored in versions if stored.version == version), None)
        if found is None:
            raise no_such_version(key, version)
        if found.is_marker:
            raise marker_not_allowed()
        return found

    def on(self, bucket: str, key: str) -> "Call":
        """Return the same caller's call for another object."""
        return replace(self, request=replace(self.request, bucket=bucket, key=key))

    def body(self) -> AsyncIterator[bytes]:
        """The request's body as a stream. Raises MissingContentLength (411) when its length is unknown."""
        if self.form_file is not None:
            return self.form_file
        chunked = "chunked" in self.request.header("transfer-encoding").lower()
        if not chunked and not self.request.header("content-length"):
            raise OssError(411, "MissingContentLength", "You must provide the Content-Length HTTP header.")
        return self.http.content.iter_chunked(_CHUNK)

    async def xml_body(self) -> bytes:
        """Return the whole body of a request with XML. Raises EntityTooLarge (400) above 2 MiB."""
        body = b""
        async for chunk in self.http.content.iter_chunked(_CHUNK):
            body += chunk
            if len(body) > _MAX_XML:
                raise OssError(
                    400, "EntityTooLarge", "Your proposed upload exceeds the maximum allowed size."
                )
        return body


Handler = Callable[[Call], Awaitable[web.StreamResponse]]
# Who may perform an operation: any verified account, the bucket's owner, or, by ACL, anyone.
Permission = Literal["account", "owner", "list", "read", "write"]
_ACTIONS: dict[Permission, str] = {"list": "ListObjects", "read": "GetObject", "write": "PutObject"}


@dataclass(frozen=True)
class Operation:
    """An API operation by the name that the API reference gives it."""

    name: str
    permission: Permission
    handler: Handler


def authorize(call: Call, permission: Permission) -> None:
    """Raises AccessDenied (403), or NoSuchBucket (404) before it."""
    if permission == "account":
        if call.caller is None:
            raise access_denied("Anonymous access is forbidden for this operation.", "0003-00000301")
        return
    bucket = call.bucket
    is_public = call.request.header("x-oss-object-acl").startswith("public-")
    bucket.reject_if_blocked("object acl", is_public=is_public)
    if call.caller is not None and call.caller.account.id == bucket.owner:
        _check_region(call.caller, bucket)
        return
    if permission in _granted_permissions(call, bucket):
        return
    if call.caller is None:
        raise access_denied("You have no right to access this object because of bucket acl.")
    raise access_denied("The bucket you visit is not belong to you.")


def _granted_permissions(call: Call, bucket: Bucket) -> set[Permission]:
    granted: set[Permission] = set()
    if bucket.blocks_public_access:
        return granted
    granted.update(permission for permission in _ACTIONS if _policy_grants(call, bucket, permission))
    if bucket.acl != "private":
        granted.add("list")
    if bucket.acl == "public-read-write":
        granted.add("write")
    stored = call.storage.object(bucket.name, call.request.key) if call.request.key else None
    acl = bucket.acl if stored is None or stored.headers.acl == "default" else stored.headers.acl
    if acl != "private":
        granted.add("read")
    return granted


def _policy_grants(call: Call, bucket: Bucket, permission: Permission) -> bool:
    """True if the bucket's policy allows this to everyone. A statement with a condition never applies."""
    statements = [
        statement
        for statement in bucket.statements
        if "*" in list_values(statement["Principal"]) and not statement.get("Condition")
    ]
    path = f"{bucket.name}/{call.request.key}".removesuffix("/")
    action = "DeleteObject" if call.request.method == "DELETE" else _ACTIONS[permission]
    needed = policies.Permission(f"oss:{action}", f"acs:oss:*:{bucket.owner}:{path}")
    return policies.find_denial({"Statement": statements}, needed) is None


def _check_region(caller: Caller, bucket: Bucket) -> None:
    if caller.region not in (None, bucket.region):
        raise OssError(
            403,
            "AccessDenied",
            "The bucket you are attempting to access must be addressed using the specified endpoint. "
            "Please send all future requests to this endpoint.",
            ec="0003-00001403",
            details={"Endpoint": f"oss-{bucket.region}.aliyuncs.com"},
        )
