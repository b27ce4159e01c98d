"""Checks of a pool's spec that its schema cannot express."""

import re
from collections.abc import Collection, Sequence

from wdrip.models.api.node_pool import MAX_TAGS_BESIDE_SPEC, NodePoolSpec
from wdrip.models.base import patterns
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.kubelet_arguments import SINCE, find_disallowed_flags
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.config.tags import find_tag_problem
from wdrip.models.observation.cluster import NodePoolState
from wdrip.planning.pools.disks import find_disk_problems

_MAX_NAME_LENGTH = 63
"""A pool's name is the value of a Node label."""

_MAX_QUOTED_LENGTH = 40

_SET_ELSEWHERE = {"node-labels": "use spec.labels", "register-with-taints": "use spec.taints"}

_KUBELET_LABEL_DOMAINS = ("kubelet.kubernetes.io", "node.kubernetes.io")
"""Kubernetes' label domains in which a kubelet may set labels itself (NodeRestriction)."""


def zones_for(spec: NodePoolSpec, cluster_zones: Sequence[str]) -> tuple[str, ...]:
    """Return the zones over which a pool is spread: its own, or else the cluster's."""
    return tuple(dict.fromkeys(spec.infra.zones)) or tuple(cluster_zones)


def find_pool_problems(
    pool: NodePoolState, config: ClusterConfig, cluster_zones: Sequence[str]
) -> tuple[Finding, ...]:
    """Return why the pool is refused; empty if it is not. cluster_zones: those that have a vSwitch."""
    # A spec that lacks its invalid fields could fail the other checks only because of that.
    return pool.problems or (
        *find_name_problems(pool.name),
        *find_tag_count_problems(pool.spec, config.iaas.tags),
        *find_setup_problems(pool.spec, config.node_setup),
        *find_spec_problems(pool.spec, tuple(cluster_zones), config.kubernetes.version),
    )


def find_spec_problems(
    spec: NodePoolSpec, cluster_zones: tuple[str, ...], kubernetes: str
) -> tuple[Finding, ...]:
    """Validate a spec. cluster_zones: those that have a vSwitch. kubernetes: the cluster's version."""
    return (
        *_check_zones(spec, cluster_zones),
        *_check_tags(spec),
        *find_disk_problems(spec.infra),
        *_check_labels(spec),
        *_check_taints(spec),
        *_check_arguments(spec, kubernetes),
        *_check_bounds(spec),
        *_check_strategy(spec),
        *_check_price_limit(spec),
    )


def find_name_problems(name: str) -> tuple[Finding, ...]:
    """Check the name's length: Kubernetes accepts 253 characters, which is too long for a label."""
    if len(name) <= _MAX_NAME_LENGTH:
        return ()
    problem = f"has {len(name)} characters; it becomes a Node label value, limited to {_MAX_NAME_LENGTH}"
    return (Finding(problem, "create the pool under a shorter name", field="metadata.name"),)


def find_tag_count_problems(spec: NodePoolSpec, cluster_tags: Collection[str]) -> tuple[Finding, ...]:
    """Check that a machine has room for the tags of its pool, of the cluster and of wdrip."""
    # A machine with data disks also has the tag that counts them.
    room = MAX_TAGS_BESIDE_SPEC - (1 if spec.infra.data_disks else 0)
    count = len({*spec.infra.tags, *cluster_tags})
    # If the pool's own tags are the only cause, `outdated.why_no_spec_tag` reports that instead.
    if count <= room or not (cluster_tags or spec.infra.data_disks):
        return ()
    problem = f"the pool and iaas.tags have {count} tags together, and a machine has room for {room}"
    return (Finding(problem, f"remove {count - room}", field="spec.infra.tags"),)


def find_setup_problems(spec: NodePoolSpec, setups: NodeSetup) -> tuple[Finding, ...]:
    """Check that the cluster has the set-up that the pool names."""
    if spec.setup is None or spec.setup in setups.named:
        return ()
    choice = f"choose from {abbreviate_list(sorted(setups.named))}, or " if setups.named else ""
    remedy = f"{choice}add it to nodeSetup.named with `wdrip apply --config FILE`"
    return (Finding(f"the cluster has no set-up {spec.setup}", remedy, field="spec.setup"),)


