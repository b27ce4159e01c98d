"""The bucket's copies of its encryption keys, each wrapped with a worker's permanent access key.

Every key is an object of its own, so that no writer can drop a key that another one has added. Only a worker
adds an access key: its access key is root on the machines anyway, whereas a user's may be a lesser one.
"""

from collections.abc import Collection
from contextlib import suppress

from wdrip import names
from wdrip.clients.credentials.sources import Source
from wdrip.clients.errors import ForbiddenError, ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.config.provider import Provider
from wdrip.models.keys import KeyHolder, KeyIndex
from wdrip.planning.keys import SAVE_A_COPY, describe_single_copy, list_single_copies
from wdrip.security.key_file import FIELD, MasterKey
from wdrip.security.key_wrapping import WrappingKey
from wdrip.store.keys.encrypted_objects import cluster_secrets
from wdrip.store.keys.master_key import ensure_key, resolve_key_index

IN_USE = "in-use"
"""An empty object beside a holder's keys. Rewriting it shows that a worker has that access key."""


class CannotWrapError(PermanentError):
    """These credentials and this bucket allow no wrapped copy."""


def find_wrapping_key(provider: Provider) -> WrappingKey | None:
    """Return the key that is derived from the provider's permanent access key; None if it has none."""
    access_key = Source.of(provider).permanent_key()
    return WrappingKey.derive(access_key.access_key_id, access_key.secret) if access_key else None


def wrapped_location(holder: str, name: str) -> str:
    """Return the bucket key of a holder's object. `name` is a fingerprint, or `IN_USE`."""
    return f"{names.WRAPPED_KEYS_PREFIX}{holder}/{name}"


def list_holders(bucket: Bucket) -> dict[str, KeyHolder]:
    """Return the access keys for which the bucket has objects, by their names."""
    holders = dict[str, KeyHolder]()
    for info in bucket.list(names.WRAPPED_KEYS_PREFIX):
        holder, _, name = info.key.removeprefix(names.WRAPPED_KEYS_PREFIX).partition("/")
        known = holders.get(holder, KeyHolder(frozenset(), info.modified))
        holders[holder] = KeyHolder(
            known.fingerprints | ({name} - {IN_USE, ""}), max(known.last_write, info.modified)
        )
    return holders


def read_wrapped(provider: Provider, bucket: Bucket) -> list[MasterKey]:
    """Return the keys that the provider's access key unwraps."""
    wrapping = find_wrapping_key(provider)
    if wrapping is None:
        return []
    listed = bucket.list(wrapped_location(wrapping.holder, ""))
    keys = (_unwrap(bucket, wrapping, info.key) for info in listed if info.size)
    return [key for key in keys if key is not None]


def store_wrapped(provider: Provider, bucket: Bucket, keys: MasterKey, fingerprints: Collection[str]) -> None:
    """Make sure that the provider's access key unwraps those of `keys` that have these fingerprints.

    The others stay out, because a key file may have the keys of other buckets too. Raises CannotWrapError.
    """
    wrapping = find_wrapping_key(provider)
    if wrapping is None:
        raise CannotWrapError("the worker has only temporary credentials")
    wanted = {wrapped_location(wrapping.holder, name): name for name in keys.ids if name in fingerprints}
    missing = [location for location in wanted if _unwrap(bucket, wrapping, location) is None]
    if not missing:
        return
    try:
        _require_erasable(bucket)
        for location in missing:
            bucket.put(location, wrapping.wrap(keys.select(wanted[location]), location))
    except ImmutableError:
        raise CannotWrapError("the bucket is immutable") from None
    except ForbiddenError as error:
        raise CannotWrapError(f"the worker may not write and delete it ({error})") from error
    if any(_unwrap(bucket, wrapping, location) is None for location in missing):
        raise TemporaryError(f"the copy of the encryption key cannot be read back from bucket {bucket.name}")


def ensure_copied_key(provider: Provider, bucket: Bucket) -> MasterKey:
    """Like `ensure_key`, but also give the key a second copy. Only a worker may call this.

    Raises InvalidInput if the key cannot be wrapped, and no saved copy of it has been verified.
    """
    keys = ensure_key(provider, bucket)
    try:
        store_wrapped(provider, bucket, keys, [keys.id])
    except CannotWrapError as error:
        if keys.id not in (resolve_key_index(bucket) or KeyIndex()).verified:
            raise InvalidInput(
                FIELD,
                f"{provider.encryption_key_file} on the worker's machine is the only copy of the encryption "
                f"key, and bucket {bucket.name} cannot hold another, because {error}",
                f"on that machine, {SAVE_A_COPY}; then create the cluster again",
            ) from None
    return keys


def find_single_copy(bucket: Bucket) -> str:
    """Describe a key that the bucket's clusters need and that has no second copy; empty if there is none.

    Raises no WdripError: `key_reminders` reports a bucket that cannot be read.
    """
    with suppress(WdripError):
        index = resolve_key_index(bucket) or KeyIndex()
        single = list_single_copies(index.active, index, list_holders(bucket).values())
        if single and cluster_secrets(bucket):
            return describe_single_copy(single, bucket.name)
    return ""


def _unwrap(bucket: Bucket, wrapping: WrappingKey, location: str) -> MasterKey | None:
    content = bucket.get(location)
    return None if content is None else wrapping.unwrap(content, location)


def _require_erasable(bucket: Bucket) -> None:
    """Raise ImmutableError or ForbiddenError unless an object can be deleted with all of its versions.

    A wrapped key must be removable once its access key is replaced. Trying it needs no permission to read
    the retention policy, and also detects a policy that denies deletions.
    """
    # Erase first, so that repeated attempts add no versions to an immutable bucket.
    bucket.erase(names.KEY_PROBE_KEY)
    bucket.put(names.KEY_PROBE_KEY, b"")
    bucket.erase(names.KEY_PROBE_KEY)
