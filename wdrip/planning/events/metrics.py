"""The values of each cluster's metrics. A value that is unknown has no sample."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.reference import ListedCluster
from wdrip.models.reconcile.members import Health
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.masters.certificates import find_ca_expiry
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.size import effective_size

DESCRIPTIONS = {
    names.METRIC_LISTED: "When this worker last listed the clusters in Temporal; 0 if it never has",
    names.METRIC_MANAGED: "0 if the cluster's workflow was terminated",
    names.METRIC_PHASE: "1 for the cluster's phase",
    names.METRIC_OPERATION: "1 for the running operation or step, or for the reason of the wait",
    names.METRIC_APPROVAL_NEEDED: "1 while a recovery from a lost quorum waits for approval",
    names.METRIC_PAUSED: "1 while the cluster is paused",
    names.METRIC_BACKUPS_HEALTHY: "1 if the backups meet the policy",
    names.METRIC_OBSERVED: "When this worker last observed the cluster",
    names.METRIC_HEALTHY: "1 if the last observation found no problem",
    names.METRIC_ACTION_NEEDED: "1 while wdrip waits for something that needs a user",
    names.METRIC_API_SERVER_UP: "1 if an API server responds and can read from etcd",
    names.METRIC_MASTERS_DESIRED: "The replicas of the MasterSet",
    names.METRIC_MASTERS_READY: "Healthy masters behind the load balancer",
    names.METRIC_POOL_DESIRED: "The machines that the pool should have",
    names.METRIC_POOL_MACHINES: "The machines that the pool has",
    names.METRIC_POOL_READY: "The pool's machines whose Node is Ready",
    names.METRIC_CERTIFICATE_EXPIRY: "When the first renewable certificate of a master expires",
    names.METRIC_CA_EXPIRY: "When the first certificate expires that cannot be renewed",
}


class Sample(NamedTuple):
    """One value of a gauge."""

    metric: str
    value: float
    labels: Mapping[str, str]


def measure_workflow(cluster: ListedCluster) -> Iterator[Sample]:
    """Yield the samples that come from the cluster's workflow. They are the same on every worker."""
    labels = {"cluster": cluster.name}
    yield Sample(names.METRIC_MANAGED, cluster.managed, labels)
    if not cluster.managed:
        return
    yield Sample(names.METRIC_PHASE, 1, {**labels, "phase": cluster.phase, "region": cluster.region})
    yield Sample(names.METRIC_APPROVAL_NEEDED, cluster.operation == Reason.APPROVAL_NEEDED, labels)
    if cluster.operation:
        yield Sample(names.METRIC_OPERATION, 1, {**labels, "operation": cluster.operation})
    if cluster.backups:
        healthy = cluster.backups in (Reason.BACKUP_RECENT, Reason.BACKUP_EXPECTED)
        yield Sample(names.METRIC_BACKUPS_HEALTHY, healthy, {**labels, "reason": cluster.backups})


def measure_observation(cluster: str, plane: ControlPlane, stored_masters: int | None) -> Iterator[Sample]:
    """Yield the samples of one observation. stored_masters: the replicas of the MasterSet's stored copy."""
    labels, observation = {"cluster": cluster}, plane.observation
    yield Sample(names.METRIC_OBSERVED, plane.at.timestamp(), labels)
    yield Sample(names.METRIC_HEALTHY, plane.memory.is_healthy, labels)
    yield Sample(names.METRIC_ACTION_NEEDED, bool(plane.memory.actions_needed), labels)
    yield Sample(names.METRIC_PAUSED, plane.memory.pause is not None, labels)
    if observation.api is not Health.UNKNOWN:
        yield Sample(names.METRIC_API_SERVER_UP, observation.api is Health.HEALTHY, labels)
    desired = stored_masters if plane.desired_masters is None else plane.desired_masters
    if desired is not None:
        yield Sample(names.METRIC_MASTERS_DESIRED, desired, labels)
    if (ready := _count_ready_masters(plane)) is not None:
        yield Sample(names.METRIC_MASTERS_READY, ready, labels)
    if certificates := plane.memory.certificates:
        first = min(certificate.ends for certificate in certificates.values())
        yield Sample(names.METRIC_CERTIFICATE_EXPIRY, first.timestamp(), labels)
    if ca_expiry := find_ca_expiry(certificates):
        yield Sample(names.METRIC_CA_EXPIRY, ca_expiry.timestamp(), labels)
    if not plane.nodes_readable:
        return
    for pool in observation.node_pools or ():
        machines = classify_machines(plane, pool.name)
        size = 0 if pool.deleting else effective_size(plane, pool)
        yield Sample(names.METRIC_POOL_DESIRED, size, {**labels, "pool": pool.name})
        yield Sample(names.METRIC_POOL_MACHINES, len(machines.all), {**labels, "pool": pool.name})
        ready = sum(not plane.nodes[machine.node_name].lacks_network for machine in machines.ready)
        yield Sample(names.METRIC_POOL_READY, ready, {**labels, "pool": pool.name})


def _count_ready_masters(plane: ControlPlane) -> int | None:
    if plane.observation.api is Health.UNHEALTHY:
        return 0
    known = plane.nodes_readable and None not in (plane.observation.backends, plane.observation.members)
    return len(plane.serving_masters) if known else None
