"""IPv4 range arithmetic: parsing, overlaps, and how many nodes fit into a pod range."""

from collections.abc import Iterable
from ipaddress import IPv4Network

# Not available to a cluster (IANA special-purpose registry). In 100.64.0.0/10 Alibaba Cloud has services that
# machines reach without a public address: OSS, ROS signals, instance metadata (100.100.100.200).
_RESERVED = {
    IPv4Network("0.0.0.0/8"): "for the host itself",
    IPv4Network("127.0.0.0/8"): "for loopback",
    IPv4Network("169.254.0.0/16"): "for link-local addresses",
    IPv4Network("100.64.0.0/10"): "for Alibaba Cloud's own services",
    IPv4Network("224.0.0.0/4"): "for multicast",
    IPv4Network("240.0.0.0/4"): "for future use",
}

_VPC_SPACES = tuple(IPv4Network(text) for text in ("192.168.0.0/16", "172.16.0.0/12", "10.0.0.0/8"))


def parse_cidr(text: str) -> IPv4Network:
    """Return the network of an address with a prefix length: `172.16.0.1/16` is 172.16.0.0/16.

    Raises ValueError when `text` is not an IPv4 address, a slash and a prefix length.
    """
    _, slash, prefix = text.partition("/")
    if not slash or not prefix.isascii() or not prefix.isdigit():
        raise ValueError(f"{text!r} is not an IPv4 range such as 172.16.0.0/16")
    return IPv4Network(text, strict=False)


def find_reserved_use(network: IPv4Network) -> str | None:
    """Return the purpose of the first reserved range that `network` overlaps, e.g. `for loopback`."""
    return next((use for reserved, use in _RESERVED.items() if network.overlaps(reserved)), None)


def is_vpc_space(network: IPv4Network) -> bool:
    """True if a VPC may use this range, which must be inside a private range of RFC 1918."""
    return any(network.subnet_of(space) for space in _VPC_SPACES)


def node_capacity(pod_range: IPv4Network, node_mask: int) -> int:
    """Return how many node ranges of prefix length `node_mask` fit into `pod_range`."""
    return 0 if node_mask < pod_range.prefixlen else 1 << (node_mask - pod_range.prefixlen)


def pod_addresses(node_mask: int) -> int:
    """Return the number of pod addresses in a node range, without network, bridge and broadcast address."""
    return max(1, (1 << (32 - node_mask)) - 3)


def find_free_range(prefix_length: int, taken: Iterable[IPv4Network]) -> IPv4Network | None:
    """Return the first private range of this size that overlaps none of `taken`; 172.16.0.0/12 first."""
    taken = list(taken)
    for space in (IPv4Network("172.16.0.0/12"), IPv4Network("10.0.0.0/8"), IPv4Network("192.168.0.0/16")):
        if space.prefixlen > prefix_length:
            continue
        candidate = _first_free(space, prefix_length, taken)
        if candidate is not None:
            return candidate
    return None


def _first_free(space: IPv4Network, prefix_length: int, taken: list[IPv4Network]) -> IPv4Network | None:
    size = 1 << (32 - prefix_length)
    start, end = int(space.network_address), int(space.broadcast_address)
    while start <= end:
        candidate = IPv4Network((start, prefix_length))
        blocking = [network for network in taken if candidate.overlaps(network)]
        if not blocking:
            return candidate
        # Continue after the last overlapping range, at the next multiple of the size.
        after = max(int(network.broadcast_address) for network in blocking) + 1
        start = max(start + size, -(-after // size) * size)
    return None
