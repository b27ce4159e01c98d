"""Lists and watches one cluster's objects, from the API server's cache.

Asynchronous, unlike `ClusterApi`: a worker watches a thousand clusters without a thread for each. The
Kubernetes package's own `Watch` opens a second client for each watch, reconnects without a delay and does not
limit what it reads, so only its client is used. Whole objects are read as a streaming list if the server
supports it, which saves the server memory. The rows of a table are small, and always use a plain list.
"""

import asyncio
import json
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from wdrip.clients.kubernetes import api as kubernetes
from wdrip.clients.kubernetes import transport
from wdrip.errors import TemporaryError
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle

if TYPE_CHECKING:
    from aiohttp import ClientResponse
    from kubernetes.aio.client import ApiClient

Json = dict[str, Any]


REACH_SECONDS = 5
"""Time limit of the health check, and of establishing a connection."""

LIST_SECONDS = 15
"""Time limit of a list, and until a watch begins."""

STREAMING_LIST_SECONDS = 5
"""Time limit of a streaming list: a server that treats it as a normal watch never marks it as complete."""

WATCH_SECONDS = 120
"""The server ends a watch after this time. It sends a bookmark two seconds earlier; older versions send no
others."""

MAX_WATCH_SECONDS = WATCH_SECONDS + 30
"""A watch that the server has not ended by then counts as broken, even if it still sends data."""

MAX_BYTES = 32 * 2**20
"""Limit of one list: 50,000 Nodes as a table. Once parsed, it may take 25 times as much memory."""

MAX_EVENT_BYTES = 4 * 2**20
"""Limit of one event. etcd accepts objects of up to 1.5 MB."""


class StreamProblem(StrEnum):
    """Why a stream is not up to date. No problem is final: the stream is always opened again."""

    UNREACHABLE = "Unreachable"
    """No connection, or it broke."""
    NOT_RESPONDING = "Silent"
    """The server accepts connections but does not respond."""
    UNTRUSTED = "Untrusted"
    """The server's certificate is not signed by the cluster's CA."""
    REFUSED = "Refused"
    """The server does not accept wdrip's certificate or the request."""
    THROTTLED = "Throttled"
    """The server asks for a pause."""
    FAILING = "Failing"
    """The server reports an error of its own, e.g. because it has lost etcd."""
    UNREADABLE = "Unreadable"
    """The response is not a valid API server response."""
    FLOODED = "Flooded"
    """Too many events to process. The objects are listed periodically instead."""
    NOT_SERVED = "NotServed"
    """The server does not know this kind of object."""
    EXPIRED = "Expired"
    """The server no longer has the resourceVersion from which to continue."""


class StreamError(TemporaryError):
    """A stream ended, or did not begin."""

    def __init__(self, problem: StreamProblem, detail: str, retry_after: float | None = None) -> None:
        super().__init__(f"{problem}: {detail}"[:300], retry_after)
        self.problem = problem


@dataclass(frozen=True)
class Kind:
    """A kind of object to watch."""

    path: str
    selector: str = ""
    table: bool = False
    """Read rows as `kubectl get` shows them, not the kilobytes of each Node's status."""

    @property
    def may_be_unknown(self) -> bool:
        """True if the server may not know the kind: wdrip's CRDs can be deleted."""
        return self.path.startswith("/apis/")


MASTER_SETS = Kind(kubernetes.MASTER_SETS)
NODE_POOLS = Kind(kubernetes.NODE_POOLS)
NODES = Kind(kubernetes.NODES, table=True)
PODS = Kind(kubernetes.PODS)
PENDING_PODS = Kind(kubernetes.PODS, selector="fieldSelector=status.phase%3DPending")
"""The pods that wait for a Node, and those that have one but have not started yet."""


@dataclass(frozen=True)
class WatchedObject:
    name: str
    """With its namespace, where it has one."""
    version: str
    """The resourceVersion from which a watch can continue."""
    item: Json | None
    """None if it was deleted. For a Node only `status`, e.g. `NotReady,SchedulingDisabled`."""


