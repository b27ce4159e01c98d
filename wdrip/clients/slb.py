"""Reads classic load balancers, their zones and their access control."""

import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from ipaddress import ip_network
from itertools import count

from wdrip.clients.alibaba import CloudCalls, Parameters, RpcSender, parse_tags, unwrap
from wdrip.models.config.provider import Provider

_PAGE_SIZE = 100
_ENTRIES_PER_PAGE = 50
_MAX_ENTRY_PAGES = 20

_PROBE_SECONDS = 2.0

_ECHO_REQUEST = b"\x08\x00\xf7\xff\x00\x00\x00\x00"
"""ICMP type 8 with its checksum."""


@dataclass(frozen=True)
class LoadBalancer:
    balancer_id: str
    address: str
    tags: Mapping[str, str]


class DescribeLoadBalancersRequest(Parameters):
    pass


class DescribeZonesRequest(Parameters):
    pass


class DescribeLoadBalancerTCPListenerAttributeRequest(Parameters):
    pass


class DescribeAccessControlListAttributeRequest(Parameters):
    pass


class SlbClient:
    """CLB in a provider's region. Every call raises wdrip's errors."""

    def __init__(self, provider: Provider) -> None:
        endpoints = provider.endpoints
        endpoint = endpoints.shared(endpoints.slb) or f"https://slb.{provider.region}.aliyuncs.com"
        self._send = RpcSender(provider, endpoint, "2014-05-15")
        self._call = CloudCalls(provider)

    def with_tag(self, key: str, value: str) -> list[LoadBalancer]:
        return self._list({"Tag.1.Key": key, "Tag.1.Value": value})

    def in_vpc(self, vpc_id: str) -> list[LoadBalancer]:
        return self._list({"VpcId": vpc_id})

    def zones(self) -> set[str]:
        """Return the zones that have load balancers, as primary or as secondary zones."""
        body = self._call(self._send, DescribeZonesRequest(), "list the zones of load balancers")
        return {
            zone["ZoneId"]
            for primary in unwrap(body, "Zones", "Zone")
            for zone in (primary, *unwrap(primary, "SlaveZones", "SlaveZone"))
        }

    def allowed_sources(self, balancer_id: str, port: int) -> set[str] | None:
        """Return the ranges that a TCP listener admits; None if it has no allow-list."""
        request = DescribeLoadBalancerTCPListenerAttributeRequest(
            LoadBalancerId=balancer_id, ListenerPort=str(port)
        )
        listener = self._call(self._send, request, f"read the listener of {balancer_id}")
        if (listener.get("AclStatus"), listener.get("AclType")) != ("on", "white"):
            return None
        ids = unwrap(listener, "AclIds", "AclId") or filter(None, listener.get("AclId", "").split(","))
        return {entry for list_id in ids for entry in self._read_entries(list_id)}

    def _read_entries(self, list_id: str) -> set[str]:
        ranges = set[str]()
        for page in range(1, _MAX_ENTRY_PAGES + 1):
            request = DescribeAccessControlListAttributeRequest(
                AclId=list_id, Page=str(page), PageSize=str(_ENTRIES_PER_PAGE)
            )
            body = self._call(self._send, request, f"read the access control list {list_id}")
            entries = unwrap(body, "AclEntrys", "AclEntry")
            ranges.update(str(ip_network(entry["AclEntryIP"], strict=False)) for entry in entries)
            if len(entries) < _ENTRIES_PER_PAGE:
                break
        return ranges

    def _list(self, filters: Mapping[str, str]) -> list[LoadBalancer]:
        balancers: list[LoadBalancer] = []
        for page in count(1):
            request = DescribeLoadBalancersRequest(filters, PageNumber=str(page), PageSize=str(_PAGE_SIZE))
            entries = unwrap(
                self._call(self._send, request, "list load balancers"), "LoadBalancers", "LoadBalancer"
            )
            balancers += [
                LoadBalancer(entry["LoadBalancerId"], entry.get("Address", ""), parse_tags(entry))
                for entry in entries
            ]
            if len(entries) < _PAGE_SIZE:
                break
        return balancers


class Reachability(Enum):
    REACHED = "it answers"
    NO_ROUTE = "there is no route to it"
    SILENT = "it answers neither TCP nor ping"
    UNKNOWN = "it does not answer TCP, and this process is not permitted to ping it"


def probe(address: str, port: int) -> Reachability:
    """Probe an address by TCP, then by ping: a load balancer without backends may ignore connections."""
    try:
        socket.create_connection((address, port), _PROBE_SECONDS).close()
    except ConnectionError:
        # A refused connection proves that the address is reachable.
        return Reachability.REACHED
    except TimeoutError:
        return _ping(address)
    except OSError:
        return Reachability.NO_ROUTE
    return Reachability.REACHED


def _ping(address: str) -> Reachability:
    # SOCK_DGRAM needs a group in net.ipv4.ping_group_range, and SOCK_RAW needs CAP_NET_RAW.
    for kind in (socket.SOCK_DGRAM, socket.SOCK_RAW):
        with suppress(PermissionError), socket.socket(socket.AF_INET, kind, socket.IPPROTO_ICMP) as icmp:
            icmp.settimeout(_PROBE_SECONDS)
            try:
                icmp.connect((address, 0))
                icmp.send(_ECHO_REQUEST)
                icmp.recv(128)
            except OSError:
                return Reachability.SILENT
            return Reachability.REACHED
    return Reachability.UNKNOWN
