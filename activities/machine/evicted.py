"""Recording which workloads a drain evicts, and reading whether they are Ready again."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import cache

from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.errors import WdripError
from wdrip.models.observation.workload import EvictedWorkloads, PodState, UnreadyWorkload
from wdrip.planning.workloads.readiness import find_unready


def write_evicted(api: ClusterApi, pool: str, evicted: EvictedWorkloads | None) -> None:
    """Set or remove the pool's annotation. Unlike a step's result, it survives an interrupted step."""
    text = evicted.model_dump_json() if evicted else None
    with suppress(NotFoundError):
        api.change_node_pool(pool, {"metadata": {"annotations": {names.ANNOTATION_EVICTED: text}}})


def read_unready(
    api: ClusterApi, ready: Mapping[str, int], ready_nodes: Collection[str]
) -> UnreadyWorkload | None:
    """Return the first workload that is less Ready than before, or that cannot be read; None if none is.

    ready: see `EvictedWorkloads.ready`.
    """

    @cache
    def list_pods(namespace: str) -> list[PodState]:
        return [pod_state(pod) for pod in api.list_namespace_pods(namespace)]

    try:
        for workload, before in sorted(ready.items()):
            namespace, _, rest = workload.partition("/")
            kind, _, name = rest.partition("/")
            unready = find_unready(workload, before, list_pods(namespace), ready_nodes)
            # No pod is starting, so the workload may have been scaled down or deleted meanwhile.
            if (
                unready
                and not unready.pod_created
                and (desired := api.desired_replicas(namespace, kind, name)) is not None
            ):
                unready = find_unready(workload, min(before, desired), list_pods(namespace), ready_nodes)
            if unready:
                return unready
    except WdripError as error:
        return UnreadyWorkload(message=f"it is unknown whether they are Ready: {error}")
    return None
