"""Whether a cluster's add-ons are healthy, and what a recovery changes in them for the target cluster.

A pod without a readiness probe, such as kube-proxy's, is Ready whenever its container runs, also for the
moment between two crashes. So add-ons count as healthy only when the same containers have kept running for a
while, by the observer's clock.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.addon import Addon, AddonContainer, AddonHealth, AddonPod
from wdrip.planning.pools.scheduling import selects

PROXY, DNS = "kube-proxy", "coredns"
"""The add-ons that kubeadm makes: a DaemonSet and a Deployment."""

STEADY_SECONDS = 3.0
"""How long the containers must have run when none was ever restarted. One that ends because of its
configuration does so within a second."""
STEADY_AFTER_RESTART_SECONDS = 10.0
"""The same when one was restarted: as long as the kubelet's own first pause before a restart."""

MAX_LISTED_ADDONS = 3
"""Add-ons that a message names with their reasons."""

_TITLE = len("Wait until the add-ons are Ready: ")
"""Characters before the reason in the failure of a create."""

_FATAL = re.compile(r"F\d{4} |panic: |fatal error: ")
"""How klog and Go begin the line that says why a program ends; stacks of every goroutine may follow it."""
_KLOG = re.compile(r"[FEWI]\d{4} [\d:.]+ +\d+ ")
"""Severity, time and thread with which klog begins a line."""
_CRASHES = "CrashLoopBackOff"
_MODE = re.compile(r"(?m)^mode: *[\"']?(\w+)")


@dataclass(frozen=True)
class AddonProblem:
    """An add-on that is not healthy."""

    addon: str
    """E.g. `DaemonSet kube-proxy`."""
    problem: str
    """In words, without the pod."""
    pod: str = ""
    """The pod to look at; empty when there is none."""
    container: str = ""
    """Whose log says more; empty when it has none."""
    previous: bool = False
    """Whether the log of the run before is meant."""

    def in_words(self, line: str = "") -> str:
        """The trouble in words. line: the log's last line, or why it cannot be read; empty when there is
        none."""
        words = [self.addon, f"pod {self.pod}" if self.pod else "", self.problem]
        if line:
            words.append(f"its last log line: {line}")
        return ": ".join(filter(None, words))[:MAX_TEXT_LENGTH]


def find_problems(
    addons: Iterable[Addon],
    pods: Sequence[AddonPod],
    ready_nodes: Collection[str],
    required: Mapping[str, str] | None = None,
) -> tuple[AddonProblem, ...]:
    """The add-ons that are not healthy. required: kind by name of those that must exist, with a pod."""
    there = list(addons)
    wanted = required or {}
    missing = [
        AddonProblem(f"{kind} {name}", "does not exist")
        for name, kind in wanted.items()
        if not any((each.kind, each.name) == (kind, name) for each in there)
    ]
    found = (_trouble(each, pods, ready_nodes, int(wanted.get(each.name) == each.kind)) for each in there)
    return (*missing, *(each for each in found if each is not None))


def exclude_nodes(
    addons: Iterable[Addon], pods: Sequence[AddonPod], terminating: Collection[str]
) -> tuple[list[Addon], list[AddonPod]]:
    """The add-ons and pods as if these Nodes were gone: a DaemonSet wants a pod on a Node that a finalizer
    holds, and that pod never runs."""

    def reduced(addon: Addon) -> Addon:
        nodes = {pod.node for pod in pods if pod.node in terminating and selects(addon.selector, pod.labels)}
        lost = len(nodes) if addon.kind == "DaemonSet" else 0
        return addon.model_copy(update={"wanted": max(addon.wanted - lost, 0)})

    return [reduced(addon) for addon in addons], [pod for pod in pods if pod.node not in terminating]


