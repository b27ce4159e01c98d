"""What a bucket records about its encryption keys: only fingerprints, never a key."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Self

from pydantic import AwareDatetime, ConfigDict

from wdrip.models.base.stored import Stored, StoredEnum


class KeyState(StoredEnum):
    """What a key is used for."""

    ACTIVE = "active"
    """It encrypts new objects."""
    PENDING = "pending"
    """A rotation has added it. It encrypts nothing until every worker has it."""
    RETIRED = "retired"
    """A rotation has replaced it. It still decrypts the objects that could not be re-encrypted."""


class KeyEntry(Stored):
    model_config = ConfigDict(frozen=True)

    fingerprint: str
    state: KeyState = KeyState.ACTIVE
    verified_at: AwareDatetime | None = None
    """When `wdrip key verify` first found it in a saved copy."""


class KeyIndex(Stored):
    """`wdrip/keys/index/<revision>`: the keys of a bucket, oldest first.

    Several are active only if workers of an earlier version encrypted clusters with different keys.
    """

    model_config = ConfigDict(frozen=True)

    keys: tuple[KeyEntry, ...] = ()
    resealing: bool = False
    """True from the activation of a new key until all objects are re-encrypted."""

    @classmethod
    def of(cls, fingerprints: Iterable[str]) -> Self:
        """Return an index in which these keys are active."""
        return cls(keys=tuple(KeyEntry(fingerprint=name) for name in sorted(set(fingerprints))))

    def fingerprints(self, *states: KeyState) -> list[str]:
        return [key.fingerprint for key in self.keys if key.state in states]

    @property
    def active(self) -> list[str]:
        """Fingerprints of the keys that encrypt new objects."""
        return self.fingerprints(KeyState.ACTIVE)

    @property
    def required(self) -> list[str]:
        """Fingerprints that a complete key file has."""
        return self.fingerprints(KeyState.ACTIVE, KeyState.PENDING)

    @property
    def verified(self) -> list[str]:
        """Fingerprints of the keys that were found in a saved copy."""
        return [key.fingerprint for key in self.keys if key.verified_at]

    @property
    def rotating_to(self) -> str:
        """Fingerprint of the new key of an unfinished rotation; empty if there is none."""
        # The new key is pending at first, and already active while the objects are re-encrypted.
        new = self.active if self.resealing else self.fingerprints(KeyState.PENDING)
        return new[-1] if new else ""

    def with_pending(self, fingerprint: str) -> Self:
        """Return a copy with a new key that does not encrypt anything yet."""
        added = KeyEntry(fingerprint=fingerprint, state=KeyState.PENDING)
        return self.model_copy(update={"keys": (*self.keys, added)})

    def with_active(self, fingerprint: str) -> Self:
        """Return a copy in which this key is active, all others are retired, and re-encryption is due."""
        states = {True: KeyState.ACTIVE, False: KeyState.RETIRED}
        keys = [key.model_copy(update={"state": states[key.fingerprint == fingerprint]}) for key in self.keys]
        return self.model_copy(update={"keys": tuple(keys), "resealing": True})

    def with_verified(self, fingerprints: Collection[str], now: datetime) -> Self:
        """Return a copy that records that these keys were found in a saved key file."""
        keys = [
            key.model_copy(update={"verified_at": key.verified_at or now})
            if key.fingerprint in fingerprints
            else key
            for key in self.keys
        ]
        return self.model_copy(update={"keys": tuple(keys)})


class SignedList(Stored):
    """`wdrip/backup/<name>/signed-<fingerprint>.json`: documents that need no signature of their own."""

    documents: dict[str, str]
    """The sha256 of each document, by its key in the bucket."""
    cluster_uids: tuple[str, ...] = ()
    """The clusters whose backups are among them."""
    written: AwareDatetime | None = None


@dataclass(frozen=True)
class KeyHolder:
    """What a listing of `wdrip/keys/wrapped/` shows about one access key."""

    fingerprints: frozenset[str]
    """The keys that are wrapped with it."""
    last_write: datetime


class WorkerKeys(Stored):
    """`wdrip/keys/workers/<digest>`: the keys that a worker has. Written only during a rotation."""

    model_config = ConfigDict(frozen=True)

    identity: str
    """The worker's identity in Temporal."""
    fingerprints: tuple[str, ...] = ()
