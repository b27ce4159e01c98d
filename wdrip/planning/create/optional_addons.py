"""Validates the optional add-ons of a cluster, and renders their objects."""

import base64
from collections.abc import Collection, Iterable
from importlib import resources
from string import Template
from typing import Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import (
    METRICS_SERVER,
    NETWORK_POLICY,
    OLDEST_KUBERNETES,
    SEPARATE_ADDONS,
    OptionalAddon,
    enabled_addons,
)
from wdrip.models.package import POLICY_IMAGE, PackageEntry

METRICS_SERVER_HOST = "metrics-server.kube-system.svc"
"""The host name in metrics-server's certificate, which API servers verify."""

NO_POLICY_IMAGE = "needs a package that this version of wdrip has built, and the bucket has none"

_OLDEST = ".".join(map(str, OLDEST_KUBERNETES))


def require_addons(
    config: ClusterConfig, kubernetes: str, packages: Collection[str], *, has_policy_image: bool = True
) -> None:
    """Raise InvalidInput for the first add-on that the cluster cannot have.

    kubernetes: the package's version, e.g. `1.37.3`.
    packages: names of the add-on packages in the bucket.
    has_policy_image: the cluster can get the image that enforces NetworkPolicies.
    """
    for addon in enabled_addons(config.addons):
        field = f"addons.{addon.field}"
        if minor(kubernetes) < OLDEST_KUBERNETES:
            problem = f"{addon.name} needs Kubernetes {_OLDEST} or newer, and the package has {kubernetes}"
            raise InvalidInput(field, problem, "request a newer version, or leave the add-on out")
        if addon == NETWORK_POLICY and not has_policy_image:
            raise InvalidInput(field, NO_POLICY_IMAGE, suggest_upload(kubernetes))
        if addon in SEPARATE_ADDONS and addon.package not in packages:
            raise InvalidInput(
                field,
                f"the bucket has no package {addon.package}",
                f"build it with `wdrip build --addon {addon.name} --upload`",
            )


def explain_no_policies(config: ClusterConfig, package: PackageEntry | None) -> str:
    """Say why a cluster with this package does not enforce NetworkPolicies by default; empty if it does."""
    version = package.versions.kubernetes if package else config.kubernetes.version.removeprefix("v")
    if not config.network.is_ours:
        return "that is up to its own pod network"
    if minor(version) < OLDEST_KUBERNETES:
        return f"that needs Kubernetes {_OLDEST} or newer"
    if package is None or not package.has_policy_image:
        return (
            f"an earlier wdrip built its package; {suggest_upload(version)}, and then "
            f"`wdrip apply {config.clusterid} --safe-defaults`"
        )
    return ""


def choose_policy_package(packages: Iterable[PackageEntry | None]) -> PackageEntry | None:
    """Return the first package that has `POLICY_IMAGE`, which works with every supported version."""
    return next((package for package in packages if package and package.has_policy_image), None)


def suggest_upload(kubernetes: str) -> str:
    return f"run `wdrip build --kubernetes {kubernetes.removeprefix('v')} --upload`"


def render_metrics_server(ca: str, certificate: str, key: str) -> list[dict[str, Any]]:
    """Render metrics-server, given the cluster's CA and a key pair for METRICS_SERVER_HOST (all PEM)."""
    values = {"ca": _base64(ca), "certificate": _base64(certificate), "key": _base64(key)}
    return _render(METRICS_SERVER, image=METRICS_SERVER.image, **values)


def render_network_policy(services: str, addon_packages: Collection[str] = ()) -> list[dict[str, Any]]:
    """Render the objects that enforce NetworkPolicies, given the cluster's Service CIDR and packages."""
    image = NETWORK_POLICY.image if NETWORK_POLICY.package in addon_packages else POLICY_IMAGE
    return _render(NETWORK_POLICY, image=image, services=services)


def _render(addon: OptionalAddon, **values: str) -> list[dict[str, Any]]:
    text = resources.files(__package__).joinpath(f"{addon.name}.yaml").read_text(encoding="utf-8")
    return list(yaml.safe_load_all(Template(text).substitute(values)))


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
