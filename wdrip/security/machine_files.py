"""Builds and encrypts the archive of secrets that each machine gets."""

import io
import tarfile
from collections.abc import Mapping
from types import MappingProxyType

from cryptography import x509
from cryptography.hazmat.primitives.ciphers.algorithms import AES256
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.hazmat.primitives.serialization.pkcs7 import PKCS7EnvelopeBuilder, PKCS7Options

from wdrip.errors import PermanentError
from wdrip.nodes.api_server import ENCRYPTION_FILE
from wdrip.nodes.rotation_operations import render_adapt_script
from wdrip.nodes.secret_files import (
    BACKUP_KEY_FILE,
    BACKUP_KEYS_FILE,
    BOOTSTRAP_CERTIFICATE_FILE,
    BOOTSTRAP_GROUP,
    BOOTSTRAP_KEY_FILE,
    BOOTSTRAP_TOKEN_FILE,
    KUBELET_CERTIFICATE_FILE,
    KUBELET_CLIENT_FILE,
    KUBELET_KEY_FILE,
    MASTER_SECRET_FILES,
    ROTATION_FOLDER,
    WORKER_SECRET_FILES,
)
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.generations import cross_certificate, issue_server_chain

_KUBECONFIG_USERS = {
    "admin": ("kubernetes-admin", ("kubeadm:cluster-admins",)),
    "super-admin": ("kubernetes-super-admin", ("system:masters",)),
    "controller-manager": ("system:kube-controller-manager", ()),
    "scheduler": ("system:kube-scheduler", ()),
}
"""The user and groups of each kubeconfig that kubeadm writes on a master."""


def master_archive(
    bundle: SecretsBundle,
    node_name: str,
    private_ip: str,
    configured: Mapping[str, str] = MappingProxyType({}),
    *,
    only_decrypts: bool = False,
) -> bytes:
    """Return a tar of MASTER_SECRET_FILES for one master, plus the API server's `configured` files, by path.

    etcd's certificates are issued here, for this machine only: the key of the etcd CA stays in the bundle.
    kubeadm needs the keys of the other CAs on the machine.
    only_decrypts: the API server reads encrypted Secrets, but still writes them unencrypted.
    """
    files = _master_files(bundle, node_name, private_ip, only_decrypts=only_decrypts)
    files |= _bootstrap_certificate(bundle)
    return _archive({name: files[name] for name in MASTER_SECRET_FILES} | dict(configured) | files)


def _master_files(
    bundle: SecretsBundle, node_name: str, private_ip: str, *, only_decrypts: bool
) -> dict[str, str]:
    hosts = (private_ip, "127.0.0.1", "localhost", node_name)
    lifetime, trusted = pki.ETCD_LIFETIME, bundle.trusted
    server = pki.issue_server_and_client(bundle.etcd_ca, node_name, hosts, lifetime)
    peer = pki.issue_server_and_client(bundle.etcd_ca, node_name, hosts, lifetime)
    client = pki.issue_client(bundle.etcd_ca, "kube-apiserver-etcd-client", ("system:masters",), lifetime)
    files = {
        "etc/kubernetes/pki/ca.crt": bundle.ca_bundle,
        "etc/kubernetes/pki/ca.key": bundle.cluster_ca.key,
        "etc/kubernetes/pki/front-proxy-ca.crt": "".join(keys.front_proxy_ca.certificate for keys in trusted),
        "etc/kubernetes/pki/front-proxy-ca.key": bundle.front_proxy_ca.key,
        "etc/kubernetes/pki/sa.pub": "".join(pki.public_pem(keys.service_account_key) for keys in trusted),
        "etc/kubernetes/pki/sa.key": bundle.service_account_key,
        "etc/kubernetes/pki/apiserver-etcd-client.crt": client.certificate,
        "etc/kubernetes/pki/apiserver-etcd-client.key": client.key,
        "etc/etcd/pki/ca.crt": "".join(keys.etcd_ca.certificate for keys in trusted),
        "etc/etcd/pki/server.crt": server.certificate + cross_certificate(bundle, for_etcd=True),
        "etc/etcd/pki/server.key": server.key,
        "etc/etcd/pki/peer.crt": peer.certificate,
        "etc/etcd/pki/peer.key": peer.key,
        **_backup_keys(bundle),
        BOOTSTRAP_TOKEN_FILE: bundle.kubeadm_token + "\n",
        **_kubelet_certificate(bundle, node_name, private_ip),
    }
    # Include the key even if the configuration has encryption off: a joining master gets its API server
    # flags from the cluster, and they may refer to this file.
    providers = bundle.encryption_configuration(only_decrypts=only_decrypts)
    encryption = {ENCRYPTION_FILE: providers} if providers else {}
    return files | encryption | _rotation_files(bundle)


