"""Rules for Services, routes, and the address allocations of a pod network."""

import json
import re
from collections.abc import Iterable

from wdrip.models.objects.steps import Expectation
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Ref
from wdrip.planning.objects.rules.base import BackupFacts, Context, Draft, Rule
from wdrip.planning.objects.rules.operators import CustomResource
from wdrip.planning.objects.services import (
    Allocation,
    describe_allocation,
    give_up,
    is_balancer,
    keep_addresses,
    list_allocations,
    list_cluster_ips,
)

_BALANCER_LABELS = ("service.beta.kubernetes.io/hash", "service.k8s.alibaba/loadbalancer-id")
_BALANCER_ID = re.compile(r"service\.beta\.kubernetes\.io/(alibaba-cloud|alicloud)-loadbalancer-id")
_DNS_NAME = re.compile(r"external-dns\.(alpha\.)?kubernetes\.io/(internal-)?hostname")

_ADDRESSES_IN_USE = "the pod network may assign addresses that running pods already use"


class Service(Rule):
    """Drops IPs and ports that are in use, and the hash label with which Alibaba's controller manager would
    consider the load balancer up to date."""

    def clean(self, content: Json) -> None:
        kinds.drop_metadata(content, "labels", _BALANCER_LABELS)

    def describe_copy_conflict(self, item: Json) -> str:
        spec, keys = item["spec"], kinds.annotations_of(item)
        if spec.get("externalIPs") or spec.get("loadBalancerIP") or any(map(_BALANCER_ID.fullmatch, keys)):
            return "it would compete for the original's load balancer or external IP"
        return "it would compete for the original's DNS name" if any(map(_DNS_NAME.fullmatch, keys)) else ""

    def create(self, draft: Draft, context: Context) -> None:
        _drop_conflicting_allocations(draft, list_allocations(draft.content), context)
        reuses_balancer = any(map(_BALANCER_ID.fullmatch, kinds.annotations_of(draft.item)))
        if _has_address(draft.item) and not reuses_balancer:
            draft.warnings.append("it gets a new load balancer, whose address may differ")

    def overwrite(self, draft: Draft, live_spec: Json, context: Context) -> None:
        # Only node ports can conflict, because the Service keeps its live cluster IPs.
        ports: list[Allocation] = [port for port in list_allocations(draft.content) if isinstance(port, int)]
        _drop_conflicting_allocations(draft, ports, context)
        if is_balancer(live_spec) and not is_balancer(draft.content["spec"]):
            draft.warnings.append("it loses its load balancer and its external address")

    def export(self, draft: Draft, context: Context) -> None:
        """Remove the Service's cluster IPs, and also its node ports unless a user chose one of them."""
        # Only ports that a user chose are in managedFields, as `f:nodePort` or `f:healthCheckNodePort`.
        has_chosen_ports = 'nodeport"' in json.dumps(draft.item["metadata"].get("managedFields")).lower()
        dropped = list_cluster_ips(draft.content) if has_chosen_ports else list_allocations(draft.content)
        draft.content = give_up(draft.content, dropped)

    def keep(self, replacement: Json, live: Json) -> Json:
        return keep_addresses(replacement, live)

    def expect(self, item: Json, backup: BackupFacts) -> Expectation | None:
        return Expectation() if _has_address(item) else None


class Route(Rule):
    """An object that routes a host name. Its status is not restored, because its controller rebuilds it."""

    def describe_copy_conflict(self, item: Json) -> str:
        return "it would compete for the original's requests"


class Ingress(Route):
    """An Ingress, or the AlbConfig that describes its load balancer."""

    def clean(self, content: Json) -> None:
        """Remove the hash by which Alibaba's ALB controller recognizes what it has applied."""
        kinds.drop_metadata(content, "labels", ("alb.ingress.kubernetes.io/hash",))

    def list_needs(self, item: Json, backup: BackupFacts) -> Iterable[Ref]:
        if name := kinds.nested(item, "spec").get("ingressClassName"):
            yield Ref(kinds.INGRESS_CLASSES, "", name)


class PodAddresses(CustomResource):
    """A pod network's record of the addresses and identities that are in use."""

    only_when_named = True

    def create(self, draft: Draft, context: Context) -> None:
        super().create(draft, context)
        draft.warnings.append(_ADDRESSES_IN_USE)

    def overwrite(self, draft: Draft, live_spec: Json, context: Context) -> None:
        draft.warnings.append(_ADDRESSES_IN_USE)


def _has_address(service: Json) -> bool:
    return is_balancer(service["spec"]) and "ingress" in kinds.nested(service, "status", "loadBalancer")


def _drop_conflicting_allocations(draft: Draft, allocations: list[Allocation], context: Context) -> None:
    """Remove the cluster IPs and node ports that another Service uses, with a warning for each."""
    owners = context.cluster.allocations
    taken = [allocation for allocation in allocations if owners.get(allocation, draft.key) != draft.key]
    for allocation in taken:
        owner = "/".join(owners[allocation])
        draft.warnings.append(f"gives up {describe_allocation(allocation)}: {owner} has it")
    draft.content = give_up(draft.content, taken)
    draft.step["allocations"] = allocations
