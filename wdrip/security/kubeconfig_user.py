"""Who a kubeconfig is for."""

from dataclasses import dataclass
from datetime import timedelta

from wdrip.errors import InvalidInput

LONGEST = timedelta(days=365)
"""For which a person may have a certificate."""


@dataclass(frozen=True)
class KubeconfigUser:
    """The user as the API server and its audit log see it."""

    user: str = "kubernetes-admin"
    groups: tuple[str, ...] = ("system:masters",)
    lifetime: timedelta = timedelta(days=1)
    """Nobody can withdraw a certificate from the API server, so it expires soon."""

    def __post_init__(self) -> None:
        """Raise InvalidInput for more than a year."""
        if self.lifetime > LONGEST:
            raise InvalidInput("--ttl", "is above a year", "get a new kubeconfig when this one has expired")
