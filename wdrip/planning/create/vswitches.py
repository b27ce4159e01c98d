"""Divides the VPC's address range among the vSwitches of the zones."""

from collections.abc import Sequence
from ipaddress import IPv4Network

VSWITCH_PREFIX = 20
"""4,093 addresses per vSwitch, if the VPC is large enough."""

MAX_ZONES = 8
"""Room is reserved for this many zones, so that adding a zone later never moves an existing vSwitch."""


def vswitch_ranges(vpc: IPv4Network, zones: Sequence[str]) -> dict[str, IPv4Network]:
    """Return each zone's range. Appending a zone changes no earlier range. Raises ValueError for too many."""
    if len(zones) > MAX_ZONES:
        raise ValueError(f"{len(zones)} zones; at most {MAX_ZONES} have room in a VPC")
    prefix = max(VSWITCH_PREFIX, vpc.prefixlen + (MAX_ZONES - 1).bit_length())
    return dict(zip(zones, vpc.subnets(new_prefix=prefix), strict=False))
