"""The cluster's DNS on more than one machine."""

from contextlib import suppress

from activities.api.session import cluster_api
from activities.support.clients import Clients
from wdrip.clients.kubernetes import objects
from wdrip.clients.kubernetes.api import SYSTEM
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.create.addons import DNS, choose_pod_to_move


def spread_dns(clients: Clients, record: ClusterRecord) -> None:
    """Evict one of CoreDNS' pods when all are on one Node: they were placed there when there was no other,
    and Kubernetes moves no pod by itself. Failures are ignored; the next new master is another chance."""
    with suppress(WdripError), cluster_api(clients, record) as api:
        found = api.system_object("deployments", DNS)
        if found is None:
            return
        pods = [objects.addon_pod(each) for each in api.list_system_pods()]
        free = {each.name for each in api.nodes() if each.is_ready and not each.unschedulable}
        pod = choose_pod_to_move(objects.deployment_addon(found), pods, free)
        if pod:
            api.evict(SYSTEM, pod)
