"""Software packages: the content of one (its manifest) and the list of those in the bucket (the index)."""

import re
from collections.abc import Sequence
from typing import Annotated, Any, TypeVar

from pydantic import (
    AfterValidator,
    Field,
    SerializerFunctionWrapHandler,
    ValidationError,
    model_serializer,
    model_validator,
)

from wdrip.errors import PermanentError
from wdrip.models.base.stored import Stored
from wdrip.names import NEUTRAL_REPOSITORY

ARCHITECTURE = "amd64"
"""The one architecture that packages are made for, as Go names it."""

POLICY_IMAGE = f"{NEUTRAL_REPOSITORY}/network-policy:packaged"
"""The image that enforces NetworkPolicies. Its tag is the same in every package, so each machine runs the
version of its own package, and neither an upgrade nor a recovery has to change the DaemonSet."""

REBUILD_INDEX = (
    "unless a newer wdrip reads it, delete that object, and run `wdrip build --upload --kubernetes VERSION` "
    "for each version and `wdrip build --upload --addon NAME` for each add-on"
)
"""The remedy for a package index that cannot be read."""

LEAVE_POLICY_PACKAGE = (
    "upload the Kubernetes package again, which includes network-policy; to move a cluster to that, run "
    "`wdrip apply` with `addons.networkPolicy` set to false, and again with true"
)
"""The remedy if the separate package of network-policy, which wdrip 0.6.0 built, is missing or damaged."""


def _require_plain(text: str) -> str:
    if not re.fullmatch(r"[\w.+:/-]*", text, re.ASCII):
        raise ValueError("must have only letters, digits and the characters _.+:/-")
    return text


_Plain = Annotated[str, AfterValidator(_require_plain)]
"""A value of the index that machines get. It may be forged until the package has been verified."""


class PackageVersions(Stored):
    """Upstream versions of the components in a package, without a leading `v`."""

    kubernetes: _Plain
    etcd: _Plain
    containerd: _Plain
    runc: _Plain
    cni: _Plain
    coredns: _Plain | None = None
    """Null when the package has no CoreDNS."""
    pause: _Plain | None = None
    crictl: _Plain | None = None


class PackagedLicence(Stored):
    """A component of the package's binaries or images, and its licence."""

    what: str
    """A Go module by its path, a Debian package as `debian:NAME`, or a project."""
    version: str
    licence: str
    """SPDX identifiers of its licence texts."""
    texts: list[str] = Field(default_factory=list)
    """The texts, as paths in the package."""


class PackageFile(Stored):
    path: str
    """Relative path, e.g. `bin/kubeadm`."""
    size: int
    """Bytes."""
    sha256: str
    """64 hex digits."""


class PackageManifest(Stored):
    """`manifest.json` of a package, inside the archive and beside it."""

    name: str
    """e.g. `kubernetes-v1.20.2-linux-amd64`."""
    architecture: str
    """As Go names it, e.g. `amd64`."""
    origin: str
    """Where it comes from: `official`, the projects' own downloads; `modules`, built from published Go
    modules; `distribution`, built from the distribution's source (until 0.2.0: `source`)."""
    versions: PackageVersions
    minimum_glibc: str | None = None
    """The oldest glibc that the dynamically linked binaries work with; null if all are static."""
    images: list[str] = Field(default_factory=list)
    """Container images by complete name, e.g. `wdrip.local/pause:3.2`."""
    arguments: dict[str, list[str]] = Field(default_factory=dict)
    """The flag names that each control plane component accepts, e.g. `v` for `kube-apiserver`. Only the
    bucket's copy has them, and not if an early version of wdrip uploaded it."""
    files: list[PackageFile] = Field(default_factory=list)
    """Every other file of the package, by path."""
    licences: list[PackagedLicence] = Field(default_factory=list)


class AddonManifest(Stored):
    """`manifest.json` of an optional add-on's package, inside the archive and beside it."""

    name: str
    """e.g. `metrics-server-v0.9.1-linux-amd64`."""
    architecture: str
    version: str
    """Version of the add-on, without a leading `v`."""
    image: str
    """The container image by complete name, e.g. `wdrip.local/metrics-server:v0.9.1`."""
    files: list[PackageFile] = Field(default_factory=list)
    """Every other file of the package, by path."""
    licences: list[PackagedLicence] = Field(default_factory=list)


class _Entry(Stored):
    """The location of an archive, and the size and digest with which to verify a download."""

    name: str
    key: str
    """Key of the archive in the bucket."""
    size: int
    """Bytes of the archive."""
    sha256: str
    """64 hex digits, of the archive."""
    architecture: str

    @property
    def manifest_key(self) -> str:
        return self.key.removesuffix(".tar.gz") + ".json"


