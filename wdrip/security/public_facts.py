"""The facts about a cluster's CAs and keys that are not secret."""

import base64
import hashlib
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509

from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle


@dataclass(frozen=True)
class Authority:
    """A CA that a cluster trusts."""

    name: str
    generation: int
    issuing: bool
    """False if its certificates are only accepted."""
    created: datetime
    ends: datetime


def list_authorities(bundle: SecretsBundle) -> list[Authority]:
    """Return the three CAs of each trusted generation, the issuing one first."""
    authorities = []
    for keys in bundle.trusted:
        pairs = {"kubernetes": keys.cluster_ca, "front-proxy": keys.front_proxy_ca, "etcd": keys.etcd_ca}
        for name, pair in pairs.items():
            ends = x509.load_pem_x509_certificate(pair.certificate.encode()).not_valid_after_utc
            # The start of its validity is backdated.
            authorities.append(Authority(name, keys.generation, keys is bundle, ends - pki.CA_LIFETIME, ends))
    return authorities


def service_account_key_id(keys: SecretsBundle) -> str:
    """Return the `kid` of the tokens that Kubernetes signs with the key: the SHA-256 of its public part."""
    der = base64.b64decode("".join(pki.public_pem(keys.service_account_key).splitlines()[1:-1]))
    return base64.urlsafe_b64encode(hashlib.sha256(der).digest()).decode().rstrip("=")
