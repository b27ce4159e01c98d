"""Simulates the scheduler: which pods are on which Nodes, and where another pod fits.

Adds the rules that depend on other pods to those of `scheduling.py`: host ports, required pod affinity and
anti-affinity (also of the pods already placed), and required topology spread constraints.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from wdrip.models.observation.workload import NodeCapacity, PodRule, PodState
from wdrip.planning.workloads import scheduling

_Check = Callable[["SimulatedNode"], str]
"""Returns why a pod does not fit on the Node; empty if it fits."""


@dataclass(eq=False)
class SimulatedNode:
    """An existing or future Node with its pods."""

    node: NodeCapacity
    free: dict[str, int]
    pods: list[PodState] = field(default_factory=list)

    @classmethod
    def of(cls, node: NodeCapacity, pods: Sequence[PodState] = ()) -> "SimulatedNode":
        running = [pod for pod in pods if pod.phase not in ("Succeeded", "Failed")]
        return cls(node, scheduling.free_resources(node, running), running)


class Layout:
    """The Nodes of one simulation."""

    def __init__(self, nodes: Iterable[SimulatedNode]) -> None:
        self.nodes = list(nodes)
        self._matches: dict[PodRule, Counter[str]] = {}
        """How many pods match each rule, by topology domain; counted on first use."""
        self._domains: dict[tuple[object, ...], frozenset[str]] = {}
        self._anti_affinities: dict[PodRule, Counter[str]] = {}
        """How many placed pods have each anti-affinity rule, by topology domain."""
        for target in self.nodes:
            for pod in target.pods:
                self._add_anti_affinities(pod, target)

    def place(self, pod: PodState, among: Sequence[SimulatedNode] | None = None) -> SimulatedNode | None:
        """Place the pod on the first Node of `among` (default: all) on which it fits, and return it."""
        checks = self._build_checks(pod)
        cpu = pod.requests.get("cpu", 0)
        for target in self.nodes if among is None else among:
            # Most Nodes lack CPU, and that is the cheapest check.
            if (not cpu or target.free.get("cpu", 0) >= cpu) and not _first_failure(checks, target):
                self._bind(pod, target)
                return target
        return None

    def why_not(self, pod: PodState, target: SimulatedNode) -> str:
        """Return why the pod does not fit on the Node; empty if it fits."""
        return self.why_not_each(pod, [target])[0]

    def why_not_each(self, pod: PodState, targets: Iterable[SimulatedNode]) -> list[str]:
        """Return, for each Node, why the pod does not fit on it; "" where it fits."""
        checks = self._build_checks(pod)
        return [_first_failure(checks, target) for target in targets]

    def _bind(self, pod: PodState, target: SimulatedNode) -> None:
        scheduling.subtract(target.free, scheduling.requested_resources(pod))
        target.pods.append(pod)
        self._add_anti_affinities(pod, target)
        for rule, counts in self._matches.items():
            if _matches(rule, pod):
                counts[_domain(rule, target)] += 1

    def _add_anti_affinities(self, pod: PodState, target: SimulatedNode) -> None:
        for rule in pod.rules:
            if rule.kind == "apart":
                self._anti_affinities.setdefault(rule, Counter())[_domain(rule, target)] += 1

    def _build_checks(self, pod: PodState) -> list[_Check]:
        """Return the pod's checks, cheapest first. What does not depend on the Node is computed only once."""
        repelling = [rule for rule in self._anti_affinities if _matches(rule, pod)]

        def check_node(target: SimulatedNode) -> str:
            return scheduling.why_not_fit(pod, target.node, target.free)

        def check_ports(target: SimulatedNode) -> str:
            in_use = {port for other in target.pods for port in other.host_ports}
            return "its host port is in use on the Node" if in_use & set(pod.host_ports) else ""

        def check_other_pods(target: SimulatedNode) -> str:
            domains = ((rule, _domain(rule, target)) for rule in repelling)
            repelled = any(domain and self._anti_affinities[rule][domain] for rule, domain in domains)
            return "it violates the anti-affinity of another pod" if repelled else ""

        checks: list[_Check] = [check_node]
        if pod.host_ports:
            checks.append(check_ports)
        if repelling:
            checks.append(check_other_pods)
        return [*checks, *(self._build_rule_check(pod, rule) for rule in pod.rules)]

    def _build_rule_check(self, pod: PodState, rule: PodRule) -> _Check:
        """Return a function that says why the pod would violate the rule on a node; empty if it fits."""
        counts = self._count_matches(rule)
        matches_itself = _matches(rule, pod)

        def check_anti_affinity(target: SimulatedNode) -> str:
            domain = _domain(rule, target)
            return f"it violates its anti-affinity by {rule.topology}" if domain and counts[domain] else ""

        def check_affinity(target: SimulatedNode) -> str:
            domain = _domain(rule, target)
            # The first of several pods with affinity to each other may go anywhere.
            allowed = domain and (counts[domain] or (matches_itself and not counts.total()))
            return "" if allowed else f"it violates its affinity by {rule.topology}"

        if rule.kind != "spread":
            return check_anti_affinity if rule.kind == "apart" else check_affinity
        domains = self._eligible_domains(rule, pod)
        # Like the scheduler, take the minimum as 0 while there are fewer domains than `minDomains`.
        lowest = min((counts[name] for name in domains), default=0) if len(domains) >= rule.min_domains else 0

        def check_spread(target: SimulatedNode) -> str:
            domain = _domain(rule, target)
            skew = counts[domain] + int(matches_itself) - lowest
            allowed = domain and skew <= rule.max_skew
            return "" if allowed else f"it violates its topology spread by {rule.topology}"

        return check_spread

    def _eligible_domains(self, rule: PodRule, pod: PodState) -> frozenset[str]:
        """Return the domains of the Nodes that the pod selects. The cache assumes that no Node is removed."""
        topology = rule.topology
        tolerations = pod.tolerations if rule.honors_taints else None
        selector = frozenset(pod.node_selector.items())
        key = (topology, tolerations, selector, pod.node_affinity, len(self.nodes))
        if key not in self._domains:
            nodes = (target.node for target in self.nodes if scheduling.matches_node(pod, target.node))
            nodes = (node for node in nodes if not rule.honors_taints or scheduling.tolerates_node(pod, node))
            self._domains[key] = frozenset(filter(None, (node.labels.get(topology, "") for node in nodes)))
        return self._domains[key]

    def _count_matches(self, rule: PodRule) -> Counter[str]:
        if rule not in self._matches:
            self._matches[rule] = Counter(
                _domain(rule, target) for target in self.nodes for pod in target.pods if _matches(rule, pod)
            )
        return self._matches[rule]


def _domain(rule: PodRule, target: SimulatedNode) -> str:
    """Return the Node's topology domain for the rule, e.g. its zone; empty if it lacks the label."""
    return target.node.labels.get(rule.topology, "")


def _matches(rule: PodRule, pod: PodState) -> bool:
    """True if the rule selects the pod. A topology spread constraint ignores terminating pods."""
    return (
        rule.pods is not None
        and (not rule.namespaces or pod.namespace in rule.namespaces)
        and not (rule.kind == "spread" and pod.deleting)
        and scheduling.selects(rule.pods, pod.labels)
    )


def _first_failure(checks: Iterable[_Check], target: SimulatedNode) -> str:
    return next((message for check in checks if (message := check(target))), "")
