"""The connection to the Temporal server, for both commands and workers.

Settings are taken in this order of precedence: Temporal's environment variables; the profile of
`temporal.toml` that $TEMPORAL_PROFILE or $TEMPORAL_CONFIG_FILE selects; the section `temporal` of wdrip's
configuration; the default profile of `temporal.toml`. If none of them mentions TLS, the server of
docker-compose.yml gets its client certificate, and only a server on this host gets a plain connection.
"""

import asyncio
import ipaddress
import re
import socket
from collections.abc import Coroutine, Mapping
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from pydantic import BaseModel
from temporalio.api.common.v1 import Payload
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest
from temporalio.contrib.pydantic import PydanticJSONPlainPayloadConverter, pydantic_data_converter
from temporalio.converter import CompositePayloadConverter, DefaultPayloadConverter
from temporalio.envconfig import ClientConfig
from temporalio.service import ConnectConfig, RPCError, RPCStatusCode, ServiceClient, TLSConfig

from wdrip.clients.temporal.workflow_service import HasService, Service
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.base.answer import read_answer
from wdrip.models.cluster.owner import Owner
from wdrip.models.config.compose_tls import RENEWAL, find_compose_profile
from wdrip.models.config.config_file import Temporal
from wdrip.models.config.local_stack import up_command
from wdrip.models.config.provider import WdripConfig
from wdrip.planning.ownership import has_address

if TYPE_CHECKING:
    from temporalio.client import Client

_Connection = TypeVar("_Connection")

_CONNECT_SECONDS = 10
_PROFILE_VARIABLES = ("TEMPORAL_PROFILE", "TEMPORAL_CONFIG_FILE")
_REFUSED = re.compile(r"code: (?:Unauthenticated|PermissionDenied), message: \"(?P<why>[^\"]*)\"")
_SERVER_WITHOUT_TLS = "InvalidMessage(InvalidContentType)"
_BAD_TLS = re.compile(
    r"InvalidCertificate\((?P<why>.*?)\) }|AlertReceived\((?P<alert>\w+)\)"
    r"|[Cc]ertificate|[Cc]lient cert|PrivateKey|TLS"
)
_CONNECTION_CLOSED = re.compile(
    r"broken ?pipe|connection ?reset|(connection|stream) closed|h2 protocol error", re.IGNORECASE
)


async def connect(config: WdripConfig, **options: Any) -> "Client":
    """Connect to the Temporal server. `options` are passed to `Client.connect`.

    The default data converter explains a response that it cannot parse. A worker passes its own.

    Raises InvalidInput that names the setting to check if the server is unreachable, rejects the API key or
    the certificates, or if a certificate file cannot be read.
    """
    from temporalio.client import Client

    settings = {**_secure_settings(config), "data_converter": answers_converter, **options}
    return await _await_connection(Client.connect(**settings), settings, config)


async def connect_service(config: WdripConfig) -> Service:
    """Connect to the raw gRPC service for read-only calls. This avoids the slow import of the SDK's client.

    Raises InvalidInput like `connect`.
    """
    settings = _secure_settings(config)
    namespace = settings["namespace"]
    connection = {name: value for name, value in settings.items() if name != "namespace"}
    client = await _await_connection(ServiceClient.connect(ConnectConfig(**connection)), settings, config)
    return Service(namespace, client.workflow_service)


async def _await_connection(
    attempt: Coroutine[Any, Any, _Connection], settings: Mapping[str, Any], config: WdripConfig
) -> _Connection:
    try:
        return await asyncio.wait_for(attempt, _CONNECT_SECONDS)
    except (RuntimeError, ValueError, TimeoutError) as error:
        target, tls = settings["target_host"], settings.get("tls")
        explained = _explain_connection_error(str(error), target, tls=bool(tls), config=config)
        if explained.field == "temporal.tls" and tls and tls == _find_compose_tls(config, target):
            # There is no fallback to a plain connection: any user of this host can listen on a free port.
            remedy = f"for the compose deployment, {RENEWAL}; for another server, set `temporal.tls` or "
            explained = InvalidInput(explained.field, explained.problem, f"{remedy}TEMPORAL_TLS=false")
        raise explained from error


