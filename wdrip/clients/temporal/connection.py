"""The connection to the Temporal server, the same for commands and workers.

What names the server, the first that does: Temporal's own environment variables, a profile of its
`temporal.toml` that $TEMPORAL_PROFILE or $TEMPORAL_CONFIG_FILE chooses, the section `temporal` of wdrip's
configuration, the default profile of `temporal.toml`.
"""

import asyncio
import re
import socket
from collections.abc import Coroutine, Mapping
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest
from temporalio.envconfig import ClientConfig
from temporalio.service import ConnectConfig, RPCError, RPCStatusCode, ServiceClient, TLSConfig

from wdrip.clients.temporal.workflow_service import HasService, Service
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.cluster.owner import Owner
from wdrip.models.config.provider import Temporal, WdripConfig
from wdrip.planning.ownership import has_address

if TYPE_CHECKING:
    from temporalio.client import Client

_Connection = TypeVar("_Connection")

_CONNECT_SECONDS = 10
_CHOOSES_A_PROFILE = ("TEMPORAL_PROFILE", "TEMPORAL_CONFIG_FILE")
_REFUSED = re.compile(r"code: (?:Unauthenticated|PermissionDenied), message: \"(?P<why>[^\"]*)\"")
_NO_TLS_THERE = "InvalidMessage(InvalidContentType)"
_BAD_TLS = re.compile(
    r"InvalidCertificate\((?P<why>.*?)\) }|AlertReceived\((?P<alert>\w+)\)"
    r"|[Cc]ertificate|[Cc]lient cert|PrivateKey|TLS"
)
_CUT_OFF = re.compile(r"broken ?pipe|connection ?reset|stream closed|h2 protocol error", re.IGNORECASE)


async def connect(config: WdripConfig, **more: Any) -> "Client":
    """A client for the Temporal server. more: further arguments of `Client.connect`.

    It asks, also workers of other versions. A worker gives its own `data_converter`: what it does not know of
    a request must not be ignored.

    Raises InvalidInput, which names what of the configuration to look at, when the server does not answer,
    refuses the API key or the certificates, or a file of theirs cannot be read.
    """
    from temporalio.client import Client

    from wdrip.clients.temporal.data_converter import answers_converter

    settings = {**connect_settings(config), "data_converter": answers_converter, **more}
    return await _connected(Client.connect(**settings), settings)


async def connect_service(config: WdripConfig) -> Service:
    """The server's own calls, for questions only: the SDK's client takes long to import.

    Raises InvalidInput as `connect`.
    """
    settings = connect_settings(config)
    namespace = settings["namespace"]
    connection = {name: value for name, value in settings.items() if name != "namespace"}
    client = await _connected(ServiceClient.connect(ConnectConfig(**connection)), settings)
    return Service(namespace, client.workflow_service)


async def _connected(attempt: Coroutine[Any, Any, _Connection], settings: Mapping[str, Any]) -> _Connection:
    try:
        return await asyncio.wait_for(attempt, _CONNECT_SECONDS)
    except (RuntimeError, ValueError, TimeoutError) as error:
        raise _in_words(str(error), settings["target_host"], tls=bool(settings.get("tls"))) from error


def connect_settings(config: WdripConfig) -> dict[str, Any]:
    """Arguments of `Client.connect`. Raises InvalidInput when a file of them cannot be read."""
    environment = config.environment
    own = _settings_of(config.file.temporal)
    ambient = _profile(environment)
    if any(environment.get(name) for name in _CHOOSES_A_PROFILE):
        found = {**own, **ambient}
    else:
        found = {**ambient, **own, **_profile(environment, disable_file=True)}
    defaults = Temporal()
    return {"target_host": defaults.address, "namespace": defaults.namespace, **found}


def installation(config: WdripConfig) -> str:
    """Where the workflows of this configuration run, e.g. `default at 127.0.0.1:7233 on host-1`.

    A server's address is the same after its database was lost; one of this machine needs the machine's name.
    """
    settings = connect_settings(config)
    target = str(settings["target_host"])
    host = target.rpartition(":")[0]
    here = f" on {socket.gethostname()}" if host == "localhost" or host.startswith("127.") else ""
    return f"{settings['namespace']} at {target}{here}"


async def namespace_id(service: HasService) -> str:
    """Temporal's id of the namespace; empty if this client may not read it.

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
    """True if the configuration's Temporal namespace may adopt the owner's cluster without a takeover.

    Blocks: call it in a thread. Raises WdripError when Temporal has to be asked and does not answer.
    """

    async def ask() -> str:
        return await namespace_id(await connect_service(config))

    if has_address(owner, installation(config)):
        return True
    return bool(owner.namespace_id) and owner.namespace_id == asyncio.run(ask())


def _profile(environment: Mapping[str, str], *, disable_file: bool = False) -> dict[str, Any]:
    try:
        found = ClientConfig.load_client_connect_config(
            disable_file=disable_file, override_env_vars=dict(environment)
        )
    except (RuntimeError, ValueError) as error:
        remedy = "fix the file, or choose another with TEMPORAL_CONFIG_FILE and TEMPORAL_PROFILE"
        raise InvalidInput("temporal.toml", str(error).splitlines()[0], remedy) from None
    return dict(found)


def _settings_of(section: Temporal) -> dict[str, Any]:
    """What the section says, and nothing of what it leaves out."""
    found: dict[str, Any] = {}
    if "address" in section.model_fields_set:
        found["target_host"] = section.address
    if "namespace" in section.model_fields_set:
        found["namespace"] = section.namespace
    if section.api_key is not None:
        found |= {"api_key": section.api_key.get_secret_value(), "tls": True}
    if section.tls is not None:
        tls = section.tls
        found["tls"] = TLSConfig(
            server_root_ca_cert=_content("serverCaFile", tls.server_ca_file),
            domain=tls.server_name,
            client_cert=_content("clientCertFile", tls.client_cert_file),
            client_private_key=_content("clientKeyFile", tls.client_key_file),
        )
    return found


def _content(field: str, path: str | None) -> bytes | None:
    if path is None:
        return None
    try:
        return Path(path).expanduser().read_bytes()
    except OSError as error:
        problem = f"{path} cannot be read ({error.strerror})"
        raise InvalidInput(f"temporal.tls.{field}", problem, "name a PEM file") from error


def _in_words(said: str, target: str, *, tls: bool) -> InvalidInput:
    if refused := _REFUSED.search(said):
        return InvalidInput(
            "temporal.apiKey",
            f"{target} refuses it ({refused['why'].rstrip('.')})",
            "write a valid one there or in TEMPORAL_API_KEY, and the namespace that it is for",
        )
    if _NO_TLS_THERE in said:
        return InvalidInput(
            "temporal.tls",
            f"{target} does not speak TLS",
            "leave `tls` and `apiKey` out, or name a TLS port",
        )
    if found := _BAD_TLS.search(said):
        why = found["why"] or found["alert"] or said.rpartition(": ")[2]
        return InvalidInput(
            "temporal.tls",
            f"no TLS connection to {target}: {why}",
            "look at `serverCaFile`, `serverName`, `clientCertFile` and `clientKeyFile`",
        )
    if _CUT_OFF.search(said) and not tls:
        return InvalidInput(
            "temporal.tls",
            f"{target} ends a connection without TLS",
            "add `tls: {}` or an `apiKey`, or name another port",
        )
    return InvalidInput(
        "temporal.address",
        f"no Temporal server answers at {target}",
        "start one (`wdrip up` for the local stack), or write its address there or in TEMPORAL_ADDRESS",
    )
