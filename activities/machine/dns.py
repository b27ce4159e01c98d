"""Spreading CoreDNS over more than one machine."""

from contextlib import suppress

from activities.api.session import cluster_api
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import SYSTEM
from wdrip.clients.kubernetes.objects.addons import addon_pod, deployment_addon
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.create.addons import DNS, choose_pod_to_move


def spread_dns(clients: Clients, record: ClusterRecord) -> None:
    """Evict one CoreDNS pod if all run on one Node.

    They were scheduled when there was no other Node, and Kubernetes does not move pods. Failures are ignored:
    the next new master tries again.
    """
    with suppress(WdripError), cluster_api(clients, record) as api:
        deployment = api.system_object("deployments", DNS)
        if deployment is None:
            return
        pods = [addon_pod(pod) for pod in api.list_system_pods()]
        schedulable = {node.name for node in api.nodes() if node.is_ready and not node.unschedulable}
        pod = choose_pod_to_move(deployment_addon(deployment), pods, schedulable)
        if pod:
            api.evict(SYSTEM, pod)
