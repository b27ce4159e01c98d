"""Validates the optional add-ons of a cluster, and renders their objects."""

import base64
from collections.abc import Collection
from importlib import resources
from string import Template
from typing import Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.version import minor
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.optional_addon import METRICS_SERVER, NETWORK_POLICY, OptionalAddon, enabled_addons

METRICS_SERVER_HOST = "metrics-server.kube-system.svc"
"""The host name in metrics-server's certificate, which API servers verify."""

_OLDEST = (1, 34)
"""The oldest Kubernetes version that these versions of the add-ons support."""


def require_addons(config: ClusterConfig, kubernetes: str, packages: Collection[str]) -> None:
    """Raise InvalidInput for the first add-on that the cluster cannot have.

    kubernetes: the package's version, e.g. `1.37.3`.
    packages: names of the add-on packages in the bucket.
    """
    for addon in enabled_addons(config.addons):
        field = f"addons.{addon.field}"
        if minor(kubernetes) < _OLDEST:
            oldest = ".".join(map(str, _OLDEST))
            problem = f"{addon.name} needs Kubernetes {oldest} or newer, and the package has {kubernetes}"
            raise InvalidInput(field, problem, "request a newer version, or leave the add-on out")
        if addon.package not in packages:
            raise InvalidInput(
                field,
                f"the bucket has no package {addon.package}",
                f"build it with `wdrip build --addon {addon.name} --upload`",
            )


def render_metrics_server(ca: str, certificate: str, key: str) -> list[dict[str, Any]]:
    """Render metrics-server, given the cluster's CA and a key pair for METRICS_SERVER_HOST (all PEM)."""
    return _render(METRICS_SERVER, ca=_base64(ca), certificate=_base64(certificate), key=_base64(key))


def render_network_policy(services: str) -> list[dict[str, Any]]:
    """Render the objects that enforce NetworkPolicies. services: the cluster's Service CIDR."""
    return _render(NETWORK_POLICY, services=services)


def _render(addon: OptionalAddon, **values: str) -> list[dict[str, Any]]:
    text = resources.files(__package__).joinpath(f"{addon.name}.yaml").read_text(encoding="utf-8")
    return list(yaml.safe_load_all(Template(text).substitute(values, image=addon.image)))


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
