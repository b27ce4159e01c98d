"""A Service's cluster IPs and node ports, which another Service may have taken since the backup."""

import re
from collections.abc import Collection, Iterable

from wdrip.planning.objects.kinds import Json

Allocation = str | int
"""A cluster IP or a node port."""

_ADDRESS_FIELDS = ("clusterIP", "clusterIPs")
_HEALTH_PORT = "healthCheckNodePort"


def is_balancer(spec: Json) -> bool:
    return spec.get("type") == "LoadBalancer"


def list_allocations(service: Json) -> list[Allocation]:
    """Return the Service's cluster IPs (as strings) and node ports (as integers)."""
    spec = service.get("spec") or {}
    addresses = spec.get("clusterIPs") or [spec.get("clusterIP")]
    ports = [*(port.get("nodePort") for port in spec.get("ports") or ()), spec.get(_HEALTH_PORT)]
    # TCP and UDP can share a port, and a headless Service has the cluster IP "None".
    return [value for value in dict.fromkeys([*addresses, *ports]) if value and value != "None"]


def list_cluster_ips(service: Json) -> list[Allocation]:
    return [allocation for allocation in list_allocations(service) if isinstance(allocation, str)]


def give_up(service: Json, taken: Collection[Allocation]) -> Json:
    """Return the Service without these cluster IPs and node ports, so that the API server assigns others."""
    spec = dict(service["spec"])
    if any(address in taken for address in list_cluster_ips(service)):
        spec = {field: value for field, value in spec.items() if field not in _ADDRESS_FIELDS}
    if spec.get(_HEALTH_PORT) in taken:
        del spec[_HEALTH_PORT]
    if spec.get("ports"):
        spec["ports"] = [
            {field: value for field, value in port.items() if field != "nodePort" or value not in taken}
            for port in spec["ports"]
        ]
    return service | {"spec": spec}


def find_rejected(service: Json, fields: Iterable[str], message: str) -> list[Allocation]:
    """Return the IPs and ports that the API server rejected. fields: the invalid fields in its error."""
    spec = service["spec"]
    rejected: set[Allocation | None] = set()
    for field in fields:
        if re.match(r"spec\.clusterIP", field, re.IGNORECASE):
            rejected.update(list_cluster_ips(service))
        elif port := re.fullmatch(r"spec\.ports\[(\d+)\]\.nodePort", field):
            rejected.add(spec["ports"][int(port[1])].get("nodePort"))
    # A health check port that is in use is reported as an internal error, without a field.
    if "HealthCheck NodePort" in message:
        rejected.add(spec.get(_HEALTH_PORT))
    return [allocation for allocation in list_allocations(service) if allocation in rejected]


def keep_addresses(service: Json, live: Json) -> Json:
    """Return the Service with the cluster IPs of the existing one, since they cannot be changed."""
    spec = give_up(service, list_cluster_ips(service))["spec"]
    if spec.get("clusterIP") != "None" and spec.get("type") != "ExternalName":
        spec |= {field: live["spec"][field] for field in _ADDRESS_FIELDS if field in live["spec"]}
    return service | {"spec": spec}


def describe_given_up(allocations: Iterable[Allocation], live: Json) -> list[str]:
    """Return a note for each cluster IP and node port that the restored Service did not get back."""
    current = list_allocations(live)
    notes = []
    for old in allocations:
        if old not in current:
            others = [str(other) for other in current if type(other) is type(old)]
            notes.append(f"{describe_allocation(old)} was given up; it has {', '.join(others) or 'none'}")
    return notes


def describe_allocation(allocation: Allocation) -> str:
    return f"cluster IP {allocation}" if isinstance(allocation, str) else f"node port {allocation}"
