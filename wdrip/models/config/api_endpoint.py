"""From where a cluster's API server can be reached."""

from ipaddress import IPv4Interface
from typing import Annotated

from pydantic import AfterValidator, Field, Strict, field_validator

from wdrip.models.base.parsing import StoredDocument, field_error

MAX_SOURCES = 49
"""ROS accepts 50 entries in an access control list, and the VPC's range takes one."""


def _normalize_source(text: str) -> str:
    try:
        source = IPv4Interface(text)
    except ValueError:
        raise field_error("is not an IPv4 address or range", "write one such as 203.0.113.0/24") from None
    # Clearing the host bits, as for the cluster's own ranges, could admit more than was meant.
    if source.ip != source.network.network_address:
        remedy = f"write {source.network} for the range, or {source.ip} for one address"
        raise field_error(f"{source} has host bits set", remedy)
    return str(source.network)


def _validate_sources(sources: list[str] | None) -> list[str] | None:
    if sources is None:
        return None
    if not sources:
        remedy = "list the addresses of your users and Temporal workers, or remove the key to allow all"
        raise field_error("is empty", remedy)
    if len(distinct := list(dict.fromkeys(sources))) > MAX_SOURCES:
        problem = f"has {len(distinct)} entries, and at most {MAX_SOURCES} are accepted"
        raise field_error(problem, "combine addresses into ranges")
    return distinct


AllowedSources = Annotated[
    list[Annotated[str, AfterValidator(_normalize_source)]] | None, AfterValidator(_validate_sources)
]
"""IPv4 ranges; None allows all."""


class ApiEndpoint(StoredDocument):
    """The load balancer in front of the API servers."""

    public: Annotated[bool, Strict()] = Field(
        default=True,
        description="Give it a public address. `false` needs `iaas.vpc`, and every Temporal worker must have "
        "a route into that VPC.",
    )
    allowed_sources: AllowedSources = Field(
        default=None,
        alias="allowedSources",
        description=f"Up to {MAX_SOURCES} IPv4 addresses or ranges that may connect to port 6443, besides "
        "`iaas.vpccidr`. It must include every Temporal worker. Default: all.",
        # A dump must be valid input, and `_reject_null` refuses null.
        exclude_if=lambda sources: sources is None,
    )

    @field_validator("allowed_sources", mode="before")
    @classmethod
    def _reject_null(cls, sources: object) -> object:
        """Turn null into [], which is rejected. Otherwise commenting out all entries would allow anyone."""
        return [] if sources is None else sources

    @property
    def is_restricted(self) -> bool:
        return not self.public or self.allowed_sources is not None
