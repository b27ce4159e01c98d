"""Checking the objects that `kubeadm join` needs, before a machine is launched or replaced."""

from typing import Any

import yaml

from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.errors import WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.nodes.secret_files import BOOTSTRAP_GROUP

KUBEADM_CONFIG, KUBELET_CONFIG = "kubeadm-config", "kubelet-config"

_UNVERSIONED_SINCE = 24
"""Since this minor version, the name of the kubelets' ConfigMap no longer contains the version."""

_ADMINS, _ADMINS_SINCE = "kubeadm:cluster-admins", 29
"""The group with which a joining master marks its own Node, and the minor version that introduced it."""

_CSR = {"group": "certificates.k8s.io", "resource": "certificatesigningrequests", "verb": "create"}


def find_join_problems(api: ClusterApi) -> dict[str, str]:
    """Return the problem of each damaged object, e.g. `ConfigMap kube-system/kubeadm-config`: `is missing`.

    Raises the client's errors: a failed read is not a problem with the object.
    """
    minor = api.minor_version
    kubelet = KUBELET_CONFIG if minor >= _UNVERSIONED_SINCE else f"{KUBELET_CONFIG}-1.{minor}"
    expected = {
        KUBEADM_CONFIG: ("ClusterConfiguration", "ClusterConfiguration"),
        kubelet: ("kubelet", "KubeletConfiguration"),
    }
    problems = {
        f"ConfigMap {SYSTEM}/{name}": problem
        for name, (key, kind) in expected.items()
        if (problem := _check_config_map(api.system_object("configmaps", name), key, kind))
    }
    try:
        return problems | _check_permissions(api, kubelet)
    except WdripError as error:
        # An access review is a write, so a webhook can refuse it. That says nothing about RBAC.
        if problems or extract_refusal(error):
            return problems
        raise


def describe_problems(problems: dict[str, str]) -> str:
    """Return the text for `ClusterObservation.join_problem`."""
    return "; ".join(f"{name} {problem}" for name, problem in problems.items())


def _check_config_map(config_map: dict[str, Any] | None, key: str, kind: str) -> str:
    """Return why the ConfigMap has no YAML document of this kind under `key`; empty if it has one."""
    if config_map is None:
        return "is missing"
    text = (config_map.get("data") or {}).get(key)
    if not text:
        return f"has no key {key}"
    try:
        documents = list(yaml.safe_load_all(text))
    except (yaml.YAMLError, ValueError, RecursionError):
        return f"has invalid YAML in {key}"
    valid = any(
        isinstance(doc, dict) and doc.get("kind") == kind and doc.get("apiVersion") for doc in documents
    )
    return "" if valid else f"has no {kind} in {key}"


def _check_permissions(api: ClusterApi, kubelet: str) -> dict[str, str]:
    """Return a problem for each of kubeadm's role bindings whose permission a joining machine lacks.

    The key and the value form one sentence: "<binding> or its role is missing or changed". The check uses
    access reviews, so a permission that another binding grants counts too.

    kubelet: the name of the ConfigMap with the kubelet's configuration.
    """
    read = {"verb": "get", "resource": "configmaps", "namespace": SYSTEM}
    permissions = {
        "ClusterRoleBinding kubeadm:kubelet-bootstrap": _CSR,
        "ClusterRoleBinding kubeadm:node-autoapprove-bootstrap": {**_CSR, "subresource": "nodeclient"},
        "ClusterRoleBinding kubeadm:get-nodes": {"verb": "get", "resource": "nodes"},
        f"RoleBinding {SYSTEM}/kubeadm:nodes-kubeadm-config": {**read, "name": KUBEADM_CONFIG},
        f"RoleBinding {SYSTEM}/kubeadm:{kubelet}": {**read, "name": kubelet},
    }
    reviews = {binding: (BOOTSTRAP_GROUP, attributes) for binding, attributes in permissions.items()}
    if api.minor_version >= _ADMINS_SINCE:
        reviews[f"ClusterRoleBinding {_ADMINS}"] = (_ADMINS, {"verb": "patch", "resource": "nodes"})
    return {
        binding: "or its role is missing or changed"
        for binding, (group, attributes) in reviews.items()
        if not api.is_allowed((group, "system:authenticated"), attributes)
    }
