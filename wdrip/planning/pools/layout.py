"""Which pods are on which Nodes, real and simulated, and where another one may go by the scheduler's rules.

Beside what `scheduling.py` covers: host ports, required pod affinity and anti-affinity (also that of the pods
that are there), and topology spreads that must hold.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from wdrip.models.observation.workload import NodeCapacity, PodRule, PodState
from wdrip.planning.pools import scheduling

_Check = Callable[["SimulatedNode"], str]
"""Why a pod may not go to a place; empty when it may."""


@dataclass(eq=False)
class SimulatedNode:
    """A Node while pods are placed on it."""

    node: NodeCapacity
    left: dict[str, int]
    """What the pods there leave, see `Amounts`."""
    pods: list[PodState] = field(default_factory=list)

    @classmethod
    def of(cls, node: NodeCapacity, pods: Sequence[PodState] = ()) -> "SimulatedNode":
        """The Node with the pods that are on it."""
        there = [pod for pod in pods if pod.phase not in ("Succeeded", "Failed")]
        return cls(node, scheduling.free(node, there), there)


class Layout:
    """Places, and the pods on them."""

    def __init__(self, places: Iterable[SimulatedNode]) -> None:
        self.places = list(places)
        self._counts: dict[PodRule, Counter[str]] = {}
        """How many pods each rule means, by domain; counted when first asked for."""
        self._chosen: dict[tuple[object, ...], frozenset[str]] = {}
        self._kept_apart: dict[PodRule, Counter[str]] = {}
        """The anti-affinities of the pods that are there, by domain."""
        for place in self.places:
            for pod in place.pods:
                self._keep_apart(pod, place)

    def put(self, pod: PodState, among: Sequence[SimulatedNode] | None = None) -> SimulatedNode | None:
        """Place the pod where it may go, at the first of `among` (all when None); None when there is none."""
        checks, cpu = self._checks(pod), pod.requests.get("cpu", 0)
        for place in self.places if among is None else among:
            # Of many places most lack cpu, and that is seen soonest.
            if (not cpu or place.left.get("cpu", 0) >= cpu) and not _first(checks, place):
                self._take(pod, place)
                return place
        return None

    def why_not(self, pod: PodState, place: SimulatedNode) -> str:
        """Why the pod may not go there; empty when it may."""
        return self.whys_not(pod, [place])[0]

    def whys_not(self, pod: PodState, places: Iterable[SimulatedNode]) -> list[str]:
        """The same of each of these places."""
        checks = self._checks(pod)
        return [_first(checks, place) for place in places]

    def _take(self, pod: PodState, place: SimulatedNode) -> None:
        scheduling.subtract(place.left, scheduling.takes(pod))
        place.pods.append(pod)
        self._keep_apart(pod, place)
        for rule, counts in self._counts.items():
            if _means(rule, pod):
                counts[_domain(rule, place)] += 1

    def _keep_apart(self, pod: PodState, place: SimulatedNode) -> None:
        for rule in pod.rules:
            if rule.kind == "apart":
                self._kept_apart.setdefault(rule, Counter())[_domain(rule, place)] += 1

    def _checks(self, pod: PodState) -> list[_Check]:
        """What does not depend on the place is worked out once, and the cheapest is asked first."""
        others = [rule for rule in self._kept_apart if _means(rule, pod)]

        def fits(place: SimulatedNode) -> str:
            return scheduling.mismatch(pod, place.node, place.left)

        def has_ports(place: SimulatedNode) -> str:
            taken = {port for each in place.pods for port in each.host_ports}
            return "its host port is in use there" if taken & set(pod.host_ports) else ""

        def is_let_in(place: SimulatedNode) -> str:
            barred = any(
                self._kept_apart[rule][_domain(rule, place)] for rule in others if _domain(rule, place)
            )
            return "the anti-affinity of a pod there" if barred else ""

        checks: list[_Check] = [fits]
        if pod.host_ports:
            checks.append(has_ports)
        if others:
            checks.append(is_let_in)
        return [*checks, *(self._check(pod, rule) for rule in pod.rules)]

    def _check(self, pod: PodState, rule: PodRule) -> _Check:
        counts, own = self._count(rule), _means(rule, pod)

        def apart(place: SimulatedNode) -> str:
            domain = _domain(rule, place)
            return f"its anti-affinity by {rule.topology}" if domain and counts[domain] else ""

        def together(place: SimulatedNode) -> str:
            domain = _domain(rule, place)
            # The first of pods that want to be together may go anywhere.
            allowed = domain and (counts[domain] or (own and not counts.total()))
            return "" if allowed else f"its affinity by {rule.topology}"

        if rule.kind != "spread":
            return apart if rule.kind == "apart" else together
        domains = self._domains(rule.topology, pod)
        fewest = min((counts[each] for each in domains), default=0) if len(domains) >= rule.min_domains else 0

        def spread(place: SimulatedNode) -> str:
            domain = _domain(rule, place)
            allowed = domain and counts[domain] + own - fewest <= rule.max_skew
            return "" if allowed else f"its topology spread by {rule.topology}"

        return spread

    def _domains(self, topology: str, pod: PodState) -> frozenset[str]:
        """Those of the places that the pod chooses by their Nodes. Places are only ever added."""
        key = (topology, frozenset(pod.node_selector.items()), pod.node_affinity, len(self.places))
        if key not in self._chosen:
            labels = (each.node.labels for each in self.places if scheduling.is_chosen(pod, each.node))
            self._chosen[key] = frozenset(filter(None, (each.get(topology, "") for each in labels)))
        return self._chosen[key]

    def _count(self, rule: PodRule) -> Counter[str]:
        if rule not in self._counts:
            self._counts[rule] = Counter(
                _domain(rule, place) for place in self.places for pod in place.pods if _means(rule, pod)
            )
        return self._counts[rule]


def _domain(rule: PodRule, place: SimulatedNode) -> str:
    """Empty when the Node has no such label."""
    return place.node.labels.get(rule.topology, "")


def _means(rule: PodRule, pod: PodState) -> bool:
    return (
        rule.pods is not None
        and (not rule.namespaces or pod.namespace in rule.namespaces)
        and not (rule.kind == "spread" and pod.deleting)
        and scheduling.selects(rule.pods, pod.labels)
    )


def _first(checks: Iterable[_Check], place: SimulatedNode) -> str:
    return next((why for check in checks if (why := check(place))), "")
