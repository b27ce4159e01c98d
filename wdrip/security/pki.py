"""Certificate authorities and certificates, of the same kinds as kubeadm's.

RSA keys of 2048 bits throughout, as in kubeadm: every Kubernetes minor release reads them.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

CA_LIFETIME = timedelta(days=3650)
"""Ten years, like kubeadm's CAs."""

ETCD_LIFETIME = CA_LIFETIME
"""etcd's certificates last as long as their CA: nothing renews them, and an expired one stops the cluster."""

KUBEADM_LIFETIME = timedelta(days=365)
"""For a certificate that replaces one of kubeadm's, or a kubelet's client certificate."""

SESSION_LIFETIME = timedelta(days=1)
"""For wdrip's own client certificate, which never leaves the worker. It is longer than any activity. With one
hour, a master whose clock is set to local time would reject the certificate."""

BOOTSTRAP_LIFETIME = timedelta(hours=1)
"""How long a machine may join. Joining follows within minutes, and a retry gets a new certificate."""

_KEY_BITS = 2048

_BACKDATED = timedelta(days=1)
"""A new machine's clock may be hours behind until it is set."""

_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


@dataclass(frozen=True, repr=False)
class KeyPair:
    """A certificate and its private key, both PEM text."""

    certificate: str
    key: str


def new_private_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(public_exponent=65537, key_size=_KEY_BITS)


def private_pem(key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey) -> str:
    """Return the key as PEM in its traditional form (PKCS#1 for RSA), as kubeadm writes it."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    ).decode()


def public_pem(private: str) -> str:
    """Return the public key of a PEM private key, as PEM."""
    return (
        _load_key(private)
        .public_key()
        .public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        .decode()
    )


def new_ca(common_name: str) -> KeyPair:
    """Generate a self-signed CA."""
    key = new_private_key()
    subject = _subject(common_name, ())
    certificate = (
        _builder(subject, subject, key, datetime.now(UTC) - _BACKDATED, CA_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        # Strict clients require it, such as Python 3.13 in a pod.
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return KeyPair(_pem(certificate), private_pem(key))


def cross_sign(ca: KeyPair, signer: KeyPair) -> str:
    """Return a certificate (PEM) with which a client that trusts only `signer` verifies the servers of `ca`.

    It cannot be revoked, so it is not valid for client certificates: those of `ca` would otherwise be
    accepted after a stopped rotation.
    """
    subject, issuer = (x509.load_pem_x509_certificate(pair.certificate.encode()) for pair in (ca, signer))
    key = _load_key(ca.key)
    builder = (
        _builder(subject.subject, issuer.subject, key, subject.not_valid_before_utc, CA_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(x509.ExtendedKeyUsage([_SERVER]), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return _pem(_with_authority(builder, issuer).sign(_load_key(signer.key), hashes.SHA256()))


def issue_server_and_client(
    ca: KeyPair, common_name: str, hosts: Iterable[str], lifetime: timedelta
) -> KeyPair:
    """Issue a certificate for both ends of a connection, as etcd peers use. `hosts` are IPs and DNS names."""
    return _issue(ca, common_name, (), hosts, (_SERVER, _CLIENT), lifetime)


def issue_server(ca: KeyPair, common_name: str, hosts: Iterable[str], lifetime: timedelta) -> KeyPair:
    """Issue a certificate that is valid only for a server. `hosts` are IP addresses and DNS names."""
    return _issue(ca, common_name, (), hosts, (_SERVER,), lifetime)


def issue_client(
    ca: KeyPair,
    common_name: str,
    organizations: Sequence[str],
    lifetime: timedelta,
) -> KeyPair:
    """Issue a client certificate. Kubernetes reads user and groups from common name and organizations."""
    return _issue(ca, common_name, organizations, (), (_CLIENT,), lifetime)


def new_signing_request(common_name: str, organizations: Sequence[str]) -> str:
    """Return a certificate signing request (PEM) to test the cluster's signer. Its key is discarded."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(_subject(common_name, organizations))
    request = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM).decode()


def issue_session(ca: KeyPair, common_name: str, organizations: Sequence[str]) -> KeyPair:
    """Issue a client certificate for one API session of this process.

    There are several sessions a second, so it has an ECDSA key: generating one takes 0.1 ms, RSA takes 0.1 s.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    return _issue(ca, common_name, organizations, (), (_CLIENT,), SESSION_LIFETIME, key)


def _issue(
    ca: KeyPair,
    common_name: str,
    organizations: Sequence[str],
    hosts: Iterable[str],
    usages: Sequence[x509.ObjectIdentifier],
    lifetime: timedelta,
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | None = None,
) -> KeyPair:
    key = key or new_private_key()
    issuer = x509.load_pem_x509_certificate(ca.certificate.encode())
    builder = (
        # As in kubeadm, valid from the CA's start, so that a server whose clock is behind accepts it.
        _builder(
            _subject(common_name, organizations), issuer.subject, key, issuer.not_valid_before_utc, lifetime
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    )
    builder = _with_authority(builder, issuer)
    names = [_general_name(host) for host in hosts]
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    certificate = builder.sign(_load_key(ca.key), hashes.SHA256())
    return KeyPair(_pem(certificate), private_pem(key))


def _with_authority(builder: x509.CertificateBuilder, issuer: x509.Certificate) -> x509.CertificateBuilder:
    # The CAs of wdrip up to 0.5.0 have no key identifier.
    with suppress(x509.ExtensionNotFound):
        identifier = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        authority = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
        builder = builder.add_extension(authority, critical=False)
    return builder


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey,
    since: datetime,
    lifetime: timedelta,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(since)
        .not_valid_after(datetime.now(UTC) + lifetime)
    )


def _subject(common_name: str, organizations: Sequence[str]) -> x509.Name:
    groups = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in organizations]
    return x509.Name([*groups, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_encipherment=True,
        key_cert_sign=signs_certificates,
        crl_sign=False,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _load_key(pem: str) -> rsa.RSAPrivateKey:
    """Load a key that wdrip generated. RSA validation is skipped: it would cost every API session 40 ms."""
    key = serialization.load_pem_private_key(pem.encode(), password=None, unsafe_skip_rsa_key_validation=True)
    if not isinstance(key, rsa.RSAPrivateKey):
        raise TypeError("not an RSA key")
    return key


def _pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()
