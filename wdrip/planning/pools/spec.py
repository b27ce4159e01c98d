"""What a pool's spec may not contain although its schema accepts it."""

import re
from dataclasses import dataclass

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base import patterns
from wdrip.models.base.version import minor
from wdrip.models.config.kubelet_arguments import SINCE, find_disallowed_flags

MAX_BYTES = 6000
"""Of labels, taints and kubelet flags together: they travel to the machine in one command, for which Cloud
Assistant takes 24 KB in base64, scripts included (RunCommand)."""

_LONGEST_NAME = 63
"""Characters of a pool's name: it is the value of a Node's label."""

_LONGEST_SHOWN = 40
"""Characters of a wrong key in a message."""

_SET_ELSEWHERE = {"node-labels": "use spec.labels", "register-with-taints": "use spec.taints"}

_OWN_PREFIX = "wdrip/"

_KUBELETS_OWN = ("kubelet.kubernetes.io", "node.kubernetes.io")
"""Kubernetes' label domains in which a kubelet may set labels itself (NodeRestriction)."""

_MOST_TAG_KEY = 128
_CLOUDS_PREFIXES = ("aliyun", "acs:")
"""Tag keys may not begin with these, nor contain a URL (ECS, TagResources)."""


@dataclass(frozen=True)
class SpecProblem:
    """One problem, with the three fields of InvalidInput."""

    field: str
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.field}: {self.problem}; {self.remedy}"


def find_spec_problems(
    spec: NodePoolSpec, cluster_zones: tuple[str, ...], kubernetes: str
) -> tuple[SpecProblem, ...]:
    """Every problem of a spec, in the order of its fields. cluster_zones: those that have a vSwitch.
    kubernetes: the cluster's version."""
    return (
        *_zones(spec, cluster_zones),
        *_tags(spec),
        *_labels(spec),
        *_taints(spec),
        *_arguments(spec, kubernetes),
        *_size(spec),
        *_bounds(spec),
    )


def find_name_problems(name: str) -> tuple[SpecProblem, ...]:
    """Why machines cannot carry the pool's name. Kubernetes accepts 253 characters."""
    if len(name) <= _LONGEST_NAME:
        return ()
    problem = f"has {len(name)} characters; the label of its Nodes takes {_LONGEST_NAME}"
    return (SpecProblem("metadata.name", problem, "create the pool under a shorter name"),)


def _zones(spec: NodePoolSpec, cluster_zones: tuple[str, ...]) -> list[SpecProblem]:
    remedy = f"choose from {', '.join(cluster_zones)}, or add the zone to the cluster's configuration"
    return [
        SpecProblem("spec.infra.zones", f"the cluster has no vSwitch in {zone}", remedy)
        for zone in spec.infra.zones
        if zone not in cluster_zones
    ]


def _tags(spec: NodePoolSpec) -> list[SpecProblem]:
    problems = []
    for key, value in spec.infra.tags.items():
        if key.startswith(_OWN_PREFIX):
            problem = f"{key} is one of wdrip's own"
        elif not key or len(key) > _MOST_TAG_KEY:
            problem = f"a key has {len(key)} characters; 1 to {_MOST_TAG_KEY} are allowed"
        elif key.lower().startswith(_CLOUDS_PREFIXES):
            problem = f"{key} begins with a word that Alibaba Cloud reserves"
        elif any(scheme in text for text in (key, value) for scheme in ("http://", "https://")):
            problem = f"{key} contains a URL, which Alibaba Cloud rejects"
        else:
            continue
        problems.append(SpecProblem("spec.infra.tags", problem, "choose another key or value"))
    return problems


def _labels(spec: NodePoolSpec) -> list[SpecProblem]:
    problems = []
    for key in spec.labels:
        domain = key.partition("/")[0] if "/" in key else ""
        if not re.fullmatch(patterns.LABEL_KEY, key):
            problem = f"{key!r} is not a label"
        elif domain == "wdrip":
            problem = f"{key} is one of wdrip's own"
        elif _belongs_to_kubernetes(domain):
            problem = f"a kubelet may not set the label {key} on its Node"
        else:
            continue
        problems.append(SpecProblem("spec.labels", problem, "choose one such as example.com/tier"))
    return problems


def _belongs_to_kubernetes(domain: str) -> bool:
    """Whether NodeRestriction forbids kubelets a label domain: a kubelet with such a label does not start."""
    if any(domain == own or domain.endswith(f".{own}") for own in _KUBELETS_OWN):
        return False
    return any(domain == whole or domain.endswith(f".{whole}") for whole in ("kubernetes.io", "k8s.io"))


def _taints(spec: NodePoolSpec) -> list[SpecProblem]:
    pairs = [(taint.key, taint.effect) for taint in spec.taints]
    return [
        SpecProblem("spec.taints", f"{key} appears twice with {effect}", "keep one of them")
        for key, effect in sorted({pair for pair in pairs if pairs.count(pair) > 1})
    ]


def _arguments(spec: NodePoolSpec, kubernetes: str) -> list[SpecProblem]:
    field = "spec.kubeletArguments"
    refused = [
        SpecProblem(
            field,
            f"{name[:_LONGEST_SHOWN]!r} is not a flag that a pool may set",
            _SET_ELSEWHERE.get(name, "use one that docs/operations/node-pools.md lists, such as max-pods"),
        )
        for name in find_disallowed_flags(spec.kubelet_arguments)
    ]
    unknown = [
        SpecProblem(field, f"the kubelet of Kubernetes {kubernetes} has no flag {name}", "remove it")
        for name in spec.kubelet_arguments
        if minor(kubernetes) < SINCE.get(name, (1, 0))
    ]
    return refused + unknown


def _size(spec: NodePoolSpec) -> list[SpecProblem]:
    pairs = [*spec.labels.items(), *spec.kubelet_arguments.items()]
    size = sum(len(key) + len(value) for key, value in pairs)
    size += sum(len(each.key) + len(each.value) + len(each.effect) for each in spec.taints)
    if size <= MAX_BYTES:
        return []
    problem = f"labels, taints and kubeletArguments have {size} characters together"
    return [SpecProblem("spec", problem, f"shorten or remove some: {MAX_BYTES} are possible")]


def _bounds(spec: NodePoolSpec) -> list[SpecProblem]:
    bounds = spec.autoscaling
    if bounds is None or bounds.min <= bounds.max:
        return []
    return [
        SpecProblem(
            "spec.autoscaling", f"min {bounds.min} is above max {bounds.max}", "raise max or lower min"
        )
    ]