def connect_settings(config: WdripConfig) -> dict[str, Any]:
    """Return the arguments for `Client.connect`. Raises InvalidInput if a file cannot be read."""
    environment = config.environment
    section = _section_settings(config)
    profile = _load_profile(environment)
    # Environment variables always win. A profile overrides wdrip's section only if a variable selects it.
    if any(environment.get(name) for name in _PROFILE_VARIABLES):
        settings = {**section, **profile}
    else:
        variables_only = _load_profile(environment, disable_file=True)
        settings = {**profile, **section, **variables_only}
    defaults = Temporal()
    settings = {"target_host": defaults.address, "namespace": defaults.namespace, **settings}
    if "tls" not in settings and (compose := _find_compose_tls(config, settings["target_host"])):
        settings["tls"] = compose
    return settings


def _secure_settings(config: WdripConfig) -> dict[str, Any]:
    """Like `connect_settings`, but raises InvalidInput for a plain connection that nobody has asked for."""
    settings = connect_settings(config)
    if "tls" not in settings and not _is_loopback(target := settings["target_host"]):
        raise InvalidInput(
            "temporal.tls",
            f"is not set, so requests to {target} would cross the network without encryption",
            "add `tls` or an `apiKey`; for a server without TLS, set TEMPORAL_TLS=false",
        )
    return settings


def _is_loopback(target: str) -> bool:
    host = re.sub(r":\d+$", "", target).strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def _find_compose_tls(config: WdripConfig, target: str) -> TLSConfig | None:
    """Return the certificates of the compose deployment, if it exists and `target` is its address."""
    if not (path := find_compose_profile(config.path, config.environment)):
        return None
    profile = _load_compose_profile(path)
    own = str(profile.get("target_host"))
    is_local = _is_loopback(own) and _is_loopback(target)
    is_own = own == target or (is_local and own.rpartition(":")[2] == target.rpartition(":")[2])
    return profile.get("tls") if is_own else None


def _load_compose_profile(path: Path) -> dict[str, Any]:
    try:
        return dict(ClientConfig.load_client_connect_config(config_file=str(path), disable_env=True))
    except (OSError, RuntimeError, ValueError):
        # The parser's message can quote a line of the key.
        remedy = f"run wdrip as its owner; if it is damaged, delete it, {RENEWAL}"
        raise InvalidInput(str(path), "cannot be read as a profile of Temporal", remedy) from None


def installation(config: WdripConfig) -> str:
    """Describe where this configuration's workflows run, e.g. `default at 127.0.0.1:7233 on host-1`.

    The address stays the same if the server's database is lost. A local address is qualified by the host
    name.
    """
    settings = connect_settings(config)
    target = str(settings["target_host"])
    host = target.rpartition(":")[0]
    host_suffix = f" on {socket.gethostname()}" if host == "localhost" or host.startswith("127.") else ""
    return f"{settings['namespace']} at {target}{host_suffix}"


async def namespace_id(service: HasService) -> str:
    """Return Temporal's ID of the namespace; empty if this client may not read it.

    Raises TemporaryError when the server does not answer.
    """
    request = DescribeNamespaceRequest(namespace=service.namespace)
    try:
        answer = await service.workflow_service.describe_namespace(
            request, retry=True, timeout=timedelta(seconds=_CONNECT_SECONDS)
        )
    except RPCError as error:
        if error.status in (RPCStatusCode.PERMISSION_DENIED, RPCStatusCode.UNIMPLEMENTED):
            return ""
        raise TemporaryError(
            f"the id of namespace {service.namespace} is unknown: {error.message}"
        ) from error
    return answer.namespace_info.id


def is_this_installation(config: WdripConfig, owner: Owner) -> bool:
    """True if `owner` is this Temporal namespace, which may then adopt the cluster without a takeover.

    Blocks: call it in a thread. Raises WdripError when Temporal has to be asked and does not answer.
    """

    async def read_namespace_id() -> str:
        return await namespace_id(await connect_service(config))

    if has_address(owner, installation(config)):
        return True
    return bool(owner.namespace_id) and owner.namespace_id == asyncio.run(read_namespace_id())


