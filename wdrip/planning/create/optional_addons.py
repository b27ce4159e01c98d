"""The optional add-ons of a cluster: whether it can have them, and the objects that they consist of."""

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
"""The name by which API servers verify it."""

_OLDEST = (1, 34)
"""The oldest minor version of Kubernetes with which these versions of the add-ons are meant to run."""


def require_addons(config: ClusterConfig, kubernetes: str, packages: Collection[str]) -> None:
    """Raise InvalidInput for the first add-on that the cluster cannot have.

    kubernetes: version of the cluster's package, e.g. `1.37.3`. packages: names of the add-ons' packages in
    the bucket.
    """
    for addon in enabled_addons(config.addons):
        field = f"addons.{addon.field}"
        if minor(kubernetes) < _OLDEST:
            oldest = ".".join(map(str, _OLDEST))
            problem = f"{addon.name} needs Kubernetes {oldest} or newer, and the package has {kubernetes}"
            raise InvalidInput(field, problem, "ask for a newer version, or leave the add-on out")
        if addon.package not in packages:
            raise InvalidInput(
                field,
                f"the bucket has no package {addon.package}",
                f"make it with `wdrip build --addon {addon.name} --upload`",
            )


def metrics_server(authority: str, certificate: str, key: str) -> list[dict[str, Any]]:
    """The objects of metrics-server. authority: of the cluster. certificate and key: what it serves with, as
    METRICS_SERVER_HOST. All are PEM texts."""
    return _objects(
        METRICS_SERVER,
        authority=_encoded(authority),
        certificate=_encoded(certificate),
        key=_encoded(key),
    )


def network_policy(services: str) -> list[dict[str, Any]]:
    """The objects that enforce NetworkPolicies. services: the cluster's range of Service addresses."""
    return _objects(NETWORK_POLICY, services=services)


def _objects(addon: OptionalAddon, **values: str) -> list[dict[str, Any]]:
    text = resources.files(__package__).joinpath(f"{addon.name}.yaml").read_text(encoding="utf-8")
    return list(yaml.safe_load_all(Template(text).substitute(values, image=addon.image)))


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