def _check_zones(spec: NodePoolSpec, cluster_zones: tuple[str, ...]) -> list[Finding]:
    remedy = f"choose from {', '.join(cluster_zones)}, or add the zone to the cluster's configuration"
    return [
        Finding(f"the cluster has no vSwitch in {zone}", remedy, field="spec.infra.zones")
        for zone in spec.infra.zones
        if zone not in cluster_zones
    ]


def _check_tags(spec: NodePoolSpec) -> list[Finding]:
    problems = filter(None, (find_tag_problem(key, value) for key, value in spec.infra.tags.items()))
    return [Finding(problem, "choose another key or value", field="spec.infra.tags") for problem in problems]


def _check_labels(spec: NodePoolSpec) -> list[Finding]:
    problems = []
    for key in spec.labels:
        domain = key.partition("/")[0] if "/" in key else ""
        if not re.fullmatch(patterns.LABEL_KEY, key):
            problem = f"{key!r} is not a label key"
        elif domain == "wdrip":
            problem = f"{key} is reserved for wdrip"
        elif _is_restricted(domain):
            problem = f"a kubelet may not set the label {key} on its Node"
        else:
            continue
        problems.append(Finding(problem, "choose a key such as example.com/tier", field="spec.labels"))
    return problems


def _is_restricted(domain: str) -> bool:
    """True if NodeRestriction forbids this label domain. A kubelet with such a label does not start."""
    if any(f".{domain}".endswith(f".{allowed}") for allowed in _KUBELET_LABEL_DOMAINS):
        return False
    return f".{domain}".endswith((".kubernetes.io", ".k8s.io"))


def _check_taints(spec: NodePoolSpec) -> list[Finding]:
    pairs = [(taint.key, taint.effect) for taint in spec.taints]
    return [
        Finding(f"{key} appears twice with {effect}", "keep one of them", field="spec.taints")
        for key, effect in sorted({pair for pair in pairs if pairs.count(pair) > 1})
    ]


def _check_arguments(spec: NodePoolSpec, kubernetes: str) -> list[Finding]:
    field = "spec.kubeletArguments"
    disallowed = [
        Finding(
            f"{name[:_MAX_QUOTED_LENGTH]!r} is not a flag that a pool may set",
            _SET_ELSEWHERE.get(name, "use a flag from docs/reference/pools/node-pools.md, such as max-pods"),
            field=field,
        )
        for name in find_disallowed_flags(spec.kubelet_arguments)
    ]
    unknown = [
        Finding(f"the kubelet of Kubernetes {kubernetes} has no flag {name}", "remove it", field=field)
        for name in spec.kubelet_arguments
        if minor(kubernetes) < SINCE.get(name, (1, 0))
    ]
    return disallowed + unknown


def _check_strategy(spec: NodePoolSpec) -> list[Finding]:
    strategy = spec.strategy
    if strategy is None or not {strategy.max_surge, strategy.max_unavailable} <= {0, "0%"}:
        return []
    return [Finding("maxSurge and maxUnavailable are both 0", "raise one of them", field="spec.strategy")]


def _check_price_limit(spec: NodePoolSpec) -> list[Finding]:
    limit = spec.infra.spot.price_limit if spec.infra.spot else None
    if limit is None or limit == round(limit, 3):
        return []
    problem = f"{limit} has more than three decimals, which ECS rejects"
    return [Finding(problem, f"write {limit:.3f}", field="spec.infra.spot.priceLimit")]


def _check_bounds(spec: NodePoolSpec) -> list[Finding]:
    bounds = spec.autoscaling
    if bounds is None or bounds.min <= bounds.max:
        return []
    problem = f"min {bounds.min} is above max {bounds.max}"
    return [Finding(problem, "raise max or lower min", field="spec.autoscaling")]
