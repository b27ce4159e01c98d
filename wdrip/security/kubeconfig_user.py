"""The user for whom a kubeconfig is issued."""

from dataclasses import dataclass
from datetime import timedelta

from wdrip.errors import InvalidInput

MAX_LIFETIME = timedelta(days=365)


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
