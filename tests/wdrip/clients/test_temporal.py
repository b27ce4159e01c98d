"""Connecting to a Temporal server: who names it, and what is said when it does not take the connection."""

import asyncio
import ssl
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from temporalio.service import ServiceClient, TLSConfig

from tests.deploy.certificates import generate_certificates, move_server
from tests.wdrip.clients.temporal_config import config
from wdrip.clients.temporal.connection import connect, connect_service, connect_settings
from wdrip.errors import InvalidInput
from wdrip.models.config.compose_tls import compose_warnings

_TOML = """
[profile.default]
address = "from-default:7233"
namespace = "default-namespace"
[profile.cloud]
address = "from-cloud:7233"
api_key = "toml-key"
"""


@pytest.fixture
def toml(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Temporal's own file where it looks for it."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    path = tmp_path / ".config" / "temporalio" / "temporal.toml"
    path.parent.mkdir(parents=True)
    path.write_text(_TOML, encoding="utf-8")
    return path


# --- who names the server -------------------------------------------------------------------------


def test_default_is_the_local_server(tmp_path: Path) -> None:
    found = connect_settings(config(tmp_path, HOME=str(tmp_path), TEMPORAL_CONFIG_FILE="/dev/null"))
    assert found == {"target_host": "localhost:7233", "namespace": "default"}


def test_default_profile_fills_in_what_is_left_out(toml: Path, tmp_path: Path) -> None:
    assert connect_settings(config(tmp_path))["target_host"] == "from-default:7233"
    found = connect_settings(config(tmp_path, {"address": "ours:7233"}))
    assert (found["target_host"], found["namespace"]) == ("ours:7233", "default-namespace")


def test_selected_profile_overrides_the_configuration(toml: Path, tmp_path: Path) -> None:
    chosen = config(tmp_path, {"address": "ours:7233", "namespace": "ours"}, TEMPORAL_PROFILE="cloud")
    assert connect_settings(chosen) == {
        "target_host": "from-cloud:7233",
        "namespace": "ours",
        "api_key": "toml-key",
        "tls": True,
    }


def test_environment_overrides_everything(toml: Path, tmp_path: Path) -> None:
    environment = {"TEMPORAL_PROFILE": "cloud", "TEMPORAL_ADDRESS": "env:7233", "TEMPORAL_API_KEY": "env-key"}
    found = connect_settings(config(tmp_path, {"address": "ours:7233"}, **environment))
    assert (found["target_host"], found["api_key"]) == ("env:7233", "env-key")


def test_configuration_may_have_an_api_key_and_certificates(tmp_path: Path) -> None:
    for name in ("ca", "cert", "key"):
        (tmp_path / name).write_text(name, encoding="utf-8")
    section: dict[str, object] = {"address": "ours:7233", "apiKey": "ours"}
    assert connect_settings(config(tmp_path, section))["tls"] is True
    section["tls"] = {
        "serverName": "server",
        "serverCaFile": str(tmp_path / "ca"),
        "clientCertFile": str(tmp_path / "cert"),
        "clientKeyFile": str(tmp_path / "key"),
    }
    found = connect_settings(config(tmp_path, section))
    assert found["api_key"] == "ours"
    assert found["tls"] == TLSConfig(
        server_root_ca_cert=b"ca", domain="server", client_cert=b"cert", client_private_key=b"key"
    )
    assert "ours" not in repr(config(tmp_path, {"apiKey": "ours"}).file.temporal)


@pytest.mark.parametrize(
    ("section", "environment", "field"),
    [
        ({"tls": {"serverCaFile": "/nonexistent"}}, {}, "temporal.tls.serverCaFile"),
        ({}, {"TEMPORAL_PROFILE": "nowhere"}, "temporal.toml"),
    ],
)
def test_unreadable_file_is_reported(
    section: dict[str, object], environment: dict[str, str], field: str, tmp_path: Path
) -> None:
    with pytest.raises(InvalidInput) as refused:
        connect_settings(config(tmp_path, section, **environment))
    assert refused.value.field == field


# --- what is said ---------------------------------------------------------------------------------


def _certificate(folder: Path) -> tuple[Path, Path]:
    """A certificate of `localhost` that signed itself, and its key."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "localhost")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(now - timedelta(hours=1)).not_valid_after(now + timedelta(hours=1))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    certificate = builder.sign(key, hashes.SHA256())
    paths = folder / "certificate.pem", folder / "key.pem"
    paths[0].write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    paths[1].write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
    )
    return paths


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """RFC 9113, 4.1."""
    return struct.pack(">I", len(payload))[1:] + bytes([kind, flags]) + struct.pack(">I", stream) + payload


def _literal(name: bytes, value: bytes) -> bytes:
    """RFC 7541, 6.2.2: a header field without indexing."""
    return bytes([0, len(name)]) + name + bytes([len(value)]) + value


async def _refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers every call as Temporal Cloud does one with a wrong API key."""
    settings, headers = 4, 1
    try:
        await reader.readexactly(24)
        writer.write(_frame(settings, 0, 0))
        while True:
            head = await reader.readexactly(9)
            await reader.readexactly(int.from_bytes(head[:3], "big"))
            if head[3] == settings and not head[4] & 1:
                writer.write(_frame(settings, 1, 0))
            if head[3] == headers:
                answer = b"\x88" + _literal(b"content-type", b"application/grpc")
                answer += _literal(b"grpc-status", b"16") + _literal(
                    b"grpc-message", b"Request unauthorized."
                )
                writer.write(_frame(headers, 5, int.from_bytes(head[5:], "big"), answer))
            await writer.drain()
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


@asynccontextmanager
async def server(context: ssl.SSLContext | None = None) -> AsyncIterator[str]:
    """The address of a server that refuses every call."""
    listening = await asyncio.start_server(_refuse, "localhost", 0, ssl=context)
    async with listening:
        yield f"localhost:{listening.sockets[0].getsockname()[1]}"


def _tls(folder: Path) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*_certificate(folder))
    context.set_alpn_protocols(["h2"])
    return context


