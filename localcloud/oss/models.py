"""What OSS stores: buckets, objects, multipart uploads and their parts."""

import uuid
from datetime import datetime, timedelta
from typing import Any, Literal, Self

from pydantic import BaseModel, Field

from localcloud.oss.errors import OssError

NULL_VERSION = "null"
"""Id of what was written while versioning was not enabled; an object has at most one such version."""

BucketAcl = Literal["private", "public-read", "public-read-write"]
Versioning = Literal["Enabled", "Suspended"]
ObjectAcl = Literal["default", "private", "public-read", "public-read-write"]


def list_values(value: str | list[str]) -> list[str]:
    """Return the values of a policy's element, which may be one string."""
    return [value] if isinstance(value, str) else value


class _Document(BaseModel):
    def document(self) -> dict[str, Any]:
        return self.model_dump(mode="json")

    @classmethod
    def load(cls, document: dict[str, Any]) -> Self:
        return cls.model_validate(document)


class RetentionPolicy(BaseModel):
    """A bucket's WORM policy; once locked, it protects each object for `days` after its last change."""

    id: str
    days: int
    created: datetime
    locked: bool = False


class Bucket(_Document):
    """A bucket and its owner's account id."""

    name: str
    owner: str
    region: str
    created: datetime
    acl: BucketAcl = "private"
    storage_class: str = "Standard"
    versioning: Versioning | None = None
    """None until it is enabled for the first time, which cannot be undone."""
    retention: RetentionPolicy | None = None
    blocks_public_access: bool = False
    """If true, public ACLs and policies are ignored, and no new ones are accepted."""
    statements: list[dict[str, Any]] = Field(default_factory=list)
    """Those of the bucket's policy."""

    def reject_if_blocked(self, what: str, *, is_public: bool) -> None:
        """Raise AccessDenied (403) for a public `bucket acl`, `object acl` or `bucket policy`."""
        if is_public and self.blocks_public_access:
            raise OssError(403, "AccessDenied", f"Put public {what} is not allowed")

    def protects(self, stored: "StoredObject", now: datetime) -> bool:
        """True if the retention policy forbids destroying this version."""
        policy = self.retention
        if policy is None or not policy.locked or stored.is_marker:
            return False
        return now < stored.modified + timedelta(days=policy.days)

    def new_version(self) -> str:
        """Return the id of a version that is written now."""
        return f"CAEQ{uuid.uuid4().hex}" if self.versioning == "Enabled" else NULL_VERSION


class ObjectHeaders(BaseModel):
    """An object's metadata. `kept` has the standard and `x-oss-meta-*` headers, by lower-case name."""

    content_type: str = "application/octet-stream"
    kept: dict[str, str] = Field(default_factory=dict)
    encryption: dict[str, str] = Field(default_factory=dict)
    storage_class: str = "Standard"
    acl: ObjectAcl = "default"
    tags: dict[str, str] = Field(default_factory=dict)


class StoredObject(_Document):
    """One version of an object, or a delete marker, which has no blobs. `blobs` names its files in order;
    `etag` is without quotes; `crc64` is decimal or empty."""

    key: str
    blobs: tuple[str, ...]
    size: int
    etag: str
    crc64: str
    modified: datetime
    kind: Literal["Normal", "Multipart", "Appendable", "DeleteMarker"] = "Normal"
    headers: ObjectHeaders = Field(default_factory=ObjectHeaders)
    version: str = NULL_VERSION

    @property
    def is_marker(self) -> bool:
        return self.kind == "DeleteMarker"


class Upload(_Document):
    id: str
    bucket: str
    key: str
    begun: datetime
    headers: ObjectHeaders


class Part(_Document):
    number: int
    blob: str
    size: int
    etag: str
    crc64: str
    modified: datetime