def worker_archive(bundle: SecretsBundle, node_name: str, private_ip: str) -> bytes:
    """Return a tar of WORKER_SECRET_FILES: what a worker node needs to join, without any signing key."""
    files = {
        "etc/kubernetes/pki/ca.crt": bundle.ca_bundle,
        **_bootstrap_certificate(bundle),
        **_kubelet_certificate(bundle, node_name, private_ip),
    }
    return _archive({name: files[name] for name in WORKER_SECRET_FILES})


def sandbox_archive(bundle: SecretsBundle, configured: Mapping[str, str] = MappingProxyType({})) -> bytes:
    """Return a tar of the keys that decrypt a backup. None of them gives access to the cluster."""
    encryption = {ENCRYPTION_FILE: bundle.encryption_configuration()} if bundle.secretbox_key else {}
    return _archive(_backup_keys(bundle) | dict(configured) | encryption)


def kubelet_archive(bundle: SecretsBundle, node_name: str) -> bytes:
    """Return a tar of KUBELET_CLIENT_FILE, with which a kubelet connects and then renews its certificate."""
    pair = pki.issue_client(
        bundle.cluster_ca, f"system:node:{node_name}", ("system:nodes",), pki.SESSION_LIFETIME
    )
    return _archive({KUBELET_CLIENT_FILE: pair.certificate + pair.key})


def rotation_archive(
    bundle: SecretsBundle, node_name: str, private_ip: str, *, is_master: bool, only_decrypts: bool = False
) -> bytes:
    """Return a tar of what `update_credentials` installs on a running machine. Receiving it has no effect."""
    users: dict[str, tuple[str, tuple[str, ...]]] = {
        "kubelet": (f"system:node:{node_name}", ("system:nodes",))
    }
    if is_master:
        files = _master_files(bundle, node_name, private_ip, only_decrypts=only_decrypts)
        users |= _KUBECONFIG_USERS
    else:
        files = {"etc/kubernetes/pki/ca.crt": bundle.ca_bundle} | _rotation_files(bundle)
        files |= _kubelet_certificate(bundle, node_name, private_ip)
    for name, (user, groups) in users.items():
        pair = pki.issue_client(bundle.cluster_ca, user, groups, pki.KUBEADM_LIFETIME)
        files |= {f"users/{name}.crt": pair.certificate, f"users/{name}.key": pair.key}
    # A single file arrives either whole or not at all. A tar of text files is text.
    return _archive({f"{ROTATION_FOLDER}/next.tar": _archive(files).decode()})


def setup_archive(files: Mapping[str, str]) -> bytes:
    """Return a tar of the result of `wdrip.nodes.node_setup.setup_files`."""
    return _archive(files)


def _backup_keys(bundle: SecretsBundle) -> dict[str, str]:
    files = {BACKUP_KEY_FILE: bundle.backup_key + "\n"}
    if len(bundle.backup_keys) > 1:
        files[BACKUP_KEYS_FILE] = "".join(f"{key}\n" for key in bundle.backup_keys)
    return files


def _rotation_files(bundle: SecretsBundle) -> dict[str, str]:
    """Return what adapts kubeadm's files to the trusted CAs; nothing if the cluster was never rotated."""
    if not bundle.serial:
        return {}
    return {
        f"{ROTATION_FOLDER}/serial": f"{bundle.serial}\n",
        f"{ROTATION_FOLDER}/cross.pem": cross_certificate(bundle),
        f"{ROTATION_FOLDER}/adapt": render_adapt_script(),
    }


def _bootstrap_certificate(bundle: SecretsBundle) -> dict[str, str]:
    pair = pki.issue_client(bundle.cluster_ca, "wdrip:bootstrap", (BOOTSTRAP_GROUP,), pki.BOOTSTRAP_LIFETIME)
    return {BOOTSTRAP_CERTIFICATE_FILE: pair.certificate, BOOTSTRAP_KEY_FILE: pair.key}


def _kubelet_certificate(bundle: SecretsBundle, node_name: str, private_ip: str) -> dict[str, str]:
    """Issue a serving certificate that lasts as long as the CA: kubelets renew only client certificates."""
    pair = issue_server_chain(bundle, node_name, (private_ip, node_name))
    return {KUBELET_CERTIFICATE_FILE: pair.certificate, KUBELET_KEY_FILE: pair.key}


def _archive(files: Mapping[str, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, text in files.items():
            content = text.encode()
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o600
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def encrypt_for_machine(content: bytes, certificate_pem: str) -> bytes:
    """Encrypt `content` as CMS EnvelopedData (DER, AES-256-CBC) for the RSA key of the machine's certificate.

    `openssl cms -decrypt -inform DER` decrypts it on the machine. CMS does not authenticate the content, so
    the machine compares its sha256, which it gets separately. Raises PermanentError if the key is not an RSA
    key.
    """
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
        builder = PKCS7EnvelopeBuilder().set_data(content).add_recipient(certificate)
    except (ValueError, TypeError) as error:
        raise PermanentError(f"the machine's certificate cannot be used: {error}") from error
    return builder.set_content_encryption_algorithm(AES256).encrypt(Encoding.DER, [PKCS7Options.Binary])
