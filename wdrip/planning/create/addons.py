"""Decides whether a cluster's add-ons are healthy, and how a recovery adapts them to the target.

A pod without a readiness probe, such as kube-proxy, is Ready whenever its container runs, even between two
crashes. So add-ons count as healthy only after the same containers have been observed running for a while.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.config.optional_addon import NETWORK_POLICY
from wdrip.models.observation.addon import Addon, AddonContainer, AddonHealth, AddonPod
from wdrip.planning.workloads.scheduling import selects

PROXY, DNS = "kube-proxy", "coredns"
"""The add-ons that kubeadm creates: a DaemonSet and a Deployment."""

STEADY_SECONDS = 3.0
"""How long containers must run if none was restarted. One with a bad configuration exits within a second."""
STEADY_AFTER_RESTART_SECONDS = 10.0
"""How long containers must run after a restart: as long as the kubelet's first back-off."""

MAX_LISTED_ADDONS = 3
"""How many add-ons a message lists with their problems."""

_TITLE_LENGTH = len("Wait until the add-ons are Ready: ")
"""Length of the step's title, which precedes the reason in the error of a create."""

_FATAL = re.compile(r"F\d{4} |panic: |fatal error: ")
"""How klog and Go begin the line that says why a process exits. Goroutine stacks may follow it."""
_KLOG = re.compile(r"[FEWI]\d{4} [\d:.]+ +\d+ ")
"""Severity, time and thread with which klog begins a line."""
_CRASH_LOOP = "CrashLoopBackOff"
_MODE = re.compile(r"(?m)^mode: *[\"']?(\w+)")


@dataclass(frozen=True)
class AddonProblem:
    """An add-on that is not healthy."""

    addon: str
    """E.g. `DaemonSet kube-proxy`."""
    problem: str
    """What is wrong, without the pod's name."""
    pod: str = ""
    """The affected pod, if any."""
    container: str = ""
    """The container whose log has details, if any."""
    previous: bool = False
    """True if the details are in the log of the container's previous run."""

    def describe(self, log_line: str = "") -> str:
        """Return a one-line message. log_line: the log's last line, or why it cannot be read."""
        parts = [self.addon, f"pod {self.pod}" if self.pod else "", self.problem]
        if log_line:
            parts.append(f"its last log line: {log_line}")
        return ": ".join(filter(None, parts))[:MAX_TEXT_LENGTH]


def find_problems(
    addons: Iterable[Addon],
    pods: Sequence[AddonPod],
    ready_nodes: Collection[str],
    required: Mapping[str, str] | None = None,
) -> tuple[AddonProblem, ...]:
    """Return the unhealthy add-ons. required: maps the name of each mandatory add-on to its kind."""
    existing = list(addons)
    required_kinds = required or {}
    missing = [
        AddonProblem(f"{kind} {name}", "does not exist")
        for name, kind in required_kinds.items()
        if not any((addon.kind, addon.name) == (kind, name) for addon in existing)
    ]
    # A required add-on needs one pod, even if it is scaled to zero.
    problems = (
        _find_problem(addon, pods, ready_nodes, min_pods=int(required_kinds.get(addon.name) == addon.kind))
        for addon in existing
    )
    return (*missing, *(problem for problem in problems if problem is not None))


def exclude_nodes(
    addons: Iterable[Addon], pods: Sequence[AddonPod], terminating: Collection[str]
) -> tuple[list[Addon], list[AddonPod]]:
    """Return the add-ons and pods as if the terminating Nodes were gone.

    A DaemonSet's desired count includes a Node whose deletion a finalizer blocks, but no pod runs there.
    """

    def lower_desired(addon: Addon) -> Addon:
        nodes = {pod.node for pod in pods if pod.node in terminating and selects(addon.selector, pod.labels)}
        excluded_pods = len(nodes) if addon.kind == "DaemonSet" else 0
        return addon.model_copy(update={"wanted": max(addon.wanted - excluded_pods, 0)})

    return [lower_desired(addon) for addon in addons], [pod for pod in pods if pod.node not in terminating]


