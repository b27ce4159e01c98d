"""Dependencies between resources, and the resulting order."""

from collections.abc import Iterable, Mapping

from localcloud.ros.errors import circular_dependency

Graph = Mapping[str, frozenset[str]]
"""For each node, the nodes that have to be done before it."""


def order(graph: Graph) -> list[str]:
    """Return the nodes, each after its dependencies. Raises CircularDependency."""
    remaining = dict(graph)
    ordered: list[str] = []
    done: set[str] = set()
    while remaining:
        ready = [name for name, waits_for in remaining.items() if waits_for <= done]
        if not ready:
            raise circular_dependency(sorted(_in_cycles(remaining)))
        ordered.extend(ready)
        done.update(ready)
        for name in ready:
            del remaining[name]
    return ordered


def reverse(graph: Graph) -> dict[str, frozenset[str]]:
    """For each node, the nodes that depend on it."""
    waiting: dict[str, set[str]] = {name: set() for name in graph}
    for name, waits_for in graph.items():
        for dependency in waits_for:
            waiting.setdefault(dependency, set()).add(name)
    return {name: frozenset(names) for name, names in waiting.items()}


def _in_cycles(stuck: Mapping[str, Iterable[str]]) -> set[str]:
    """Narrow the blocked nodes down to those in cycles, by dropping those that no other depends on."""
    names = set(stuck)
    while True:
        needed = {dependency for name in names for dependency in stuck[name]} & names
        if needed == names:
            return names
        names = needed