class PackageEntry(_Entry):
    """One entry of the index: a package with Kubernetes."""

    origin: str
    versions: PackageVersions
    has_policy_image: bool = Field(default=False, exclude_if=lambda has_image: not has_image)
    """True if it has `POLICY_IMAGE`. Packages of Kubernetes 1.20, and those of wdrip 0.6.0, do not."""

    @property
    def build_option(self) -> str:
        """The option that makes `wdrip build` build this package."""
        return f"--kubernetes {self.versions.kubernetes}"

    @property
    def worker_key(self) -> str:
        """Bucket key of the smaller archive for worker nodes. Earlier wdrip versions did not upload one."""
        return self.key.removesuffix(".tar.gz") + "-worker.tar"

    @property
    def images_key(self) -> str:
        """Bucket key of the archive with only the images of the add-ons. It may be missing."""
        return self.key.removesuffix(".tar.gz") + "-images.tar"

    def for_part(self, key: str, size: int, sha256: str) -> "PackageEntry":
        """Return the entry of a partial archive. It keeps the package's name, which signing rules match."""
        return self.model_copy(update={"key": key, "size": size, "sha256": sha256})

    def for_workers(self, size: int, sha256: str) -> "PackageEntry":
        return self.for_part(self.worker_key, size, sha256)


class AddonEntry(_Entry):
    """One entry of the index: the package of an optional add-on."""

    version: _Plain
    image: _Plain

    @property
    def build_option(self) -> str:
        """The option that makes `wdrip build` build this package."""
        return f"--addon {self.name.partition('-v')[0]}"


class PackageIndex(Stored):
    """`wdrip/packages/index.json`: every package in the bucket."""

    packages: list[PackageEntry] = Field(default_factory=list)
    addons: list[AddonEntry] = Field(default_factory=list)
    """Packages of optional add-ons. They are listed separately, since no cluster can run on one."""
    not_understood: list[Any] = Field(default_factory=list)
    """Entries that this version cannot parse. They are preserved for other versions."""

    @model_validator(mode="before")
    @classmethod
    def _split_unknown_entries(cls, document: Any) -> Any:
        """Set invalid entries aside, so that they do not affect the others."""
        if not isinstance(document, dict) or not isinstance(document.get("packages"), list):
            return document
        understood, others = [], []
        for entry in document["packages"]:
            try:
                understood.append(PackageEntry.model_validate(entry))
            except ValidationError:
                others.append(entry)
        return {**document, "packages": understood, "not_understood": others}

    @model_serializer(mode="wrap")
    def _merge_unknown_entries(self, serialize: SerializerFunctionWrapHandler) -> dict[str, Any]:
        document: dict[str, Any] = serialize(self)
        document["packages"] += document.pop("not_understood")
        return document

    def named(self, name: str) -> PackageEntry:
        """Return the package with this name. Raises PermanentError that lists the available ones."""
        for entry in self.packages:
            if entry.name == name:
                return entry
        available = ", ".join(entry.name for entry in self.packages) or "none"
        version = name.removeprefix("kubernetes-v").partition("-")[0]
        raise PermanentError(
            f"no package {name} in the bucket (available: {available}); "
            f"build it with `wdrip build --upload --kubernetes {version}`"
        )

    def addon(self, package: str) -> AddonEntry:
        """Return the add-on package with this name. Raises PermanentError that says how to build it."""
        for entry in self.addons:
            if entry.name == package:
                return entry
        addon = package.partition("-v")[0]
        remedy = f"build it with `wdrip build --addon {addon} --upload`"
        if addon == "network-policy":
            remedy = LEAVE_POLICY_PACKAGE
        raise PermanentError(f"no package {package} in the bucket; {remedy}")

    def with_entry(self, entry: PackageEntry | AddonEntry) -> "PackageIndex":
        """Return a copy with `entry`, which replaces an entry of the same name."""
        if isinstance(entry, AddonEntry):
            return self.model_copy(update={"addons": _replace_entry(self.addons, entry)})
        return self.model_copy(update={"packages": _replace_entry(self.packages, entry)})


_AnyEntry = TypeVar("_AnyEntry", bound=_Entry)


def _replace_entry(entries: Sequence[_AnyEntry], entry: _AnyEntry) -> list[_AnyEntry]:
    others = [other for other in entries if other.name != entry.name]
    return sorted([*others, entry], key=lambda item: item.name)
