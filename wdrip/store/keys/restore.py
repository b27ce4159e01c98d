"""Restores a missing key file from the wrapped copies in the buckets."""

from collections.abc import Callable
from contextlib import suppress

from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.config.provider import Provider, WdripConfig
from wdrip.security.encryption import hold_in_memory, write_key_file
from wdrip.security.key_file import MasterKey, is_missing
from wdrip.store.keys.master_key import resolve_key_index
from wdrip.store.keys.wrapped import read_wrapped


def restore_key_file(
    provider: Provider, bucket: Bucket, load_config: Callable[[], WdripConfig], notify: Callable[[str], None]
) -> None:
    """Restore the key file if it is missing and the provider's access key unwraps the bucket's active key.

    An existing file is never changed. If the file cannot be written, as in a container, this process holds
    the keys in memory. `notify` is called once. Raises WdripError if the bucket cannot be read.
    """
    path = provider.encryption_key_file
    if not is_missing(path) or not (found := _read_keys(provider, bucket)):
        return
    # Providers share the default key file, and nothing is added to it later.
    warnings = []
    for other in _list_providers_with_same_file(load_config(), provider):
        try:
            found += _read_keys(other, Bucket(other))
        except WdripError as error:
            warnings.append(f"{path} may lack the key of provider {other.key}: {error}")
    first, *others = dict.fromkeys(key.key for key in found)
    keys, source = MasterKey(first, tuple(others)), f"from its wrapped copy in bucket {bucket.name}"
    try:
        is_new = write_key_file(path, keys)
        notice = f"restored the missing encryption key {path} {source}"
    except InvalidInput as error:
        is_new = hold_in_memory(path, keys)
        notice = f"read the missing encryption key {source}, and holds it in memory: {error.problem}"
    if is_new:
        for message in (notice, *warnings):
            notify(message)


def _read_keys(provider: Provider, bucket: Bucket) -> list[MasterKey]:
    """Return the keys that the provider unwraps, the active one first; nothing if it is not among them."""
    keys = read_wrapped(provider, bucket)
    index = resolve_key_index(bucket) if keys else None
    if index is None:
        return keys
    keys.sort(key=lambda key: key.id not in index.active)
    return keys if keys[0].id in index.active else []


def _list_providers_with_same_file(config: WdripConfig, provider: Provider) -> list[Provider]:
    providers = []
    for entry in config.file.providers:
        # Skip a provider that has no access key, or whose key file is below an unknown `~user`.
        with suppress(InvalidInput, RuntimeError):
            other = config.provider(entry.name)
            if other.key != provider.key and other.encryption_key_file == provider.encryption_key_file:
                providers.append(other)
    return providers
