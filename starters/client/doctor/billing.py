"""Reports a cluster's price and the quota of spot instances. Neither check ever fails."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from activities.create.checklist import Candidate, NotCheckedError
from activities.machine.lookup import listed_machines
from activities.store.index import read_stored_objects
from activities.support.clients import Clients
from starters.client.price import estimate_cluster, estimate_new_cluster
from starters.client.session import find_record, list_cluster_names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.change_state.findings import Finding
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider
from wdrip.planning.change.machines import list_pools
from wdrip.planning.pools.instance_types import choose_types
from wdrip.planning.pools.spec import zones_for


@dataclass(frozen=True)
class SpotCluster:
    """A cluster and its spot pools, by name."""

    record: ClusterRecord
    pools: dict[str, NodePoolSpec]


def check_price(candidate: Candidate, *, exists: bool) -> Finding:
    """Report the price of the cluster: as it runs if it exists, otherwise as a create would buy it."""
    clients, provider, config = candidate.clients, candidate.provider.key, candidate.config
    try:
        if exists and (record := find_record(candidate.bucket, config.clusterid)):
            price = estimate_cluster(clients, provider, record)
            subject = "the cluster as it runs (`wdrip apply --plan` shows what the file changes)"
        else:
            price = estimate_new_cluster(clients, provider, config, candidate.image_id)
            subject = "the new cluster with one master and no worker nodes"
    except WdripError as error:
        raise NotCheckedError(str(error)) from error
    notes = "; ".join(price.notes)
    if price.present is None:
        raise NotCheckedError(notes)
    return Finding.passed(f"{price.present:.3f} {price.currency} an hour for {subject}; {notes}")


def find_spot_clusters(provider: Provider, clients: Clients) -> list[SpotCluster]:
    """Return the bucket's clusters in this region that have spot pools. Other checks report read errors."""
    clusters = []
    with suppress(WdripError):
        bucket = clients.bucket(provider.key)
        for name in list_cluster_names(bucket):
            with suppress(NotUnderstoodError):
                if (record := find_record(bucket, name)) and record.region == provider.region:
                    # The record has the worker's name for the provider, which may differ from the user's.
                    own_record = record.model_copy(update={"provider": provider.key})
                    objects = read_stored_objects(clients, own_record)
                    if pools := {pool: spec for pool, spec in list_pools(objects) if spec.infra.spot}:
                        clusters.append(SpotCluster(record, pools))
    return clusters


def check_spot_quota(provider: Provider, clients: Clients, clusters: Sequence[SpotCluster]) -> Finding:
    """Warn if the quota of spot vCPUs is too small for all spot pools to reach their largest size."""
    try:
        limits = clients.account(provider.key).limits()
        needed = sum(_count_missing_vcpus(clients.ecs(provider.key), cluster) for cluster in clusters)
    except WdripError as error:
        raise NotCheckedError(str(error)) from error
    used, quota = limits.used_spot_vcpus, limits.max_spot_vcpus
    if used is None or quota is None:
        raise NotCheckedError("ECS does not report the quota of spot vCPUs")
    message = f"{used} of {quota} spot vCPUs are used, and the spot pools can grow by {needed}"
    remedy = "request more quota in the Quota Center, or make the pools smaller"
    return Finding.passed(message, [remedy] if used + needed > quota else [])


def _count_missing_vcpus(ecs: EcsClient, cluster: SpotCluster) -> int:
    """Return how many more spot vCPUs the cluster's pools use at their largest size."""
    iaas, zones, types = cluster.record.config.iaas, ecs.zones(), ecs.instance_types()
    vcpus = {instance_type.type_id: instance_type.cpu for instance_type in types}
    running = Counter(machine.node_pool for machine in listed_machines(ecs, cluster.record) if machine.spot)
    total = 0
    for name, spec in cluster.pools.items():
        size = spec.autoscaling.max if spec.autoscaling else spec.requested
        # A pool without a suitable type buys nothing.
        with suppress(InvalidInput):
            best = choose_types(spec.infra, zones_for(spec, iaas.all_zones), zones, types, iaas.instance)[0]
            total += max(size - running[name], 0) * vcpus[best.type_id]
    return total
