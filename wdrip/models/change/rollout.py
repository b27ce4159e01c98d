"""How far the replacement of outdated machines has come."""

from dataclasses import dataclass


@dataclass(frozen=True)
class RolloutStatus:
    """The state of a stage that replaces the masters, or the worker nodes."""

    outdated: tuple[str, ...]
    """The instance ids of the outdated machines that are left. Of masters, only the voters."""
    total: int
    """How many machines are desired."""
    done: bool
    """True if none is outdated or surplus, and all are healthy."""
    failure: str = ""
    """Why the rollout cannot go on. Set only once its failed machines are removed."""
    held: str = ""
    """Why an outdated machine stays until a user consents, once its pool has nothing else to replace."""