def _load_profile(environment: Mapping[str, str], *, disable_file: bool = False) -> dict[str, Any]:
    """Return the settings of `temporal.toml`, overridden by Temporal's environment variables."""
    try:
        settings = ClientConfig.load_client_connect_config(
            disable_file=disable_file, override_env_vars=dict(environment)
        )
    except (RuntimeError, ValueError) as error:
        remedy = "fix the file, or choose another with TEMPORAL_CONFIG_FILE and TEMPORAL_PROFILE"
        raise InvalidInput("temporal.toml", str(error).splitlines()[0], remedy) from None
    return dict(settings)


def _section_settings(config: WdripConfig) -> dict[str, Any]:
    """Return the connection settings that the configuration's `temporal` section sets explicitly."""
    config.require_usable("temporal")
    section = config.file.temporal
    settings: dict[str, Any] = {}
    if "address" in section.model_fields_set:
        settings["target_host"] = section.address
    if "namespace" in section.model_fields_set:
        settings["namespace"] = section.namespace
    if section.api_key is not None:
        settings |= {"api_key": section.api_key.get_secret_value(), "tls": True}
    if section.tls is not None:
        tls = section.tls
        settings["tls"] = TLSConfig(
            server_root_ca_cert=_read_pem_file(config, "serverCaFile", tls.server_ca_file),
            domain=tls.server_name,
            client_cert=_read_pem_file(config, "clientCertFile", tls.client_cert_file),
            client_private_key=_read_pem_file(config, "clientKeyFile", tls.client_key_file),
        )
    return settings


def _read_pem_file(config: WdripConfig, field: str, path: str | None) -> bytes | None:
    if path is None:
        return None
    try:
        return config.resolve_path(f"temporal.tls.{field}", path).read_bytes()
    except OSError as error:
        problem = f"{path} cannot be read ({error.strerror})"
        raise InvalidInput(f"temporal.tls.{field}", problem, "name a PEM file") from error


def _explain_connection_error(
    message: str, target: str, *, tls: bool, config: WdripConfig | None = None
) -> InvalidInput:
    if refused := _REFUSED.search(message):
        return InvalidInput(
            "temporal.apiKey",
            f"{target} refuses the API key ({refused['why'].rstrip('.')})",
            "set a valid key in this field or in TEMPORAL_API_KEY, and use the key's namespace",
        )
    if _SERVER_WITHOUT_TLS in message:
        return InvalidInput(
            "temporal.tls",
            f"{target} does not use TLS",
            "leave `tls` and `apiKey` out, or name a TLS port",
        )
    if tls_error := _BAD_TLS.search(message):
        why = tls_error["why"] or tls_error["alert"] or message.rpartition(": ")[2]
        return InvalidInput(
            "temporal.tls",
            f"no TLS connection to {target}: {why}",
            "check `serverCaFile`, `serverName`, `clientCertFile` and `clientKeyFile`",
        )
    if _CONNECTION_CLOSED.search(message) and not tls:
        return InvalidInput(
            "temporal.tls",
            f"{target} closes connections that do not use TLS",
            "add `tls: {}` or an `apiKey`, or name another port; the compose deployment needs its owner's "
            "~/.wdrip/temporal/client.toml",
        )
    return InvalidInput(
        "temporal.address",
        f"no Temporal server answers at {target}",
        f"start one (`{up_command(config)}` for the local stack), or set its address in this field or in "
        "TEMPORAL_ADDRESS",
    )


class _Json(PydanticJSONPlainPayloadConverter):
    """Decodes models, and names the remedy if a worker of another version has sent an invalid one."""

    def from_payload(self, payload: Payload, type_hint: type | None = None) -> Any:
        if isinstance(type_hint, type) and issubclass(type_hint, BaseModel):
            return read_answer(type_hint, payload.data)
        return super().from_payload(payload, type_hint)


class _Converter(CompositePayloadConverter):
    """The SDK's default converters, with `_Json` in place of the one for JSON."""

    def __init__(self) -> None:
        json = _Json()
        others = DefaultPayloadConverter.default_encoding_payload_converters
        super().__init__(
            *(json if converter.encoding == json.encoding else converter for converter in others)
        )


answers_converter = replace(pydantic_data_converter, payload_converter_class=_Converter)
