"""Records, with a backup, the objects that a restored copy of the cluster would share with the original."""

import logging
from collections.abc import Callable
from functools import partial

from activities.api.session import cluster_api
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import WdripError
from wdrip.models.backup.shared_resources import ObjectSample, SharedResources
from wdrip.models.cluster.record import ClusterRecord

_log = logging.getLogger(__name__)

_UNREADABLE = (WdripError, ValueError, TypeError, LookupError, AttributeError)
"""Errors that are only logged: a backup needs only etcd, so the API server must not make it fail."""


def list_shared_resources(clients: Clients, record: ClusterRecord) -> SharedResources | None:
    """List the load balancers, cloud volumes and CronJobs. Return None if the API server is down."""
    try:
        with cluster_api(clients, record) as api:
            api.check_health()
            return sample_shared_resources(api, record.name)
    except _UNREADABLE as error:
        _warn(record.name, error)
        return None


def sample_shared_resources(api: ClusterApi, cluster: str) -> SharedResources:
    """Count and name the shared objects of each kind. A kind that cannot be listed is unknown."""
    kinds = (
        (api.list_services, _is_load_balancer),
        (api.list_volumes, _is_cloud_volume),
        (api.list_cron_jobs, _is_scheduled),
    )
    calls = [partial(_sample, cluster, list_all, is_shared) for list_all, is_shared in kinds]
    load_balancers, volumes, cron_jobs = run_parallel(calls, len(calls))
    return SharedResources(load_balancers=load_balancers, volumes=volumes, cron_jobs=cron_jobs)


def _sample(
    cluster: str, list_all: Callable[[], list[Json]], is_shared: Callable[[Json], bool]
) -> ObjectSample | None:
    """Count and name the shared objects of one kind; None if that kind cannot be listed."""
    try:
        return ObjectSample.of(
            _qualified_name(item["metadata"]) for item in list_all() if is_shared(item["spec"])
        )
    except _UNREADABLE as error:
        _warn(cluster, error)
        return None


def _is_load_balancer(spec: Json) -> bool:
    return spec.get("type") == "LoadBalancer"


def _is_cloud_volume(spec: Json) -> bool:
    """True unless the volume is `local` or `hostPath`. Any driver is assumed to store data off the node."""
    return "local" not in spec and "hostPath" not in spec


def _is_scheduled(spec: Json) -> bool:
    """Return whether a CronJob is active, i.e. not suspended."""
    return not spec.get("suspend")


def _qualified_name(metadata: Json) -> str:
    return "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))


def _warn(cluster: str, error: Exception) -> None:
    _log.warning("the backup of %s has an incomplete list of shared resources: %s", cluster, error)
