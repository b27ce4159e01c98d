"""What a recovery to the newest state knows about the old masters, and what it has taken from them."""

from datetime import datetime
from typing import NamedTuple

from pydantic import AwareDatetime, BaseModel, ConfigDict


class OldMember(NamedTuple):
    """The etcd member of an old master, as that master reported it."""

    instance_id: str
    node_name: str
    member_id: str
    """Hexadecimal, as `etcdctl` writes it."""
    revision: int
    has_quorum: bool
    started: datetime
    """Its process has run since this time, or longer."""


class LastChanges(BaseModel):
    """The state that the new master's etcd has reached, and the old masters that were asked for it."""

    model_config = ConfigDict(frozen=True)

    revision: int
    """A revision of the old etcd."""
    time: AwareDatetime
    """When the old etcd had that revision."""
    source: str = ""
    """The instance id of the master that was read last; empty if none could be read."""
    has_quorum: bool = False
    """True if that master's member had a quorum, and so all acknowledged writes."""
    answered: tuple[str, ...] = ()
    """The instance ids of the old masters that run commands."""
    silent: tuple[str, ...] = ()
    """The instance ids of the other old masters that ECS reports as running."""
    stopped: tuple[str, ...] = ()
    """The instance ids of the stopped or silent masters that are booted to be read, for lack of a quorum."""
    unread: tuple[str, ...] = ()
    """The instance ids of the masters that could not be read although they may have later changes."""

    def describe(self) -> str:
        """Say up to which revision and time the cluster was restored."""
        until = f"up to revision {self.revision} at {self.time:%Y-%m-%d %H:%M:%S} UTC"
        if self.has_quorum:
            return f"restored all changes of the old masters, {until}"
        if self.source:
            later = f"{self.source} had no later ones, and etcd had no quorum"
        else:
            later = "no old master could be read for later ones"
        held = f"; the unread masters are held: {', '.join(self.unread)}" if self.unread else ""
        return f"restored the changes {until}; {later}{held}"
