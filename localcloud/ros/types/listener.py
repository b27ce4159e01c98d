"""ALIYUN::SLB::Listener."""

from collections.abc import Mapping
from typing import Any, ClassVar

from localcloud.core.errors import ApiError
from localcloud.ros.properties import Property, Schema
from localcloud.ros.types.base import ResourceResult, ResourceType, Step, ignore_gone, not_emulated

_HEALTH_CHECK = {
    "Switch": Property(allowed=("on", "off")),
    "HealthCheckType": Property(allowed=("tcp",)),
    "Port": Property("integer", minimum=1, maximum=65535),
    "Interval": Property("integer", minimum=1, maximum=50),
    "Timeout": Property("integer", minimum=1, maximum=300),
    "HealthyThreshold": Property("integer", minimum=2, maximum=10),
    "UnhealthyThreshold": Property("integer", minimum=2, maximum=10),
    **not_emulated("Domain", "Exp", "HealthCheckMethod", "HttpCode", "Req", "URI"),
}
# Names of CreateLoadBalancerTCPListener that differ from the template's.
_API_NAMES = {
    "Switch": "HealthCheck",
    "Port": "HealthCheckConnectPort",
    "Interval": "HealthCheckInterval",
    "Timeout": "HealthCheckConnectTimeout",
}


class Listener(ResourceType):
    """A port on which a load balancer forwards TCP connections to its backend servers."""

    name = "ALIYUN::SLB::Listener"
    properties: ClassVar[Schema] = {
        "LoadBalancerId": Property(required=True),
        "ListenerPort": Property("integer", required=True, minimum=1, maximum=65535),
        "BackendServerPort": Property("integer", minimum=1, maximum=65535),
        "Protocol": Property(required=True, allowed=("tcp", "udp", "http", "https")),
        "Bandwidth": Property("integer", required=True, minimum=-1, maximum=5120),
        "Scheduler": Property(allowed=("wrr", "wlc", "rr")),
        "HealthCheck": Property("map", fields=_HEALTH_CHECK),
        "Description": Property(minimum=1, maximum=80),
        "StartListener": Property("boolean"),
        "AclStatus": Property(updatable=True, allowed=("on", "off")),
        # The reference of the type does not list these two as editable.
        "AclType": Property(allowed=("white", "black")),
        "AclIds": Property("list", maximum=3, items=Property()),
        **not_emulated("AclId", "CACertificateId", "ConnectionDrain"),
        **not_emulated("ConnectionDrainTimeout", "EnableHttp2", "FullNatEnabled", "Gzip", "HttpConfig"),
        **not_emulated("IdleTimeout", "MasterSlaveServerGroupId", "Persistence", "PortRange"),
        **not_emulated("ProxyProtocolV2Enabled", "RequestTimeout", "ServerCertificateId", "Tags"),
        **not_emulated("TLSCipherPolicy", "VServerGroupId"),
    }
    attributes = frozenset(["LoadBalancerId", "ListenerPortsAndProtocol"])

    def check(self, properties: Mapping[str, Any]) -> str | None:
        """Only TCP is supported here."""
        if properties.get("Protocol") in ("udp", "http", "https"):
            return f"Protocol {properties['Protocol']} is not emulated by the local cloud"
        if properties.get("StartListener") is False:
            return "StartListener false is not emulated by the local cloud"
        if properties.get("BackendServerPort") is None:
            return "BackendServerPort must be specified when no VServerGroupId is"
        if properties.get("AclType") == "black":
            return "AclType black is not emulated by the local cloud"
        if properties.get("AclStatus") == "on" and not (
            properties.get("AclType") and properties.get("AclIds")
        ):
            return "AclType and AclIds must be specified when AclStatus is on"
        return None

    async def create(self, step: Step) -> ResourceResult:
        properties = step.properties
        balancer, port = properties["LoadBalancerId"], properties["ListenerPort"]
        check = properties.get("HealthCheck", {})
        await self.network.create_listener(
            balancer,
            port,
            properties["BackendServerPort"],
            protocol=properties["Protocol"],
            health_check={_API_NAMES.get(name, name): value for name, value in check.items()},
            scheduler=properties.get("Scheduler", "wrr"),
            bandwidth=properties["Bandwidth"],
            allow_lists=_allow_lists(properties),
        )
        listening = [{"ListenerPort": port, "ListenerProtocol": properties["Protocol"]}]
        return ResourceResult(
            f"{balancer}:{properties['Protocol']}:{port}",
            {"LoadBalancerId": balancer, "ListenerPortsAndProtocol": listening},
        )

    async def update(self, step: Step, changed: frozenset[str]) -> ResourceResult:  # noqa: ARG002
        """Change the access control. As in the API, it stays as it is unless AclStatus is given."""
        properties = step.properties
        if "AclStatus" in properties:
            balancer, port = properties["LoadBalancerId"], properties["ListenerPort"]
            await self.network.set_listener_access(balancer, port, _allow_lists(properties))
        return ResourceResult(step.physical_id, step.attributes)

    async def delete(self, step: Step) -> None:
        try:
            await self.network.delete_listener(
                step.properties["LoadBalancerId"], step.properties["ListenerPort"]
            )
        except ApiError as error:
            ignore_gone(error)


def _allow_lists(properties: Mapping[str, Any]) -> list[str]:
    return list(properties["AclIds"]) if properties.get("AclStatus") == "on" else []
