"""Moves a secrets bundle from one generation of CAs and keys to the next."""

from collections.abc import Iterable
from dataclasses import replace

from wdrip.errors import PermanentError
from wdrip.models.change_state.rotation import Trust
from wdrip.security import pki
from wdrip.security.access import new_token
from wdrip.security.bundle import RetiredKeys, SecretsBundle
from wdrip.security.pki import KeyPair

MAX_RETIRED = 10
"""Older keys are dropped. Every backup has a copy of the keys that it needs."""


def follow_trust(bundle: SecretsBundle, trust: Trust) -> SecretsBundle:
    """Return the bundle with the generations of `trust`; unchanged if it has that state or a later one.

    A generation that is only accepted is created if necessary. Of one that is no longer accepted, only the
    keys that decrypt remain. Raises PermanentError if the bundle lacks the issuing generation.
    """
    if bundle.serial >= trust.serial:
        return bundle
    known = {keys.generation: _only_credentials(keys) for keys in bundle.trusted}
    issuer = known.pop(trust.issuer, None)
    if issuer is None:
        raise PermanentError(
            "the cluster's secrets in the bucket are older than its last rotation",
            remedy="restore their newest version from the bucket's previous versions",
        )
    if bundle.secretbox_key and not issuer.secretbox_key:
        # Encryption was turned on during the rotation, so this is the only key that all API servers have.
        issuer = replace(issuer, secretbox_key=bundle.secretbox_key, secretbox_name=bundle.secretbox_name)
    other = None
    if trust.other is not None:
        other = known.pop(trust.other, None) or new_generation(bundle, trust.other)
    return replace(
        issuer,
        stored=bundle.stored,
        packages=bundle.packages,
        setups=bundle.setups,
        serial=trust.serial,
        other=other,
        retired=_limit([*map(_retire, known.values()), *bundle.retired]),
    )


def new_generation(bundle: SecretsBundle, generation: int) -> SecretsBundle:
    """Create new CAs and keys, with a key for Secrets at rest if `bundle` has one."""
    return SecretsBundle.new(new_token(), generation).for_encryption(bool(bundle.secretbox_key))


def with_keys_to_read(bundle: SecretsBundle, source: SecretsBundle) -> SecretsBundle:
    """Return `bundle` with the keys that decrypt the backups and Secrets of `source`. It trusts no more."""
    trusted = set(map(_retire, bundle.trusted))
    needed = [*map(_retire, source.trusted), *bundle.retired, *source.retired]
    # Nothing is dropped here, because any key may be needed. The next rotation applies MAX_RETIRED.
    return replace(bundle, retired=tuple(keys for keys in dict.fromkeys(needed) if keys not in trusted))


def cross_certificate(bundle: SecretsBundle, *, for_etcd: bool = False) -> str:
    """Return the certificate that servers present after their own, for clients that know only the old CA.

    It is empty unless the new CA issues while the old one is still trusted.
    """
    if bundle.other is None or bundle.other.generation > bundle.generation:
        return ""
    if for_etcd:
        return pki.cross_sign(bundle.etcd_ca, bundle.other.etcd_ca)
    return pki.cross_sign(bundle.cluster_ca, bundle.other.cluster_ca)


def issue_server_chain(bundle: SecretsBundle, common_name: str, hosts: Iterable[str]) -> KeyPair:
    """Issue a serving certificate that lasts as long as the CA, and that all running pods can verify."""
    pair = pki.issue_server(bundle.cluster_ca, common_name, hosts, pki.CA_LIFETIME)
    return KeyPair(pair.certificate + cross_certificate(bundle), pair.key)


def _only_credentials(bundle: SecretsBundle) -> SecretsBundle:
    return replace(bundle, stored={}, packages=(), setups={}, serial=0, other=None, retired=())


def _retire(bundle: SecretsBundle) -> RetiredKeys:
    return RetiredKeys(bundle.backup_key, bundle.secretbox_name, bundle.secretbox_key)


def _limit(retired: Iterable[RetiredKeys]) -> tuple[RetiredKeys, ...]:
    return tuple(dict.fromkeys(retired))[:MAX_RETIRED]
