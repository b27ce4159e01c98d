"""Derives the ConfigMaps and RBAC objects that machines need to join after a change.

Users also edit these objects, so wdrip writes only the fields whose values the change alters.

Source: cmd/kubeadm/app/cmd/phases/upgrade of Kubernetes 1.37.3. The permissions of joining machines are not
listed, because they are checked and repaired before every join.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from wdrip.models.base.version import minor

Document = dict[str, Any]

_V1BETA4 = "kubeadm.k8s.io/v1beta4"
_COMPONENTS = ("apiServer", "controllerManager", "scheduler")

_RBAC = "rbac.authorization.k8s.io"

_BINDINGS = (
    # From 1.33.12, 1.34.8, 1.35.5 and 1.36.1, the API server's certificate for kubelets has no group. Without
    # this binding, `kubectl logs` and `exec` are forbidden. Earlier patches do not need it.
    (
        (1, 33),
        "kubeadm:apiserver-kubelet-client",
        "system:kubelet-api-admin",
        "kube-apiserver-kubelet-client",
    ),
)
"""The required ClusterRoleBindings: the first minor version that needs each, its name, role and user."""


def merge_fields(live: Document, desired: Document, former: Sequence[Document]) -> Document:
    """Return `live` with the fields that wdrip changes, preserving the user's edits of all other fields.

    A field changes if its value in `desired` differs from that in any of the `former` documents. It is
    removed if `desired` lacks it. Nested mappings are merged in the same way.
    """
    merged = dict(live)
    for key in dict.fromkeys(key for document in (desired, *former) for key in document):
        value = desired.get(key)
        former_values = [document.get(key) for document in former]
        if all(old == value for old in former_values):
            continue
        if all(isinstance(item, dict | None) for item in (live.get(key), value, *former_values)):
            former_parts = [old or {} for old in former_values]
            # A mapping that ends up empty is removed.
            value = merge_fields(live.get(key) or {}, value or {}, former_parts) or None
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = value
    return merged


def merge_cluster_configuration(live: Document, desired: Document, former: Sequence[Document]) -> Document:
    """Merge like `merge_fields`, but treat each argument, volume and SAN as a separate field.

    `apiVersion` and `kubernetesVersion` always come from `desired`, because kubeadm accepts no others.
    """
    merged = merge_fields(
        _index_components(live),
        _index_components(desired),
        [_index_components(document) for document in former],
    )
    merged |= {key: desired[key] for key in ("apiVersion", "kubernetesVersion")}
    is_v1beta4 = desired["apiVersion"] == _V1BETA4
    return merged | {
        name: _unindex_component(merged[name], is_v1beta4) for name in _COMPONENTS if name in merged
    }


def with_dns_tag(document: Document, tag: str, own_tags: Collection[str]) -> Document:
    """Set CoreDNS's tag to the preloaded image, so that kubeadm pulls nothing. Keep a user's custom image."""
    dns = document.get("dns") or {}
    is_custom = dns.get("imageRepository") or dns.get("imageTag", tag) not in (tag, *own_tags)
    return document if is_custom else document | {"dns": dns | {"imageTag": tag}}


def _index_components(document: Document) -> Document:
    return document | {
        name: _index_component(document[name] or {}) for name in _COMPONENTS if name in document
    }


def _index_component(component: Document) -> Document:
    """Convert a component's lists to mappings by name. Values are lists, since an argument can repeat."""
    arguments = component.get("extraArgs") or []
    if isinstance(arguments, Mapping):
        arguments = [{"name": name, "value": value} for name, value in arguments.items()]
    by_name: dict[str, list[Document]] = {}
    for argument in arguments:
        by_name.setdefault(argument["name"], []).append(argument)
    return component | {
        "extraArgs": by_name,
        "extraVolumes": {volume["name"]: [volume] for volume in component.get("extraVolumes") or ()},
        "certSANs": {name: [name] for name in component.get("certSANs") or ()},
    }


def _unindex_component(component: Document, is_v1beta4: bool) -> Document:
    """Convert a component's mappings back to kubeadm's format. This undoes `_index_component`."""
    result = dict(component)
    for key in ("extraArgs", "extraVolumes", "certSANs"):
        if items := [item for group in result.pop(key, {}).values() for item in group]:
            result[key] = items
    if is_v1beta4:
        # v1beta4 has removed this field.
        result.pop("timeoutForControlPlane", None)
    elif "extraArgs" in result:
        # Before v1beta4, the arguments are a mapping instead of a list.
        result["extraArgs"] = {argument["name"]: argument["value"] for argument in result["extraArgs"]}
    return result


def list_required_bindings(version: str) -> list[dict[str, Any]]:
    """Return the manifests that must exist before a master of this version serves requests."""
    return [
        {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": name},
            "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": _RBAC, "kind": "User", "name": user}],
        }
        for since, name, role, user in _BINDINGS
        if minor(version) >= since
    ]
