"""Signs packages with the encryption key, and checks them before a machine installs one.

The package index is not encrypted, so whoever can replace a package can also replace its hash there, or the
versions that it is said to have. Two encrypted lists of hashes prevent that. Each upload adds to the bucket's
list, and each new cluster pins a list in its secrets, so that it can be healed if the bucket's list is lost.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.config.provider import Provider
from wdrip.models.package import AddonEntry, PackageEntry, PackageIndex
from wdrip.security.encryption import decrypt_object, encrypt_object, lacks_keys, load_key
from wdrip.store.keys.encrypted_objects import EncryptedObject, backup_secrets, cluster_secrets
from wdrip.store.keys.master_key import require_key
from wdrip.store.keys.signing_mark import read_mark

MAX_SIGNED = 1000
"""How many hashes the bucket's list of signed packages keeps."""

_VERSIONS = "#versions:"

_log = getLogger(__name__)


def package_hash(entry: PackageEntry | AddonEntry) -> str:
    """Return `NAME@sha256:HASH`. The name is included so that one package cannot pass for another."""
    return f"{entry.name}@sha256:{entry.sha256}"


def list_hashes(entry: PackageEntry | AddonEntry) -> list[str]:
    """Return what must be signed for this entry: its archive's hash, and that of what it says about it.

    An add-on has only the first, because its name has its version, and wdrip derives the image from that.
    """
    if isinstance(entry, AddonEntry):
        return [package_hash(entry)]
    # Null is left out, so that a later version can add a component without changing existing hashes.
    facts = entry.model_dump(
        include={"architecture", "origin", "versions", "has_policy_image"}, exclude_none=True
    )
    digest = hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()
    return [package_hash(entry), f"{package_hash(entry)}{_VERSIONS}{digest}"]


def sign_package(provider: Provider, bucket: Bucket, entry: PackageEntry | AddonEntry) -> None:
    """Add the package to the bucket's signed list. Raises InvalidInput if the key is not the bucket's."""
    own = list_hashes(entry)
    others = [other for other in read_signed(provider, bucket) if other not in own]
    _write_signed(provider, bucket, [*others, *own])


def sign_existing_packages(provider: Provider, bucket: Bucket) -> None:
    """Sign the unsigned packages of a bucket from wdrip 0.6.0 or earlier. Call it before marking secrets."""
    trusted = read_trusted(provider, bucket)
    if not set(trusted) <= set(_read_list(provider, bucket)):
        _write_signed(provider, bucket, trusted)


def read_signed(provider: Provider, bucket: Bucket) -> list[str]:
    """Return the hashes of the signed packages; empty if the list is missing or cannot be decrypted.

    A list of wdrip 0.6.0 or earlier has no versions. Those of the index count until the list is next written.
    """
    signed = _read_list(provider, bucket)
    if not signed or any(_VERSIONS in item for item in signed):
        return signed
    packages = (entry for entry in _read_index(bucket).packages if package_hash(entry) in signed)
    return list(dict.fromkeys([*signed, *(item for entry in packages for item in list_hashes(entry))]))


def _read_list(provider: Provider, bucket: Bucket) -> list[str]:
    encrypted = bucket.get(names.PACKAGE_HASHES_KEY)
    if encrypted is None or lacks_keys(provider):
        return []
    try:
        content = decrypt_object(encrypted, load_key(provider), names.PACKAGE_HASHES_KEY)
    except PermanentError as error:
        _log.warning("treating all packages as unsigned: %s", error)
        return []
    return list(json.loads(content)["packages"])


def read_trusted(provider: Provider, bucket: Bucket) -> list[str]:
    """Return the hashes of the signed packages, and of those that `sign_existing_packages` would sign."""
    signed = read_signed(provider, bucket)
    return [*_list_from_before_signing(provider, bucket, signed), *signed]


def require_trusted(
    provider: Provider,
    bucket: Bucket,
    entries: Iterable[PackageEntry | AddonEntry],
    pinned: Collection[str] = (),
    original: PackageEntry | None = None,
) -> None:
    """Raise InvalidInput unless a machine may install these packages.

    pinned: the hashes of the packages that the cluster already trusts.
    original: the package that the cluster's signed record names.
    """
    # A cluster without pinned hashes is from before they existed, or has lost its secrets.
    own = set(pinned or ([package_hash(original)] if original else []))
    if original:
        own.update(list_hashes(original)[1:])
    read_others = read_signed if pinned else read_trusted
    for entry in entries:
        missing = set(list_hashes(entry)) - own
        if missing and not missing <= set(read_others(provider, bucket)):
            if lacks_keys(provider) and bucket.head(names.PACKAGE_HASHES_KEY):
                # This is not InvalidInput, so that a command without the key leaves the check to the worker.
                problem = f"the signature of {entry.name} cannot be verified without the encryption key"
                raise PermanentError(problem, remedy=f"restore {provider.encryption_key_file}")
            raise InvalidInput(
                "package",
                f"oss://{bucket.name}/{entry.key} is not signed with your encryption key, so it may be "
                "forged",
                f"delete it, and run `wdrip build --upload {entry.build_option}` where the key file is",
            )


def _write_signed(provider: Provider, bucket: Bucket, hashes: list[str]) -> None:
    content, key = json.dumps({"packages": hashes[-MAX_SIGNED:]}).encode(), require_key(provider, bucket)
    bucket.put(names.PACKAGE_HASHES_KEY, encrypt_object(content, key, names.PACKAGE_HASHES_KEY))


def _read_index(bucket: Bucket) -> PackageIndex:
    with suppress(NotUnderstoodError):
        return read_stored(PackageIndex, bucket.get(names.PACKAGE_INDEX_KEY) or b"", names.PACKAGE_INDEX_KEY)
    return PackageIndex()


def _list_from_before_signing(provider: Provider, bucket: Bucket, signed: Collection[str]) -> list[str]:
    """Return the unsigned hashes of the packages that wdrip 0.6.0 accepted, if the bucket is still as that
    version left it. It accepted those whose archive was signed, or whose name no signed package had."""
    index = _read_index(bucket)
    signed_names = {item.partition("@")[0] for item in signed}
    entries: list[PackageEntry | AddonEntry] = [*index.packages, *index.addons]
    accepted = (entry for entry in entries if package_hash(entry) in signed or entry.name not in signed_names)
    unsigned = [item for entry in accepted for item in list_hashes(entry) if item not in signed]
    if not unsigned or provider.require_signed_packages:
        return []
    return unsigned if _predates_signatures(provider, bucket) else []


def _predates_signatures(provider: Provider, bucket: Bucket) -> bool:
    """True if the bucket has secrets, and none of them requires signatures."""

    def list_secrets() -> Iterator[EncryptedObject]:
        yield from cluster_secrets(bucket)
        # Backups are listed oldest first, so each cluster's newest one remains.
        yield from {secrets.cluster: secrets for secrets in backup_secrets(bucket)}.values()

    has_unmarked = False
    for secrets in list_secrets():
        with suppress(InvalidInput):
            if mark := read_mark(secrets, load_key(provider)):
                return False
            has_unmarked |= mark is not None
    return has_unmarked
