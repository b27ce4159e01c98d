"""Whether a restored workload is Ready, and if not, why."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from wdrip.models.objects.steps import Expectation
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, nested, true_conditions

_STARTING = ("ContainerCreating", "PodInitializing")


def needs_pods(resource: str, expected: Expectation) -> bool:
    """True if the workload's readiness must be read from its pods, because its status does not show it."""
    return resource == kinds.JOBS or bool(expected.pods)


def describe_unready(resource: str, expected: Expectation, live: Json | None, pods: Sequence[Json]) -> str:
    """Return why a workload is not Ready; empty if it is. pods: those of its namespace, if `needs_pods`."""
    if live is None or kinds.is_terminating(live):
        # Kubernetes deletes a Job after its ttlSecondsAfterFinished.
        return "" if resource == kinds.JOBS else "it has been deleted"
    if resource == kinds.SERVICES:
        return "" if nested(live, "status", "loadBalancer").get("ingress") else "it has no load balancer"
    if resource == kinds.PODS:
        return "" if _is_ready(live) or _has_succeeded(live) else "it is not Ready"
    if resource == kinds.JOBS and (live["spec"].get("suspend") or "Complete" in true_conditions(live)):
        return ""
    if needs_pods(resource, expected):
        ready = sum(map(_is_ready, _select_pods(live, pods)))
        return _describe_count(ready, expected.pods or 1, "are Ready")
    return _describe_replicas(resource, expected, live)


def find_cause(live: Json, pods: Sequence[Json], warnings: Mapping[str, str]) -> str:
    """Return what Kubernetes reports about a workload that is not Ready. warnings: see `index_warnings`."""
    for condition in kinds.conditions_of(live):
        if condition.get("type") in ("ReplicaFailure", "Failed") and condition.get("status") == "True":
            return _quote(condition)
    waiting = [pod for pod in _select_pods(live, pods) if not (_is_ready(pod) or _has_succeeded(pod))]
    for pod in waiting:
        if cause := next(_list_pod_problems(pod), "") or warnings.get(pod["metadata"]["uid"]):
            return f"pod {pod['metadata']['name']}: {cause}"
    if waiting:
        return f"pod {waiting[0]['metadata']['name']} is starting"
    return warnings.get(live["metadata"]["uid"], "")


def index_warnings(events: Iterable[Json]) -> dict[str, str]:
    """Return the latest Warning event of each object, by its uid."""
    warnings = [event for event in events if event.get("type") == "Warning"]
    warnings.sort(key=lambda event: event.get("lastTimestamp") or event.get("eventTime") or "")
    return {nested(event, "involvedObject").get("uid", ""): _quote(event) for event in warnings}


def _describe_replicas(resource: str, expected: Expectation, live: Json) -> str:
    """Say why the workload's pods are not yet Ready and up to date, or return ""."""
    spec, status = live["spec"], nested(live, "status")
    # A workload that was created with zero replicas has no pod to start or replace, and its controller is
    # rate-limited, so waiting for it would only delay the restore.
    needs_no_pods = spec.get("replicas") == 0 and live["metadata"].get("generation") == 1
    if not (needs_no_pods or kinds.is_observed(live)):
        return "its controller has not acted on it yet"
    if resource == kinds.DAEMON_SETS:
        desired = total = status.get("desiredNumberScheduled", 0)
        ready, updated = status.get("numberReady", 0), status.get("updatedNumberScheduled", 0)
    else:
        desired, total = spec.get("replicas", 1), status.get("replicas", 0)
        ready, updated = status.get("readyReplicas", 0), status.get("updatedReplicas", 0)
    expects_rollout = (
        resource in (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS)
        and expected.rolled_out
        and not spec.get("paused")
        and nested(spec, "updateStrategy").get("type") != "OnDelete"
    )
    # If the restore overwrote the workload, its Ready pods may still have the old template.
    to_update = total - kinds.partition_of(live) if expects_rollout else 0
    return _describe_count(ready, desired, "are Ready") or _describe_count(
        updated, to_update, "are up to date"
    )


def _describe_count(count: int, wanted: int, state: str) -> str:
    return f"{count} of {wanted} pods {state}" if count < wanted else ""


def _select_pods(workload: Json, pods: Sequence[Json]) -> Iterator[Json]:
    """Yield the workload's pods that are not terminating. The workload may itself be a Pod."""
    uid, name = workload["metadata"]["uid"], workload["metadata"]["name"]
    for pod in pods:
        if workload["kind"] == "Deployment":
            replica_set = f"{name}-{kinds.labels_of(pod).get('pod-template-hash')}"
            is_own = kinds.controller_of(pod).get("name") == replica_set
        else:
            is_own = pod["metadata"]["uid"] == uid or any(
                owner["uid"] == uid for owner in kinds.owners_of(pod)
            )
        if is_own and not kinds.is_terminating(pod):
            yield pod


def _list_pod_problems(pod: Json) -> Iterator[str]:
    status = nested(pod, "status")
    if status.get("reason"):
        yield _quote(status)
    for condition in kinds.conditions_of(pod):
        if (condition["type"], condition["status"]) == ("PodScheduled", "False"):
            yield _quote(condition)
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        if (waiting := nested(container, "state", "waiting")) and waiting.get("reason") not in _STARTING:
            yield _quote(waiting)
        elif code := nested(container, "state", "terminated").get("exitCode"):
            yield f"container {container['name']} exited with code {code}"


def _is_ready(pod: Json) -> bool:
    return "Ready" in true_conditions(pod)


def _has_succeeded(pod: Json) -> bool:
    return nested(pod, "status").get("phase") == "Succeeded"


def _quote(report: Json) -> str:
    """Return `reason: message` of a condition, event or status."""
    return ": ".join(str(text) for text in kinds.pick(report, "reason", "message").values() if text)
