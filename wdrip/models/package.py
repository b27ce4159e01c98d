"""Software packages: the content of one (its manifest) and the list of those in the bucket (the index)."""

from collections.abc import Sequence
from typing import Any, TypeVar

from pydantic import (
    Field,
    SerializerFunctionWrapHandler,
    ValidationError,
    model_serializer,
    model_validator,
)

from wdrip.errors import PermanentError
from wdrip.models.base.stored import Stored

ARCHITECTURE = "amd64"
"""The one architecture that packages are made for, as Go names it."""


class PackageVersions(Stored):
    """Upstream versions of the programs in a package, without a leading `v`."""

    kubernetes: str
    etcd: str
    containerd: str
    runc: str
    cni: str
    coredns: str | None = None
    """Null when the package has no CoreDNS."""
    pause: str | None = None
    crictl: str | None = None


class PackagedLicence(Stored):
    """A component of the package's programs or images, and its licence."""

    what: str
    """A Go module by its path, a Debian package as `debian:NAME`, or a project."""
    version: str
    licence: str
    """SPDX identifiers of what its texts are."""
    texts: list[str] = Field(default_factory=list)
    """The texts, as paths in the package."""


class PackageFile(Stored):
    """One file inside a package."""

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
    """The oldest C library with which the dynamically linked programs start; null when all are static."""
    images: list[str] = Field(default_factory=list)
    """Container images by complete name, e.g. `wdrip.local/pause:3.2`."""
    arguments: dict[str, list[str]] = Field(default_factory=dict)
    """The names of the arguments that each program of the control plane takes, e.g. `v` of `kube-apiserver`.
    Only in the bucket's copy, and only if it was uploaded since wdrip records this."""
    files: list[PackageFile] = Field(default_factory=list)
    """Every other file of the package, by path."""
    licences: list[PackagedLicence] = Field(default_factory=list)


class AddonManifest(Stored):
    """`manifest.json` of an optional add-on's package, inside the archive and beside it."""

    name: str
    """e.g. `metrics-server-v0.9.1-linux-amd64`."""
    architecture: str
    version: str
    """Of the add-on's program, without a leading `v`."""
    image: str
    """The container image by complete name, e.g. `wdrip.local/metrics-server:v0.9.1`."""
    files: list[PackageFile] = Field(default_factory=list)
    """Every other file of the package, by path."""
    licences: list[PackagedLicence] = Field(default_factory=list)


class _Entry(Stored):
    """Where an archive is and how to check that it arrived whole."""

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
        """Key of its manifest in the bucket."""
        return self.key.removesuffix(".tar.gz") + ".json"


class PackageEntry(_Entry):
    """One entry of the index: a package with Kubernetes."""

    origin: str
    versions: PackageVersions


class AddonEntry(_Entry):
    """One entry of the index: the package of an optional add-on."""

    version: str
    image: str
    """As in its manifest."""


class PackageIndex(Stored):
    """`wdrip/packages/index.json`: every package in the bucket."""

    packages: list[PackageEntry] = Field(default_factory=list)
    addons: list[AddonEntry] = Field(default_factory=list)
    """Of optional add-ons: apart from the others, since no cluster can run on one of these."""
    not_understood: list[Any] = Field(default_factory=list)
    """Other entries of the index, which are kept: another version may understand them."""

    @model_validator(mode="before")
    @classmethod
    def _apart(cls, document: Any) -> Any:
        """An entry that is not understood does not affect the others."""
        if not isinstance(document, dict) or not isinstance(document.get("packages"), list):
            return document
        understood, others = [], []
        for each in document["packages"]:
            try:
                understood.append(PackageEntry.model_validate(each))
            except ValidationError:
                others.append(each)
        return {**document, "packages": understood, "not_understood": others}

    @model_serializer(mode="wrap")
    def _together(self, serialize: SerializerFunctionWrapHandler) -> dict[str, Any]:
        document: dict[str, Any] = serialize(self)
        document["packages"] += document.pop("not_understood")
        return document

    def named(self, name: str) -> PackageEntry:
        """The package of that name; raises PermanentError that lists those that exist."""
        for entry in self.packages:
            if entry.name == name:
                return entry
        there = ", ".join(entry.name for entry in self.packages) or "none"
        version = name.removeprefix("kubernetes-v").partition("-")[0]
        raise PermanentError(
            f"no package {name} in the bucket (available: {there}); "
            f"make it with `wdrip build --upload --kubernetes {version}`"
        )

    def addon(self, package: str) -> AddonEntry:
        """The optional add-on's package of that name; raises PermanentError that says how to make it."""
        for entry in self.addons:
            if entry.name == package:
                return entry
        addon = package.partition("-v")[0]
        raise PermanentError(
            f"no package {package} in the bucket; make it with `wdrip build --addon {addon} --upload`"
        )

    def with_entry(self, entry: PackageEntry | AddonEntry) -> "PackageIndex":
        """This index with `entry`, replacing an older one of the same name."""
        if isinstance(entry, AddonEntry):
            return self.model_copy(update={"addons": _replaced(self.addons, entry)})
        return self.model_copy(update={"packages": _replaced(self.packages, entry)})


_One = TypeVar("_One", bound=_Entry)


def _replaced(entries: Sequence[_One], entry: _One) -> list[_One]:
    others = [other for other in entries if other.name != entry.name]
    return sorted([*others, entry], key=lambda one: one.name)
