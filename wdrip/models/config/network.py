"""`network` in config.yaml, and the syntax of address ranges and DNS names."""

import re
from ipaddress import IPv4Network, ip_address
from typing import Annotated, Self

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainSerializer,
    Strict,
    StrictInt,
    WithJsonSchema,
    field_validator,
    model_validator,
)

from wdrip.models.base import cidrs, patterns
from wdrip.models.base.parsing import OneOf, StoredDocument, field_error

NODE_MASKS = range(17, 29)
"""/28 leaves a node 13 pod addresses, about the minimum for a node with daemons."""

_SERVICE_PREFIXES = range(12, 29)
"""The API server rejects ranges of more than 2^20 addresses; DNS takes the tenth address."""


def _parse_range(value: object) -> IPv4Network:
    if isinstance(value, IPv4Network):
        return value
    remedy = "write an IPv4 range such as 172.16.0.0/16"
    if not isinstance(value, str):
        raise field_error("must be text", remedy)
    try:
        network = cidrs.parse_cidr(value)
    except ValueError:
        raise field_error("is not an IPv4 range", remedy) from None
    use = cidrs.find_reserved_use(network)
    if use is not None:
        raise field_error(f"{network} overlaps addresses that are reserved {use}", "choose a private range")
    return network


Cidr = Annotated[
    IPv4Network,
    BeforeValidator(_parse_range),
    PlainSerializer(str, return_type=str),
    WithJsonSchema({"type": "string", "format": "ipv4-cidr", "examples": ["172.16.0.0/16"]}),
]
"""An IPv4 range; host bits are cleared (`172.16.0.1/16` is read as 172.16.0.0/16)."""


def validate_dns_name(value: str) -> str:
    if len(value) > 253 or not all(re.fullmatch(patterns.DNS_LABEL, label) for label in value.split(".")):
        raise field_error("is not a DNS name", "use lower-case letters, digits, hyphens and dots")
    return value


def validate_address_or_name(value: str) -> str:
    try:
        return str(ip_address(value))
    except ValueError:
        validate_dns_name(value.removeprefix("*."))
        return value


class Network(StoredDocument):
    """The pod and service networks."""

    mode: Annotated[str, OneOf(("ipvs", "iptables", "nftables"))] = Field(
        description="How kube-proxy balances services. If a machine's kernel or the version does not support "
        "it, a create uses nftables or iptables, and the notes of `wdrip get NAME -o yaml` say which. "
        "Kubernetes 1.35 has deprecated `ipvs`. `wdrip apply` can change the mode."
    )
    plugin: Annotated[str, OneOf(("vxlan", "none"))] = Field(
        default="vxlan",
        description="The pod network: `vxlan` is wdrip's own. With `none` you install Cilium, Calico, Terway "
        "or another one yourself; wdrip does not wait for it.",
    )
    podcidr: Cidr = Field(description="Range of the pods, e.g. `172.16.0.1/16` (host bits are cleared).")
    svccidr: Cidr = Field(description="Range of the services, e.g. `172.19.0.1/20` (host bits are cleared).")
    domain: Annotated[str, AfterValidator(validate_dns_name)] = Field(
        description="DNS domain of the cluster, e.g. `cluster.domain`."
    )
    net_mask: StrictInt = Field(
        alias="netMask", description="Prefix length of one node's pod range, e.g. 25."
    )
    block_metadata: Annotated[bool, Strict()] | None = Field(
        default=None,
        alias="blockMetadata",
        description="Keep pods from the "
        "[metadata service](docs/reference/clusters/networks.md#the-metadata-service), and so from the "
        "machines' RAM roles. Pods in the host's network still reach it. On for a new cluster with wdrip's "
        "pod network.",
    )

    @property
    def is_ours(self) -> bool:
        """True if wdrip provides the pod network."""
        return self.plugin != "none"

    @field_validator("svccidr")
    @classmethod
    def _validate_svccidr(cls, svccidr: IPv4Network) -> IPv4Network:
        if svccidr.prefixlen not in _SERVICE_PREFIXES:
            remedy = f"choose /{_SERVICE_PREFIXES[0]} to /{_SERVICE_PREFIXES[-1]}"
            raise field_error(f"a /{svccidr.prefixlen} is not a valid size for the Service range", remedy)
        return svccidr

    @field_validator("net_mask")
    @classmethod
    def _validate_net_mask(cls, net_mask: int) -> int:
        if net_mask not in NODE_MASKS:
            remedy = f"choose {NODE_MASKS[0]} to {NODE_MASKS[-1]}"
            raise field_error(f"{net_mask} is not a valid size for a node's pod range", remedy)
        return net_mask

    @model_validator(mode="after")
    def _validate(self) -> Self:
        if self.podcidr.overlaps(self.svccidr):
            raise overlap_error("podcidr", self.podcidr, f"service range {self.svccidr}", (self.svccidr,))
        if self.block_metadata and not self.is_ours:
            remedy = "leave it out, and block the address with a policy of your own pod network"
            raise field_error("needs wdrip's pod network, but plugin is none", remedy, "blockMetadata")
        return self


def overlap_error(field: str, cidr: IPv4Network, other: str, taken: tuple[IPv4Network, ...]) -> Exception:
    """Return the error for overlapping ranges. It suggests a range of the same size outside `taken`."""
    free = cidrs.find_free_range(cidr.prefixlen, taken)
    remedy = f"choose another range, such as {free}" if free is not None else "choose smaller ranges"
    return field_error(f"{cidr} overlaps {other}", remedy, field)
