"""Converts the DaemonSets, Deployments and pods of add-ons."""

from wdrip.clients.kubernetes.objects.fields import Json, find_condition, get_map, parse_selector
from wdrip.models.observation.addon import Addon, AddonContainer, AddonPod


def daemon_set_addon(daemon_set: Json) -> Addon:
    return Addon(
        kind="DaemonSet",
        name=daemon_set["metadata"]["name"],
        selector=parse_selector(daemon_set["spec"]["selector"]),
        wanted=get_map(daemon_set, "status").get("desiredNumberScheduled") or 0,
        observed=_is_generation_observed(daemon_set),
    )


def deployment_addon(deployment: Json) -> Addon:
    replicas = deployment["spec"].get("replicas")
    return Addon(
        kind="Deployment",
        name=deployment["metadata"]["name"],
        selector=parse_selector(deployment["spec"]["selector"]),
        wanted=1 if replicas is None else replicas,
        observed=_is_generation_observed(deployment),
    )


def addon_pod(pod: Json) -> AddonPod:
    metadata, scheduled = pod["metadata"], find_condition(pod, "PodScheduled")
    return AddonPod(
        name=metadata["name"],
        labels=metadata.get("labels") or {},
        node=pod["spec"].get("nodeName") or "",
        deleting="deletionTimestamp" in metadata,
        ready=find_condition(pod, "Ready").get("status") == "True",
        unscheduled=(scheduled.get("message") or "") if scheduled.get("status") == "False" else "",
        containers=tuple(
            _addon_container(container)
            for kind in ("initContainerStatuses", "containerStatuses")
            for container in get_map(pod, "status").get(kind) or ()
            # A completed init container does not matter any more.
            if not (kind.startswith("init") and container.get("ready"))
        ),
    )


def _addon_container(status: Json) -> AddonContainer:
    state, last = get_map(status, "state"), get_map(status, "lastState")
    running, waiting = get_map(state, "running"), get_map(state, "waiting")
    ended = get_map(state, "terminated") or get_map(last, "terminated")
    return AddonContainer(
        name=status["name"],
        ready=bool(status.get("ready")),
        restarts=status.get("restartCount") or 0,
        run=f"{running['startedAt']}/{status.get('restartCount')}" if running.get("startedAt") else "",
        waiting=": ".join(filter(None, (waiting.get("reason"), waiting.get("message")))),
        ended=_describe_termination(ended),
    )


def _describe_termination(terminated: Json) -> str:
    if not terminated:
        return ""
    parts = (terminated.get("reason"), f"exit code {terminated.get('exitCode')}", terminated.get("message"))
    return ", ".join(filter(None, parts))


def _is_generation_observed(workload: Json) -> bool:
    observed: int = get_map(workload, "status").get("observedGeneration") or 0
    generation: int = workload["metadata"].get("generation") or 0
    return observed >= generation
