"""Wraps encryption keys with an access key's secret, so that they can be stored in the bucket."""

import hashlib
from dataclasses import dataclass
from typing import Self

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from wdrip.errors import PermanentError
from wdrip.security.encryption import decrypt_object, encrypt_object
from wdrip.security.key_file import KEY_BYTES, MasterKey

_CONTEXT = b"wdrip/1/key wrapping"


@dataclass(frozen=True)
class WrappingKey:
    """The key that is derived from one access key."""

    holder: str
    """Names the access key in the bucket: the last four characters of its ID, and a hash of that ID."""
    _key: MasterKey

    @classmethod
    def derive(cls, access_key_id: str, secret: str) -> Self:
        """Derive the key with HKDF. The cloud generates 30 random characters, so no slow KDF is needed."""
        derived = HKDF(SHA256(), KEY_BYTES, access_key_id.encode(), _CONTEXT).derive(secret.encode())
        digest = hashlib.sha256(access_key_id.encode()).hexdigest()[:16]
        return cls(f"{access_key_id[-4:]}-{digest}", MasterKey(derived))

    def wrap(self, keys: MasterKey, location: str) -> bytes:
        """Encrypt the first of the keys for the object `location`."""
        return encrypt_object(keys.key, self._key, location)

    def unwrap(self, content: bytes, location: str) -> MasterKey | None:
        """Return the key in the object `location`; None if it is damaged, or was wrapped by anything else."""
        try:
            return MasterKey(decrypt_object(content, self._key, location))
        except PermanentError:
            return None