def list_container_runs(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> frozenset[str]:
    """The present runs of the add-ons' containers: equal sets show that none was restarted in between."""
    return frozenset(
        f"{pod.name}/{container.name}/{container.run}"
        for pod in _of(addons, pods)
        for container in pod.containers
    )


def required_steady_seconds(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> float:
    """Seconds for which the same runs must be observed before the add-ons count as healthy."""
    there = list(addons)
    if any(each.restarts for pod in _of(there, pods) for each in pod.containers):
        return STEADY_AFTER_RESTART_SECONDS
    # A name that resolves through a Service shows more of these two than any time.
    return 0 if {each.name for each in there} == {PROXY, DNS} else STEADY_SECONDS


def choose_pod_to_move(addon: Addon, pods: Iterable[AddonPod], free_nodes: Collection[str]) -> str:
    """Name of a pod to evict, so that the add-on does not depend on a single Node; empty when it does not,
    when not all of its pods serve, or when there is no other free Node."""
    mine = _of([addon], pods)
    nodes = {each.node for each in mine}
    movable = len(mine) > 1 and len(nodes) == 1 and all(each.ready for each in mine)
    return min(each.name for each in mine) if movable and set(free_nodes) - nodes else ""


def find_exit_reason(log: str) -> str:
    """The line of a log that says why a program ended, without its time: the last fatal line, else the last
    line; empty when there is none."""
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    line = next((line for line in reversed(lines) if _FATAL.match(line)), lines[-1] if lines else "")
    return _KLOG.sub("", line, count=1)


def report_healthy() -> AddonHealth:
    """All are."""
    return AddonHealth(ok=True, reason="AddOnsReady", message="the add-ons in kube-system are Ready")


def report_unhealthy(troubles: Sequence[str]) -> AddonHealth:
    """Some are not. troubles: one text for each."""
    return AddonHealth(ok=False, reason="AddOnsNotReady", message=_in_room(troubles, MAX_TEXT_LENGTH))


def describe_create_failure(troubles: Sequence[str], remedy: str) -> str:
    """Why a create fails, short enough to be kept whole behind the step's title: a longer text loses its
    middle, with the pods' names. troubles: one text for each."""
    words = _in_room(troubles, MAX_TEXT_LENGTH - _TITLE)
    whole = f"{words}; {remedy}"
    return whole if len(whole) <= MAX_TEXT_LENGTH - _TITLE else words


def _in_room(troubles: Sequence[str], room: int) -> str:
    named = troubles[:MAX_LISTED_ADDONS]
    more = f"; {len(troubles) - len(named)} more" if len(troubles) > len(named) else ""
    # Each gets an equal share, so that a long reason does not hide another add-on's name.
    share = (room - len(more)) // len(named) - len("; ")
    return "; ".join(each[:share] for each in named) + more


def describe_proxy_fallback(asked: str, config: str) -> list[str]:
    """A sentence when kube-proxy works in another mode than the one asked for; none when it does not.

    config: its configuration, as it is in the cluster. A mode that is not set is iptables.
    """
    found = _MODE.search(config)
    actual = found[1] if found else "iptables"
    if actual == asked:
        return []
    return [f"network mode: {asked} was requested, {actual} runs: version or kernel lack {asked}"]


def replace_images(
    containers: Sequence[Mapping[str, Any]],
    brought: Mapping[str, str],
    repositories: Collection[str],
    carried: Collection[str],
) -> list[dict[str, Any]] | None:
    """A workload's containers with the images that the cluster's machines have; None when all stay the same.

    brought: version, without a leading `v`, by name of the images in the package of the cluster that was
    backed up. repositories: in which wdrip names the images of packages, on that cluster and on this one.
    carried: complete names of the images on this cluster's machines. An image that they have stays, and so
    does one that the package did not bring: a person has chosen it. The repository alone does not show that,
    since it is also the registry's own public one.
    """
    changed = [
        {**each, "image": _carried(each.get("image", ""), brought, repositories, carried)}
        for each in containers
    ]
    return None if changed == list(containers) else changed


def _carried(
    image: str, brought: Mapping[str, str], repositories: Collection[str], carried: Collection[str]
) -> str:
    repository, _, rest = image.rpartition("/")
    short, _, tag = rest.partition(":")
    theirs = repository not in repositories or brought.get(short) != tag.removeprefix("v")
    if image in carried or theirs:
        return image
    same = [each for each in carried if re.fullmatch(rf"(.*)/{re.escape(short)}:([^/@]+)", each)]
    ours = [each for each in same if each.rpartition("/")[0] in repositories]
    return max(ours, key=_version, default=image)


def _version(image: str) -> tuple[list[int], str]:
    return [int(each) for each in re.findall(r"\d+", image.rpartition(":")[2])], image


def _of(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> list[AddonPod]:
    selectors = [each.selector for each in addons]
    return [pod for pod in pods if not pod.deleting and any(selects(each, pod.labels) for each in selectors)]


def _trouble(
    addon: Addon, pods: Sequence[AddonPod], ready_nodes: Collection[str], least: int
) -> AddonProblem | None:
    if not addon.observed:
        return AddonProblem(addon.title, "its controller has not observed it yet")
    mine = _of([addon], pods)
    ill = [each for each in mine if not each.ready or each.node not in ready_nodes]
    wanted = max(addon.wanted, least)
    if len(mine) - len(ill) >= wanted:
        return None
    if not ill:
        return AddonProblem(addon.title, f"has {len(mine)} of {wanted} pods")
    # A pod with a reason of its own explains more than one whose node is down.
    return _pods_trouble(addon, min(ill, key=lambda each: (each.ready, each.name)), ready_nodes)


def _pods_trouble(addon: Addon, pod: AddonPod, ready_nodes: Collection[str]) -> AddonProblem:
    if not pod.node:
        return AddonProblem(addon.title, pod.unscheduled or "has no node yet", pod.name)
    if pod.ready or (not pod.containers and pod.node not in ready_nodes):
        return AddonProblem(addon.title, f"its node {pod.node} is not Ready", pod.name)
    container = next((each for each in pod.containers if not each.ready), AddonContainer(name=""))
    problem = container.waiting or container.ended or "has not started yet"
    if container.run:
        problem = "runs but is not Ready"
    elif container.waiting.startswith(_CRASHES) and container.ended:
        # The kubelet's own message names a different pause each time.
        problem = f"{_CRASHES} after {container.ended}"
    # While it waits for its next run, its last output belongs to the previous run.
    has_log = bool(container.run or container.ended)
    return AddonProblem(
        addon.title,
        problem,
        pod.name,
        container.name if has_log else "",
        previous=bool(container.waiting and container.ended),
    )
