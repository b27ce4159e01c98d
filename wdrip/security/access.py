"""Kubeconfig users and bootstrap tokens. Commands import these without loading the cryptography library."""

import secrets
import string
from dataclasses import dataclass
from datetime import timedelta

from wdrip.errors import InvalidInput

MAX_LIFETIME = timedelta(days=365)

_ALPHABET = string.ascii_lowercase + string.digits


@dataclass(frozen=True)
class KubeconfigUser:
    """The user as the API server and its audit log see it."""

    user: str = "kubernetes-admin"
    groups: tuple[str, ...] = ("system:masters",)
    lifetime: timedelta = timedelta(days=1)
    """The API server cannot revoke a certificate, so the default is short."""

    def __post_init__(self) -> None:
        if self.lifetime > MAX_LIFETIME:
            raise InvalidInput(
                "--ttl", "is longer than a year", "get a new kubeconfig when this one has expired"
            )


def new_token() -> str:
    """Generate a token `[a-z0-9]{6}.[a-z0-9]{16}`: the first part is its ID, the second its secret."""
    return f"{_random_characters(6)}.{_random_characters(16)}"


def _random_characters(count: int) -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(count))
