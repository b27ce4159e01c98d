"""Finds what `wdrip delete` leaves behind: subscriptions, and what Alibaba's controllers have created."""

from collections.abc import Callable
from datetime import UTC, datetime

from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_disks import list_disks
from wdrip.clients.slb import SlbClient
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider

CLUSTER_TAG = "ack.aliyun.com"
"""Its value is the controller manager's `clusterID`. The example's StorageClass sets it on disks."""
SERVICE_TAG = "kubernetes.do.not.delete"
"""On every load balancer of a Service."""
VOLUME_TAG = ("k8s.aliyun.com", "true")
"""On every disk of a volume."""


def describe_leftovers(provider: Provider, record: ClusterRecord) -> list[str]:
    """Describe the load balancers and disks that a delete leaves behind, or why they cannot be listed."""
    lines = []
    kinds: dict[str, Callable[[Provider, ClusterRecord], list[str]]] = {
        "load balancers of Services": _find_balancers,
        "disks of volumes": _find_disks,
    }
    for kind, find in kinds.items():
        try:
            if leftovers := find(provider, record):
                lines.append(f"{kind} are not deleted, and are still billed: {', '.join(leftovers)}")
        except WdripError as error:
            lines.append(f"{kind} are not deleted, and wdrip could not check for any ({error})")
    return lines


def describe_subscriptions(provider: Provider, record: ClusterRecord) -> str:
    """Return a line that names the machines which ECS will not delete; empty if there are none."""
    try:
        machines = EcsClient(provider).instances(tags={names.TAG_CLUSTER_UID: record.uid})
    except WdripError as error:
        return f"wdrip could not check for machines with a subscription ({error})"
    now = datetime.now(UTC)
    ids = ", ".join(sorted(machine.instance_id for machine in machines if machine.is_subscribed(now)))
    if not ids:
        return ""
    return (
        f"ECS does not delete machines with a subscription: {ids}. Change their billing method to "
        "pay-as-you-go in the ECS console, or the delete will fail after it has deleted the other machines"
    )


def _find_balancers(provider: Provider, record: ClusterRecord) -> list[str]:
    slb = SlbClient(provider)
    tagged = slb.with_tag(CLUSTER_TAG, record.name)
    # Any Service load balancer in a VPC that wdrip created is this cluster's, and blocks the VPC's deletion.
    is_own_vpc = record.vpc_id and record.config.iaas.vpc is None
    blocking = [item for item in slb.in_vpc(record.vpc_id) if SERVICE_TAG in item.tags] if is_own_vpc else []
    details = {item.balancer_id: item.address for item in tagged}
    details |= {item.balancer_id: f"{item.address}, blocks the deletion of the VPC" for item in blocking}
    return [f"{balancer_id} ({detail})" for balancer_id, detail in sorted(details.items())]


def _find_disks(provider: Provider, record: ClusterRecord) -> list[str]:
    machines = {machine.instance_id for machine in record.machines}
    disks = {*list_disks(provider, CLUSTER_TAG, record.name)}
    disks |= {disk for disk in list_disks(provider, *VOLUME_TAG) if disk.instance_id in machines}
    return sorted(f"{disk.disk_id} ({disk.gigabytes} GiB)" for disk in disks if disk.outlives_instance)
