"""The generations of CAs and keys on simulated machines, and which of them work together."""

from enum import StrEnum

from wdrip.models.change_state.rotation import FIRST_GENERATION, Trust

FIRST_TRUST = Trust(serial=0, issuer=FIRST_GENERATION)


class Interruption(StrEnum):
    """Where update-credentials.sh fails."""

    BEFORE = "before anything has stopped"
    HALFWAY = "while it replaces the files"
    AFTER = "after the restart"

    def __repr__(self) -> str:
        return f"Interruption.{self.name}"


def accepted(trust: Trust) -> set[int]:
    return {trust.issuer, trust.other or trust.issuer}


def are_peers(one: Trust, other: Trust) -> bool:
    """Whether two etcd members accept each other's certificates."""
    return one.issuer in accepted(other) and other.issuer in accepted(one)


def can_connect(client: Trust, server: Trust) -> bool:
    """Whether a client can use an API server, whose chain the older CA verifies too."""
    chain = {generation for generation in accepted(server) if generation <= server.issuer}
    return client.issuer in accepted(server) and bool(chain & accepted(client))
