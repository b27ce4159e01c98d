"""What a cluster's record says about the rotation of its certificate authorities and keys.

Each set of CAs and keys is a generation. The record names the generations that the machines must trust, and
the secrets bundle and the machines follow it. A rotation has these states:

    (old) -> (old, also new) -> (new, also old) -> (new)

Machines in two neighbouring states work together. A stop goes through the same states backwards.
"""

from datetime import datetime
from enum import StrEnum

from wdrip.models.base.stored import Stored, StoredEnum

OLDEST_MINOR = (1, 34)
"""The oldest version of Kubernetes whose clusters can be rotated."""

FIRST_GENERATION = 1
"""The credentials with which a cluster was created."""


class RotationAction(StrEnum):
    """What a user can request."""

    START = "start"
    COMPLETE = "complete"
    STOP = "stop"

    def command(self, cluster: str) -> str:
        flag = "" if self is RotationAction.START else f" --{self.value}"
        return f"wdrip certificates rotate {cluster}{flag}"


class Trust(Stored):
    """The generations of credentials that a cluster accepts."""

    serial: int
    """Rises with every new state, including those of a stop. It is 0 before the first rotation."""
    issuer: int
    """The generation that signs and encrypts."""
    other: int | None = None
    """A second generation, which is only accepted."""


class RotationPhase(StoredEnum):
    """How far a rotation has come."""

    STARTING = "Starting"
    WAITING = "Waiting"
    """The new credentials are in use, and the old ones work until the user completes the rotation."""
    COMPLETING = "Completing"
    COMPLETED = "Completed"
    STOPPING = "Stopping"
    STOPPED = "Stopped"


_UNFINISHED = {
    RotationPhase.STARTING: RotationAction.START,
    RotationPhase.COMPLETING: RotationAction.COMPLETE,
    RotationPhase.STOPPING: RotationAction.STOP,
}


class Rotation(Stored):
    """The cluster's current or last rotation."""

    phase: RotationPhase
    since: datetime
    """When the phase began."""
    old: int
    new: int
    trust: Trust
    settled: datetime | None = None
    """When all reachable machines had `trust`; None until then. Later machines join with it."""
    published: datetime | None = None
    """Since when pods find the new CA in their service account's volume; None until then."""

    @property
    def is_open(self) -> bool:
        """True until the rotation is completed or stopped."""
        return self.phase not in (RotationPhase.COMPLETED, RotationPhase.STOPPED)

    @property
    def unfinished(self) -> RotationAction | None:
        """The request that is being carried out, or that must be repeated if its change has stopped."""
        return _UNFINISHED.get(self.phase)

    def after_update(self, now: datetime) -> "Rotation":
        """Return the rotation once every reachable machine has `trust`."""
        return self.model_copy(update={"settled": self.settled or now, "published": self.published or now})

    def after_publishing(self, now: datetime) -> "Rotation":
        """Return the rotation once the cluster's objects and add-ons have `trust` too."""
        phase = {
            (self.new, self.old): RotationPhase.WAITING,
            (self.new, None): RotationPhase.COMPLETED,
            (self.old, None): RotationPhase.STOPPED,
        }.get((self.trust.issuer, self.trust.other), self.phase)
        if self.settled is None or phase == self.phase:
            return self
        # Until now, a machine that joined has read the former CAs from the ConfigMap cluster-info.
        return self.model_copy(update={"phase": phase, "since": now, "settled": now})


def with_trust(rotation: Rotation | None, trust: Trust, now: datetime) -> Rotation:
    """Return the rotation whose machines must now get `trust`."""
    if rotation is not None and rotation.trust.serial >= trust.serial:
        return rotation
    if rotation is None or not rotation.is_open:
        new = trust.other or trust.issuer
        return Rotation(phase=RotationPhase.STARTING, since=now, old=trust.issuer, new=new, trust=trust)
    if trust.issuer == rotation.old:
        phase = RotationPhase.STOPPING
    else:
        phase = RotationPhase.COMPLETING if trust.other is None else RotationPhase.STARTING
    since = rotation.since if phase == rotation.phase else now
    return rotation.model_copy(update={"phase": phase, "since": since, "trust": trust, "settled": None})