def list_container_runs(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> frozenset[str]:
    """Identify the current run of each container. Equal sets mean that none was restarted in between."""
    return frozenset(
        f"{pod.name}/{container.name}/{container.run}"
        for pod in _select_pods(addons, pods)
        for container in pod.containers
    )


def required_steady_seconds(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> float:
    """Return how long the same container runs must be observed before the add-ons count as healthy."""
    existing = list(addons)
    if any(container.restarts for pod in _select_pods(existing, pods) for container in pod.containers):
        return STEADY_AFTER_RESTART_SECONDS
    # For kube-proxy and CoreDNS, resolving a name through a Service is a better test than waiting. The
    # pods of network-policy have a probe, and are not Ready before they have started.
    return 0 if {addon.name for addon in existing} - {NETWORK_POLICY.name} == {PROXY, DNS} else STEADY_SECONDS


def choose_pod_to_move(addon: Addon, pods: Iterable[AddonPod], free_nodes: Collection[str]) -> str:
    """Return a pod to evict if all of the add-on's pods are Ready on one Node and another Node is free."""
    own_pods = _select_pods([addon], pods)
    nodes = {pod.node for pod in own_pods}
    movable = len(own_pods) > 1 and len(nodes) == 1 and all(pod.ready for pod in own_pods)
    return min(pod.name for pod in own_pods) if movable and set(free_nodes) - nodes else ""


def find_exit_reason(log: str) -> str:
    """Return the log's last fatal line, or else its last line, without klog's prefix."""
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    line = next((line for line in reversed(lines) if _FATAL.match(line)), lines[-1] if lines else "")
    return _KLOG.sub("", line, count=1)


def report_healthy() -> AddonHealth:
    return AddonHealth(ok=True, reason=Reason.ADDONS_READY, message="the add-ons in kube-system are Ready")


def report_unhealthy(messages: Sequence[str]) -> AddonHealth:
    message = _join_within(messages, MAX_TEXT_LENGTH)
    return AddonHealth(ok=False, reason=Reason.ADDONS_NOT_READY, message=message)


def describe_create_failure(messages: Sequence[str], remedy: str) -> str:
    """Join the messages into an error that fits after the step's title. Add the remedy if there is room."""
    summary = _join_within(messages, MAX_TEXT_LENGTH - _TITLE_LENGTH)
    with_remedy = f"{summary}; {remedy}"
    return with_remedy if len(with_remedy) <= MAX_TEXT_LENGTH - _TITLE_LENGTH else summary


def _join_within(messages: Sequence[str], limit: int) -> str:
    """Join the first few messages into at most `limit` characters, and count the others."""
    listed = messages[:MAX_LISTED_ADDONS]
    more = f"; {len(messages) - len(listed)} more" if len(messages) > len(listed) else ""
    # Each gets an equal share, so that a long reason does not hide another add-on's name.
    share = (limit - len(more)) // len(listed) - len("; ")
    return "; ".join(message[:share] for message in listed) + more


def describe_proxy_fallback(requested: str, config: str) -> list[str]:
    """Return a note if kube-proxy's configuration has another mode than requested (default: iptables)."""
    match = _MODE.search(config)
    actual = match[1] if match else "iptables"
    if actual == requested:
        return []
    return [
        f"network mode: {requested} was requested, {actual} runs: this version or kernel lacks {requested}"
    ]


def replace_images(
    containers: Sequence[Mapping[str, Any]],
    source_versions: Mapping[str, str],
    repositories: Collection[str],
    available: Collection[str],
) -> list[dict[str, Any]] | None:
    """Return the containers with images that this cluster's machines have; None if nothing changes.

    source_versions: version (without `v`) by image name in the source cluster's package.
    repositories: those that wdrip uses for package images, in both clusters.
    available: full names of the images on this cluster's machines.

    Only missing images of the source's package are replaced. Another repository or tag is a user's choice.
    """
    changed = [
        {
            **container,
            "image": _choose_image(container.get("image", ""), source_versions, repositories, available),
        }
        for container in containers
    ]
    return None if changed == list(containers) else changed


def _choose_image(
    image: str, source_versions: Mapping[str, str], repositories: Collection[str], available: Collection[str]
) -> str:
    """Return the newest available tag of the image, or `image` itself if it is available or a user's own."""
    repository, _, rest = image.rpartition("/")
    image_name, _, tag = rest.partition(":")
    is_custom = repository not in repositories or source_versions.get(image_name) != tag.removeprefix("v")
    if image in available or is_custom:
        return image
    same_name = [name for name in available if re.fullmatch(rf"(.*)/{re.escape(image_name)}:([^/@]+)", name)]
    from_package = [name for name in same_name if name.rpartition("/")[0] in repositories]
    return max(from_package, key=_version_key, default=image)


def _version_key(image: str) -> tuple[list[int], str]:
    return [int(number) for number in re.findall(r"\d+", image.rpartition(":")[2])], image


def _select_pods(addons: Iterable[Addon], pods: Iterable[AddonPod]) -> list[AddonPod]:
    selectors = [addon.selector for addon in addons]
    live = (pod for pod in pods if not pod.deleting)
    return [pod for pod in live if any(selects(selector, pod.labels) for selector in selectors)]


def _find_problem(
    addon: Addon, pods: Sequence[AddonPod], ready_nodes: Collection[str], min_pods: int
) -> AddonProblem | None:
    """Return why the add-on has fewer healthy pods than desired, or than `min_pods`; None if enough."""
    if not addon.observed:
        return AddonProblem(addon.title, "its controller has not observed it yet")
    own_pods = _select_pods([addon], pods)
    unhealthy = [pod for pod in own_pods if not pod.ready or pod.node not in ready_nodes]
    wanted = max(addon.wanted, min_pods)
    if len(own_pods) - len(unhealthy) >= wanted:
        return None
    if not unhealthy:
        return AddonProblem(addon.title, f"has {len(own_pods)} of {wanted} pods")
    # Prefer a pod with a problem of its own to one whose Node is down.
    return _find_pod_problem(addon, min(unhealthy, key=lambda pod: (pod.ready, pod.name)), ready_nodes)


def _find_pod_problem(addon: Addon, pod: AddonPod, ready_nodes: Collection[str]) -> AddonProblem:
    """Explain why a pod is unhealthy: it is unscheduled, its Node is down, or a container is not Ready."""
    if not pod.node:
        return AddonProblem(addon.title, pod.unscheduled or "has no node yet", pod.name)
    # The pod is known to be unhealthy, so if it still shows as Ready, its Node must be down.
    if pod.ready or (not pod.containers and pod.node not in ready_nodes):
        return AddonProblem(addon.title, f"its node {pod.node} is not Ready", pod.name)
    container = next((item for item in pod.containers if not item.ready), AddonContainer(name=""))
    if container.run:
        problem = "runs but is not Ready"
    elif container.waiting.startswith(_CRASH_LOOP) and container.ended:
        # Omit the kubelet's own message, whose back-off time changes after each crash.
        problem = f"{_CRASH_LOOP} after {container.ended}"
    else:
        problem = container.waiting or container.ended or "has not started yet"
    # While a container waits for its restart, its last output is in the previous run's log.
    has_log = bool(container.run or container.ended)
    previous = bool(container.waiting and container.ended)
    return AddonProblem(addon.title, problem, pod.name, container.name if has_log else "", previous)
