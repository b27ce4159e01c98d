"""The rules of a sandbox's security group: it reaches OSS and Cloud Assistant, but not the cluster."""

from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Literal
from urllib.parse import urlsplit

from wdrip.models.cluster.record import InfrastructureOutputs
from wdrip.models.config.cluster import ClusterConfig

_ANYWHERE = "0.0.0.0/0"
_CLOUD_SERVICES = "100.64.0.0/10"
"""Cloud Assistant, the internal endpoints of OSS, DNS, NTP and instance metadata."""
_PRIVATE = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")


@dataclass(frozen=True)
class EgressRule:
    """An outbound rule for a range or for the members of a group. The lowest matching priority decides."""

    priority: int
    policy: Literal["accept", "drop"]
    cidr: str = ""
    protocol: Literal["all", "tcp", "udp"] = "all"
    port: int = -1
    group_id: str = ""


def sandbox_egress(config: ClusterConfig, outputs: InfrastructureOutputs, oss_url: str) -> list[EgressRule]:
    """Return the sandbox's outbound rules; the lowest matching number wins. oss_url: the OSS endpoint."""
    endpoints = [
        f"{address}/32" for address in (outputs.private_endpoint, outputs.public_endpoint) if address
    ]
    cluster = (*endpoints, str(config.network.podcidr), str(config.network.svccidr))
    return [
        EgressRule(1, "drop", group_id=outputs.security_group_id),
        *(EgressRule(1, "drop", cidr) for cidr in cluster),
        EgressRule(2, "accept", _CLOUD_SERVICES),
        # An existing VPC may have name servers of its own.
        EgressRule(2, "accept", _ANYWHERE, "udp", 53),
        EgressRule(2, "accept", _ANYWHERE, "tcp", 53),
        *_allow_custom_endpoint(oss_url),
        *(EgressRule(3, "drop", cidr) for cidr in dict.fromkeys((str(config.iaas.vpccidr), *_PRIVATE))),
        # A second copy in another region is read from a public endpoint of OSS, whose addresses change.
        EgressRule(4, "accept", _ANYWHERE, "tcp", 443),
        EgressRule(100, "drop", _ANYWHERE),
    ]


def _allow_custom_endpoint(oss_url: str) -> list[EgressRule]:
    """Return a rule for an endpoint that may be in a private network, such as that of a PrivateLink."""
    url = urlsplit(oss_url)
    host, port = url.hostname or "", url.port or (443 if url.scheme == "https" else 80)
    if host.endswith("-internal.aliyuncs.com"):
        return []
    try:
        cidr = f"{IPv4Address(host)}/32"
    except ValueError:
        # The host is a name that only the VPC can resolve, so allow its port at any address.
        cidr = _ANYWHERE
    return [EgressRule(2, "accept", cidr, "tcp", port)]
