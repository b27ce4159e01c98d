"""A disk, in config.yaml and in a NodePool."""

import re
from typing import Annotated

from pydantic import BeforeValidator, Field, Strict, field_validator

from wdrip.errors import InvalidInput
from wdrip.models.base import patterns
from wdrip.models.base.files.shapes import Suspicious
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error
from wdrip.models.config.fields import must_match
from wdrip.models.config.spellings import DISK_SIZE, normalize_disk_size

DISK_TYPES = (
    "cloud_essd",
    "cloud_efficiency",
    "cloud_ssd",
    "cloud_auto",
    "cloud_essd_entry",
    "cloud",
    "ephemeral_ssd",
)
"""Categories of system disk (ECS RunInstances, `SystemDisk.Category`). Not every zone sells each."""

PERFORMANCE_LEVELS = {"PL0": 1, "PL1": 20, "PL2": 461, "PL3": 1261}
"""The smallest ESSD of each performance level, in GiB."""

ZONES_WITHOUT_ENCRYPTION = ("cn-hongkong-d", "ap-southeast-1a")
"""Where a new system disk cannot be encrypted (ECS RunInstances, `SystemDisk.Encrypted`)."""

_SIZE = r"[1-9]\d{0,8}(G|GB|GiB)?"

_KmsKey = Annotated[
    str, must_match(patterns.KMS_KEY, "is not the id of a KMS key", "write the id, not an alias or an ARN")
]


def find_retired_disk_type(category: str) -> tuple[str, str] | None:
    """Return a problem and its remedy for a category that files may name, but RunInstances does not list."""
    if category != "ephemeral_ssd":
        return None
    return f"ECS does not offer new disks of the category {category}", "choose a category such as cloud_essd"


def _parse_size(size: object) -> object:
    """Rewrite a size with the unit `G`. `GB` and `GiB` stay, because the digest of a pool's spec has them."""
    return (
        size
        if size is None or (isinstance(size, str) and re.fullmatch(_SIZE, size))
        else normalize_disk_size(str(size))
    )


class Disk(StoredDocument):
    """A cloud disk that is created and deleted with its machine."""

    size: Annotated[
        str,
        must_match(_SIZE, "is not a size in GiB", "write one such as 40G"),
        BeforeValidator(_parse_size),
        DISK_SIZE,
    ] = Field(description="Size, e.g. `40G`, `40Gi`, `40` or `1Ti`; 20G to 2048G.")
    type: Annotated[str, OneOf(DISK_TYPES), Suspicious(find_retired_disk_type)] = Field(
        description="Disk category, e.g. `cloud_essd`."
    )
    performance_level: Annotated[str, OneOf(tuple(PERFORMANCE_LEVELS))] | None = Field(
        default=None,
        alias="performanceLevel",
        description="Performance level of a `cloud_essd` disk. ECS defaults to `PL1`.",
    )
    encrypted: Annotated[bool, Strict()] | None = Field(
        default=None, description="Encrypt the disk. By default, the cluster's `iaas.encryptDisks` decides."
    )
    kms_key_id: _KmsKey | None = Field(
        default=None,
        alias="kmsKeyId",
        description="KMS key of an encrypted disk. ECS defaults to the account's service key.",
    )

    @field_validator("size")
    @classmethod
    def _validate_size(cls, size: str) -> str:
        if _gigabytes(size) not in patterns.DISK_GIGABYTES:
            first, last = patterns.DISK_GIGABYTES[0], patterns.DISK_GIGABYTES[-1]
            raise field_error(f"{size} is not a size that ECS offers", f"choose {first}G to {last}G")
        return size

    @property
    def gigabytes(self) -> int:
        """The size as a number, in GiB."""
        return _gigabytes(self.size)

    def find_problem(self) -> InvalidInput | None:
        """Return an error if the fields contradict each other. Its field is relative to the disk."""
        if self.performance_level and self.type != "cloud_essd":
            problem = f"a {self.type} disk has no performance level"
            return InvalidInput("performanceLevel", problem, "leave it out, or choose the type cloud_essd")
        level = self.performance_level or "PL1"
        if self.type == "cloud_essd" and self.gigabytes < (least := PERFORMANCE_LEVELS.get(level, 0)):
            remedy = f"choose {least}G or more, or a lower performanceLevel"
            return InvalidInput("size", f"{self.gigabytes}G is too small for {level}", remedy)
        if self.kms_key_id and not self.encrypted:
            return InvalidInput(
                "kmsKeyId", "is set for a disk that is not encrypted", "add `encrypted: true`"
            )
        return None


def _gigabytes(size: str) -> int:
    return int(re.sub(r"\D", "", size))