class ClusterStream:
    """An asynchronous session with one API server. Raises only StreamError."""

    def __init__(self, api: "ApiClient") -> None:
        self._api = api
        self._has_streaming_lists = True

    @classmethod
    @asynccontextmanager
    async def open(cls, server: str, bundle: SecretsBundle) -> AsyncIterator["ClusterStream"]:
        """Open a session with the API server at the URL `server`, as a cluster administrator."""
        from kubernetes.aio.client import ApiClient, Configuration

        pair = pki.issue_session(bundle.cluster_ca, transport.SESSION, transport.ADMINISTRATORS)
        # The certificate is read from files, when the client is made.
        with tempfile.TemporaryDirectory(prefix="wdrip-") as folder:
            configuration = Configuration(
                host=server,
                proxy=_find_proxy(server),
                ca_cert_data=bundle.ca_bundle,
                cert_file=transport.write_secret(folder, "client.crt", pair.certificate),
                key_file=transport.write_secret(folder, "client.key", pair.key),
                # With trust_env, each request would read the environment and ~/.netrc in a busy thread pool.
                client_session_kwargs={"read_bufsize": 2**16, "trust_env": False},
            )
            # For a CA without a key identifier, as in `ApiTransport.open`.
            configuration.disable_strict_ssl_verification = True
            api = ApiClient(configuration)
        async with api:
            yield cls(api)

    async def check_health(self) -> None:
        """Raise StreamError unless the server can read from etcd. Without etcd it still serves its cache."""
        async with self._request(kubernetes.ETCD_CHECK, REACH_SECONDS) as response:
            text = await _read_body(response)
            with reject_malformed():
                # Another service may be listening there, e.g. one that returns a login page.
                if text != b"ok":
                    # `reject_malformed` converts this to a StreamError.
                    raise ValueError(kubernetes.ETCD_CHECK)

    async def get(self, path: str) -> Json:
        """Read one object. A failure closes the connection, so the next call may reach another master."""
        async with self._request(path, REACH_SECONDS) as response:
            text = await _read_body(response)
            with reject_malformed():
                # `items` fails unless the JSON is an object; `dict` alone would accept a list of pairs.
                return dict(json.loads(text).items())

    async def read(self, kind: Kind) -> tuple[list[WatchedObject], str]:
        """Return all objects from the server's cache, and the resourceVersion from which to watch."""
        if self._has_streaming_lists and not kind.table:
            try:
                return await self._stream_list(kind)
            except StreamError as error:
                # A list would get the same answer.
                if error.problem in (StreamProblem.THROTTLED, StreamProblem.NOT_SERVED):
                    raise
                self._has_streaming_lists = False
        return await self._list(kind)

    async def _stream_list(self, kind: Kind) -> tuple[list[WatchedObject], str]:
        """List by a watch that starts with all objects, and close it at the bookmark that follows them."""
        query = (
            "watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
            f"&timeoutSeconds={STREAMING_LIST_SECONDS}&resourceVersion=0"
        )
        objects, size = dict[str, WatchedObject](), 0
        async with self._request(_query_prefix(kind) + query, STREAMING_LIST_SECONDS, kind) as response:
            async for line in _read_lines(response):
                size += len(line)
                if size > MAX_BYTES:
                    break
                with reject_malformed():
                    event_type, body = _parse_event(line)
                    metadata = body["metadata"]
                    if event_type != "BOOKMARK":
                        update = _from_object(body, event_type == "DELETED")
                        objects[update.name] = update
                    elif metadata.get("annotations", {}).get("k8s.io/initial-events-end") == "true":
                        existing = [watched for watched in objects.values() if watched.item is not None]
                        return existing, str(metadata["resourceVersion"])
        raise StreamError(StreamProblem.UNREADABLE, "a streaming list that is not complete")

    async def _list(self, kind: Kind) -> tuple[list[WatchedObject], str]:
        """Return all objects and their resourceVersion, from one plain list request."""
        async with self._request(f"{_query_prefix(kind)}resourceVersion=0", LIST_SECONDS, kind) as response:
            text = await _read_body(response)
            with reject_malformed():
                body = json.loads(text)
                version = str(body["metadata"]["resourceVersion"])
                if kind.table:
                    return [_from_row(row, version) for row in body["rows"] or ()], version
                return [_from_object(item) for item in body["items"] or ()], version

    async def watch(self, kind: Kind, version: str) -> AsyncGenerator[WatchedObject | str, None]:
        """Yield the changes after `version` and each bookmark's version, until the server ends the watch."""
        query = f"watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={version}"
        async with self._request(_query_prefix(kind) + query, LIST_SECONDS, kind, endless=True) as response:
            async for line in _read_lines(response):
                with reject_malformed():
                    event_type, body = _parse_event(line)
                    if event_type == "BOOKMARK":
                        update: WatchedObject | str = str(body["metadata"]["resourceVersion"])
                    elif kind.table:
                        (row,) = body["rows"]
                        update = _from_row(
                            row, str(body["metadata"]["resourceVersion"]), event_type == "DELETED"
                        )
                    else:
                        update = _from_object(body, event_type == "DELETED")
                yield update

    @asynccontextmanager
    async def _request(
        self, path: str, seconds: float, kind: Kind | None = None, *, endless: bool = False
    ) -> AsyncIterator["ClientResponse"]:
        """Send a GET request and yield the response with status 200, before its body is read.

        `seconds` limits the whole context. With `endless`, it limits the time until the response starts, and
        MAX_WATCH_SECONDS applies after that.
        """
        from aiohttp import ClientTimeout

        accept = transport.TABLE if kind and kind.table else "application/json"
        limits: Any = ClientTimeout(total=None, sock_connect=REACH_SECONDS)
        with _translate_errors():
            async with asyncio.timeout(seconds) as limit:
                reply = await self._api.call_api(
                    "GET",
                    self._api.configuration.host + path,
                    header_params={"Accept": accept, "Accept-Encoding": "gzip"},
                    _request_timeout=limits,
                )
                response: ClientResponse = reply.response
                try:
                    if response.status != 200:
                        raise await _error_from_response(response, kind)
                    if endless:
                        limit.reschedule(asyncio.get_running_loop().time() + MAX_WATCH_SECONDS)
                    yield response
                finally:
                    response.close()


