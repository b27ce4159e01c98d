"""Certificates and archives, judged by OpenSSL, as the machines will."""

import hashlib
import io
import subprocess
import tarfile
from datetime import UTC, datetime
from pathlib import Path

import pytest

from wdrip.errors import PermanentError
from wdrip.nodes.secret_files import (
    BOOTSTRAP_CERTIFICATE_FILE,
    BOOTSTRAP_GROUP,
    BOOTSTRAP_TOKEN_FILE,
    KUBELET_CERTIFICATE_FILE,
    MASTER_SECRET_FILES,
    WORKER_SECRET_FILES,
)
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import encrypt_for_machine, master_archive, worker_archive


@pytest.fixture(scope="module")
def bundle() -> SecretsBundle:
    return SecretsBundle.new("abcdef.0123456789abcdef")


def openssl(*arguments: str, folder: Path) -> str:
    done = subprocess.run(["openssl", *arguments], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def members(archive: bytes) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert all(member.isreg() and member.mode == 0o600 for member in tar)
        return {member.name: tar.extractfile(member).read().decode() for member in tar}  # type: ignore[union-attr]


def test_bundle_round_trips_through_bytes(bundle: SecretsBundle) -> None:
    assert SecretsBundle.from_bytes(bundle.to_bytes()) == bundle


def test_damaged_bundle_is_rejected_without_quoting_it(bundle: SecretsBundle) -> None:
    with pytest.raises(PermanentError, match="bundle is damaged") as caught:
        SecretsBundle.from_bytes(bundle.to_bytes()[:-10])
    assert caught.value.__cause__ is None
    assert "PRIVATE KEY" not in str(caught.value)


def test_bundle_does_not_print_its_content(bundle: SecretsBundle) -> None:
    assert "PRIVATE" not in repr(bundle)
    assert "abcdef" not in repr(bundle)


def test_backup_key_is_stable_and_unique_per_cluster(bundle: SecretsBundle) -> None:
    again = SecretsBundle.from_bytes(bundle.to_bytes())
    assert bundle.backup_key == again.backup_key
    assert len(bundle.backup_key) == 64
    assert bundle.backup_key not in bundle.to_bytes().decode()
    assert SecretsBundle.new("abcdef.0123456789abcdef").backup_key != bundle.backup_key


def test_master_gets_what_it_needs_and_etcd_trusts_it(bundle: SecretsBundle, tmp_path: Path) -> None:
    files = members(master_archive(bundle, "192.168.0.77.i-abc", "192.168.0.77"))
    assert tuple(files) == MASTER_SECRET_FILES
    assert files[BOOTSTRAP_TOKEN_FILE] == "abcdef.0123456789abcdef\n"
    for name, text in files.items():
        (tmp_path / name.replace("/", "_")).write_text(text)
    end = openssl("x509", "-noout", "-enddate", "-in", "etc_etcd_pki_ca.crt", folder=tmp_path)
    last = datetime.strptime(end.strip(), "notAfter=%b %d %H:%M:%S %Y GMT").replace(tzinfo=UTC)
    # Nothing renews them: they have to be valid as long as their CA.
    etcds = ("verify", "-CAfile", "etc_etcd_pki_ca.crt", "-attime", str(int(last.timestamp()) - 1))
    for role in ("server", "peer"):
        for purpose in ("sslserver", "sslclient"):
            openssl(
                *(*etcds, "-purpose", purpose),
                *("-verify_ip", "192.168.0.77", f"etc_etcd_pki_{role}.crt"),
                folder=tmp_path,
            )
    openssl(
        *(*etcds, "-purpose", "sslclient", "etc_kubernetes_pki_apiserver-etcd-client.crt"), folder=tmp_path
    )
    public = openssl("rsa", "-in", "etc_kubernetes_pki_sa.key", "-pubout", folder=tmp_path)
    assert public == files["etc/kubernetes/pki/sa.pub"]


def test_key_of_the_etcd_ca_reaches_no_machine(bundle: SecretsBundle) -> None:
    archive = master_archive(bundle, "n", "192.168.0.77")
    assert bundle.etcd_ca.key not in "".join(members(archive).values())


def test_worker_node_gets_no_signing_key(bundle: SecretsBundle) -> None:
    files = members(worker_archive(bundle, "n", "192.168.0.77"))
    assert tuple(files) == WORKER_SECRET_FILES
    everything = "".join(files.values())
    for secret in (*(ca.key for ca in (bundle.cluster_ca, bundle.front_proxy_ca, bundle.etcd_ca)), "abcdef"):
        assert secret not in everything
    assert bundle.service_account_key not in everything


def test_machine_may_join_for_an_hour_and_do_nothing_else(bundle: SecretsBundle, tmp_path: Path) -> None:
    for archive in (worker_archive(bundle, "n", "192.168.0.77"), master_archive(bundle, "n", "192.168.0.77")):
        (tmp_path / "c.crt").write_text(members(archive)[BOOTSTRAP_CERTIFICATE_FILE])
        text = openssl("x509", "-in", "c.crt", "-noout", "-subject", folder=tmp_path)
        assert text == f"subject=O = {BOOTSTRAP_GROUP}, CN = wdrip:bootstrap\n"
        openssl("x509", "-in", "c.crt", "-noout", "-checkend", "3000", folder=tmp_path)
        expired = subprocess.run(
            ["openssl", "x509", "-in", "c.crt", "-noout", "-checkend", "3601"], cwd=tmp_path, check=False
        )
        assert expired.returncode == 1


def test_kubelet_certificate_is_valid_for_a_server_only(bundle: SecretsBundle, tmp_path: Path) -> None:
    for archive in (worker_archive(bundle, "n", "192.168.0.77"), master_archive(bundle, "n", "192.168.0.77")):
        files = members(archive)
        (tmp_path / "ca.crt").write_text(files["etc/kubernetes/pki/ca.crt"])
        (tmp_path / "kubelet.crt").write_text(files[KUBELET_CERTIFICATE_FILE])
        verify = ("verify", "-CAfile", "ca.crt", "-verify_ip", "192.168.0.77", "-purpose")
        openssl(*verify, "sslserver", "kubelet.crt", folder=tmp_path)
        with pytest.raises(AssertionError, match="unsuitable certificate purpose"):
            openssl(*verify, "sslclient", "kubelet.crt", folder=tmp_path)


def test_client_certificate_carries_user_and_group(bundle: SecretsBundle, tmp_path: Path) -> None:
    pair = pki.issue_client(bundle.cluster_ca, "kubernetes-admin", ("system:masters",), pki.SESSION_LIFETIME)
    (tmp_path / "client.crt").write_text(pair.certificate)
    text = openssl("x509", "-in", "client.crt", "-noout", "-subject", "-enddate", folder=tmp_path)
    assert "O = system:masters" in text
    assert "CN = kubernetes-admin" in text
    openssl("x509", "-in", "client.crt", "-noout", "-checkend", str(23 * 3600), folder=tmp_path)


def test_only_the_machine_reads_what_was_encrypted_for_it(tmp_path: Path) -> None:
    for name in ("own", "other"):
        openssl(
            *("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=m"),
            *("-keyout", f"{name}.key", "-out", f"{name}.crt"),
            folder=tmp_path,
        )
    content = bytes(range(256)) * 300
    encrypted = encrypt_for_machine(content, (tmp_path / "own.crt").read_text())
    (tmp_path / "sealed.der").write_bytes(encrypted)
    decrypt = ("cms", "-decrypt", "-binary", "-inform", "DER", "-in", "sealed.der", "-out", "plain", "-inkey")
    openssl(*decrypt, "own.key", folder=tmp_path)
    assert (tmp_path / "plain").read_bytes() == content
    other = subprocess.run(["openssl", *decrypt, "other.key"], cwd=tmp_path, capture_output=True, check=False)
    # OpenSSL answers a wrong key with random bytes or an error, so that attackers learn nothing from it.
    assert hashlib.sha256((tmp_path / "plain").read_bytes()).digest() != hashlib.sha256(content).digest() or (
        other.returncode != 0
    )


def test_invalid_certificate_is_rejected() -> None:
    with pytest.raises(PermanentError, match="machine's certificate"):
        encrypt_for_machine(b"x", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")


def test_certificates_pass_the_strict_verification_of_python_3_13(
    bundle: SecretsBundle, tmp_path: Path
) -> None:
    server = pki.issue_server(bundle.cluster_ca, "node", ("192.168.0.75",), pki.CA_LIFETIME)
    (tmp_path / "ca").write_text(bundle.cluster_ca.certificate)
    (tmp_path / "server").write_text(server.certificate)
    openssl("verify", "-x509_strict", "-CAfile", "ca", "server", folder=tmp_path)
