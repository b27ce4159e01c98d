"""The template of a cluster's new machines: configuration and packages."""

from pydantic import Field

from wdrip.models.base.stored import Stored
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.package import PackageEntry


class Transition(Stored):
    """What masters accept in addition to their configuration, so that old and new ones stay compatible."""

    reads_encrypted: bool = False
    """The API server can decrypt Secrets, even if it does not encrypt them."""
    accepted_issuers: list[str] = Field(default_factory=list)
    """Further issuers whose service account tokens are valid."""


class Template(Stored):
    """The fields of a cluster's record that a change writes. A field that is None is left unchanged."""

    config: ClusterConfig | None = None
    software: PackageEntry | None = None
    worker_software: PackageEntry | None = None
    """The worker nodes' package. It equals the masters' package unless they lag behind."""
    addon_packages: list[str] | None = None
    transition: Transition | None = None


class UntaggedSpecs(Stored):
    """The digests of machines without `names.TAG_SPEC`, which an earlier version of wdrip launched."""

    masters: str
    workers: str
