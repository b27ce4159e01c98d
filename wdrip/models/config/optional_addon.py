"""Optional add-ons beyond kubeadm's own. They can be turned on and off in a running cluster."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Literal

from wdrip import names
from wdrip.models.config.manifests import Addons
from wdrip.models.package import PackageEntry


@dataclass(frozen=True)
class OptionalAddon:
    """An add-on, with the version that this wdrip installs into new clusters."""

    field: str
    """Its key in the configuration, below `addons`."""
    name: str
    """Also the name of its workload in kube-system, and of its image."""
    version: str
    """Upstream version, without a leading `v`."""
    kind: Literal["DaemonSet", "Deployment"]

    @property
    def package(self) -> str:
        """Name of its package, e.g. `metrics-server-v0.9.1-linux-amd64`."""
        return f"{self.name}-v{self.version}-linux-amd64"

    @property
    def image(self) -> str:
        """The full name of its image, which comes from a package and not from the cluster's registry."""
        return f"{names.NEUTRAL_REPOSITORY}/{self.name}:v{self.version}"


METRICS_SERVER = OptionalAddon("metricsServer", "metrics-server", "0.9.1", "Deployment")

NETWORK_POLICY = OptionalAddon("networkPolicy", "network-policy", "2.1.0", "DaemonSet")
"""The firewall part of kube-router. Its image comes with the Kubernetes package. `version`, `package` and
`image` describe the separate package of wdrip 0.6.0, which a cluster that has it continues to use."""

OPTIONAL_ADDONS = (METRICS_SERVER, NETWORK_POLICY)

SEPARATE_ADDONS = (METRICS_SERVER,)
"""The add-ons for which `wdrip build --addon` makes a package."""

OLDEST_KUBERNETES = (1, 34)
"""The oldest minor version that the optional add-ons support."""

ADDONS = frozenset(
    {
        "DaemonSet kube-proxy",
        "Deployment coredns",
        *(f"{addon.kind} {addon.name}" for addon in OPTIONAL_ADDONS),
    }
)
"""The workloads of all add-ons that wdrip installs; kubeadm creates the first two."""


def enabled_addons(addons: Addons) -> tuple[OptionalAddon, ...]:
    wanted = {METRICS_SERVER: addons.metrics_server, NETWORK_POLICY: addons.network_policy}
    return tuple(addon for addon, is_wanted in wanted.items() if is_wanted)


def list_addon_packages(addons: Addons, package: PackageEntry | None) -> list[str]:
    """Return the names of the add-on packages that a new cluster with this Kubernetes package needs."""
    included = NETWORK_POLICY if package and package.has_policy_image else None
    return [addon.package for addon in enabled_addons(addons) if addon != included]


def needs_policy_image(addons: Addons, addon_packages: Collection[str]) -> bool:
    """True if a cluster's machines must have `POLICY_IMAGE`."""
    return bool(addons.network_policy) and NETWORK_POLICY.package not in addon_packages


def addons_of_packages(packages: Iterable[str]) -> tuple[OptionalAddon, ...]:
    """Return the add-ons of these packages; packages of another wdrip version are ignored."""
    wanted = set(packages)
    return tuple(addon for addon in OPTIONAL_ADDONS if addon.package in wanted)