Connect = Callable[[], AbstractAsyncContextManager[ClusterStream]]
"""Opens a session with the cluster's API server."""


def _find_proxy(server: str) -> str | None:
    """Return the proxy for the server according to HTTPS_PROXY and NO_PROXY."""
    return None if proxy_bypass(urlsplit(server).netloc) else getproxies().get("https")


def _query_prefix(kind: Kind) -> str:
    """Return the kind's path and the start of a query, to which parameters can be appended."""
    columns = "includeObject=None&" if kind.table else ""
    selector = f"{kind.selector}&" if kind.selector else ""
    return f"{kind.path}?{columns}{selector}"


def _parse_event(line: bytes) -> tuple[str, Json]:
    """Return the event's type and object. Raises StreamError for an ERROR event."""
    event = json.loads(line)
    event_type, body = event["type"], event["object"]
    if event_type == "ERROR":
        raise _error_from_status(body["code"], body.get("message") or "")
    return event_type, body


def _from_object(item: Json, gone: bool = False) -> WatchedObject:
    metadata = item["metadata"]
    name = "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
    return WatchedObject(name, str(metadata["resourceVersion"]), None if gone else item)


def _from_row(row: Json, version: str, gone: bool = False) -> WatchedObject:
    """Convert a row of a Node table. Name and status are the first columns in every version."""
    name, status = row["cells"][:2]
    return WatchedObject(str(name), version, None if gone else {"status": str(status)})


async def _read_body(response: "ClientResponse") -> bytes:
    parts, size = list[bytes](), 0
    async for part in response.content.iter_any():
        size += len(part)
        if size > MAX_BYTES:
            raise StreamError(StreamProblem.UNREADABLE, f"a response of more than {MAX_BYTES} bytes")
        parts.append(part)
    return b"".join(parts)


async def _read_lines(response: "ClientResponse") -> AsyncIterator[bytes]:
    rest = b""
    async for part in response.content.iter_any():
        *lines, rest = (rest + part).split(b"\n")
        for line in filter(None, lines):
            yield line
        if len(rest) > MAX_EVENT_BYTES:
            raise StreamError(StreamProblem.UNREADABLE, f"an event of more than {MAX_EVENT_BYTES} bytes")
        # Yield to the event loop, so that a server that never stops sending does not starve other streams.
        await asyncio.sleep(0)


async def _error_from_response(response: "ClientResponse", kind: Kind | None) -> StreamError:
    """Convert an HTTP error response to a StreamError. kind: what was listed or watched, if anything."""
    retry_after = response.headers.get("Retry-After", "")
    text = (await response.content.read(300)).decode(errors="replace")
    may_be_unknown = kind is not None and kind.may_be_unknown
    # 404 is expected only for a kind whose CRD may be missing, and 410 only for a list or watch.
    if (response.status == 404 and not may_be_unknown) or (response.status == 410 and kind is None):
        return StreamError(StreamProblem.UNREADABLE, f"{response.status} {text}")
    # API servers send seconds. A date, which others may send, would depend on two clocks.
    return _error_from_status(response.status, text, float(retry_after) if retry_after.isdecimal() else None)


def _error_from_status(status: int, text: str, retry_after: float | None = None) -> StreamError:
    problems = {404: StreamProblem.NOT_SERVED, 410: StreamProblem.EXPIRED, 429: StreamProblem.THROTTLED}
    default = StreamProblem.FAILING if status >= 500 else StreamProblem.REFUSED
    return StreamError(problems.get(status, default), f"{status} {text}", retry_after)


@contextmanager
def reject_malformed() -> Iterator[None]:
    """Convert errors from parsing a response to StreamError, without its content, which may be secret."""
    try:
        yield
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError) as error:
        message = f"not a valid API server response ({type(error).__name__})"
        raise StreamError(StreamProblem.UNREADABLE, message) from None


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert the HTTP client's exceptions to StreamError."""
    import ssl

    from aiohttp import ClientConnectorCertificateError, ClientError, ClientResponseError, ClientSSLError

    try:
        yield
    except (ClientConnectorCertificateError, ClientSSLError, ssl.SSLError) as error:
        raise StreamError(StreamProblem.UNTRUSTED, str(error)) from None
    except ClientResponseError as error:
        raise StreamError(StreamProblem.UNREADABLE, str(error)) from None
    except TimeoutError:
        raise StreamError(StreamProblem.NOT_RESPONDING, "no answer in time") from None
    except (ClientError, OSError) as error:
        raise StreamError(StreamProblem.UNREACHABLE, str(error) or type(error).__name__) from None