async def _connection_error(folder: Path, section: dict[str, object]) -> str:
    with pytest.raises(InvalidInput) as refused:
        await connect(config(folder, section, TEMPORAL_CONFIG_FILE="/dev/null"))
    return str(refused.value)


async def test_refused_api_key_is_reported(tmp_path: Path) -> None:
    async with server() as address:
        message = await _connection_error(tmp_path, {"address": address})
    assert message.startswith(f"temporal.apiKey: {address} refuses the API key (Request unauthorized); ")


async def test_certificate_that_is_not_trusted_is_reported(tmp_path: Path) -> None:
    async with server(_tls(tmp_path)) as address:
        message = await _connection_error(tmp_path, {"address": address, "tls": {}})
    assert message.startswith("temporal.tls: ")
    assert f"connection to {address}" in message
    assert "serverCaFile" in message


async def test_clients_certificate_without_its_key_is_reported(tmp_path: Path) -> None:
    async with server(_tls(tmp_path)) as address:
        certificate, _ = _certificate(tmp_path)
        message = await _connection_error(
            tmp_path, {"address": address, "tls": {"clientCertFile": str(certificate)}}
        )
    assert message.startswith("temporal.tls: ")
    assert f"connection to {address}" in message
    assert "clientKeyFile" in message


async def test_server_that_requires_tls_is_reported(tmp_path: Path) -> None:
    async with server(_tls(tmp_path)) as address:
        message = await _connection_error(tmp_path, {"address": address})
    assert message.startswith(f"temporal.tls: {address} ")
    assert "`tls: {}`" in message


async def test_server_without_tls_is_reported(tmp_path: Path) -> None:
    async with server() as address:
        message = await _connection_error(tmp_path, {"address": address, "apiKey": "secret"})
    assert message.startswith(f"temporal.tls: {address} does not use TLS; ")
    assert "secret" not in message


async def test_unreachable_server_is_reported(closed_address: str, tmp_path: Path) -> None:
    message = await _connection_error(tmp_path, {"address": closed_address})
    assert message.startswith("temporal.address: ")
    assert closed_address in message


# --- TLS by default -------------------------------------------------------------------------------


@pytest.mark.parametrize("address", ["temporal.example:7233", "192.0.2.1:7233", "127.example:7233"])
async def test_plain_connection_to_another_host_needs_a_setting(address, tmp_path, monkeypatch) -> None:
    attempts = []

    async def record(settings):
        attempts.append((settings.target_host, settings.tls))
        return SimpleNamespace(workflow_service=None)

    monkeypatch.setattr(ServiceClient, "connect", record)
    for open_connection in (connect, connect_service):
        with pytest.raises(InvalidInput, match=r"^temporal\.tls: .*TEMPORAL_TLS=false"):
            await open_connection(config(tmp_path, {"address": address}))
    await connect_service(config(tmp_path, {"address": address}, TEMPORAL_TLS="false"))
    assert attempts == [(address, False)]


def test_compose_certificate_is_sent_only_to_the_compose_server(tmp_path: Path) -> None:
    key = (generate_certificates(tmp_path) / "client.key").read_bytes()
    for section in (None, {"address": "127.0.0.1:7233", "namespace": "own"}):
        assert connect_settings(config(tmp_path, section))["tls"].client_private_key == key
    for section in ({"address": "localhost:7234"}, {"address": "other:7233"}):
        assert not connect_settings(config(tmp_path, section)).get("tls")
    assert connect_settings(config(tmp_path, TEMPORAL_TLS="false"))["tls"] is False
    assert compose_warnings(tmp_path / "config", {}) == []

    (tmp_path / "temporal/client.toml").write_text('client_key_data = "secret')
    with pytest.raises(InvalidInput, match=r"client\.toml: cannot be read") as refused:
        connect_settings(config(tmp_path))
    assert "secret" not in str(refused.value)


async def test_compose_certificate_warns_before_it_expires_and_has_no_plain_fallback(tmp_path: Path) -> None:
    folder = generate_certificates(tmp_path, days=100)
    (warning,) = compose_warnings(tmp_path / "config", {})
    assert "deploy/compose-env.sh" in warning
    assert warning in config(tmp_path).warnings()
    async with server() as address:
        move_server(folder, address)
        message = await _connection_error(tmp_path, {"address": address})
    assert message.startswith(f"temporal.tls: {address} does not use TLS; for the compose deployment, run ")
