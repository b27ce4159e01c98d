"""One cluster's objects as streams: listed from the API server's cache, then watched.

Asynchronous, unlike `wdrip.clients.kubernetes.api`: a worker follows a thousand clusters without a thread each.
The Kubernetes package's own `Watch` opens a second client for each watch, connects again without a pause and
does not bound what it reads, so only its client is used. Whole objects are read as a streaming list where
the server has them, which saves it memory; the rows of a table are small, and always listed.
"""

import asyncio
import json
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from wdrip.clients.kubernetes import api as kubernetes
from wdrip.errors import TemporaryError
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle

if TYPE_CHECKING:
    from aiohttp import ClientResponse
    from kubernetes.aio.client import ApiClient

Json = dict[str, Any]

ETCD_CHECK = kubernetes.ETCD_CHECK

REACH_SECONDS = 5
"""Time limit of the check of etcd, and of a connection."""

LIST_SECONDS = 15
"""Time limit of a list, and until a watch begins."""

STREAMING_LIST_SECONDS = 5
"""Time limit of a streaming list: a server that takes it for a usual watch never says that it is complete."""

WATCH_SECONDS = 120
"""After this time the server ends a watch. Two seconds before it sends a bookmark: older versions send no
others."""

LONGEST_WATCH_SECONDS = WATCH_SECONDS + 30
"""A watch that the server has not ended by then is dead, also one that still sends something."""

MOST_BYTES = 32 * 2**20
"""Of one list: 50,000 Nodes as a table. Parsed, it may take 25 times as much."""

MOST_EVENT_BYTES = 4 * 2**20
"""Of one event: etcd takes objects of up to 1.5 MB."""


class StreamProblem(StrEnum):
    """Why a stream is not current. None is final: the stream is opened again."""

    UNREACHABLE = "Unreachable"
    """No connection, or it broke."""
    NOT_RESPONDING = "Silent"
    """The server accepts connections and does not answer."""
    UNTRUSTED = "Untrusted"
    """Who answers has no certificate of the cluster's authority."""
    REFUSED = "Refused"
    """The server does not accept wdrip's certificate or the request."""
    THROTTLED = "Throttled"
    """The server asks for a pause."""
    FAILING = "Failing"
    """The server answers that it is not well, e.g. because it has lost etcd."""
    UNREADABLE = "Unreadable"
    """What the server sends is not what an API server sends."""
    FLOODED = "Flooded"
    """More events than anybody can follow: the objects are listed from time to time instead."""
    NOT_SERVED = "NotServed"
    """The server does not know this kind of object."""
    EXPIRED = "Expired"
    """The server no longer knows the version from which to go on."""


class StreamError(TemporaryError):
    """A stream ended, or did not begin."""

    def __init__(self, problem: StreamProblem, detail: str, retry_after: float | None = None) -> None:
        super().__init__(f"{problem}: {detail}"[:300], retry_after)
        self.problem = problem


@dataclass(frozen=True)
class Kind:
    """Objects that can be followed."""

    path: str
    selector: str = ""
    table: bool = False
    """As `kubectl get` shows them: a row instead of the kilobytes that each kubelet writes about its Node."""

    @property
    def may_be_unknown(self) -> bool:
        """Whether an API server need not know it: wdrip's own definitions may have been deleted."""
        return self.path.startswith("/apis/")


MASTER_SETS = Kind(kubernetes.MASTER_SETS)
NODE_POOLS = Kind(kubernetes.NODE_POOLS)
NODES = Kind(kubernetes.NODES, table=True)
UNASSIGNED_PODS = Kind(kubernetes.PODS, selector="fieldSelector=spec.nodeName%3D")


@dataclass(frozen=True)
class WatchedObject:
    """An object in a stream."""

    name: str
    """With its namespace, where it has one."""
    version: str
    """From which a watch can go on."""
    item: Json | None
    """None: it is gone. Of a Node: only `status`, e.g. `NotReady,SchedulingDisabled`."""


class ClusterStream:
    """Raises StreamError only."""

    def __init__(self, api: "ApiClient") -> None:
        self._api = api
        self._has_streaming_lists = True
        """Until one fails."""

    @classmethod
    @asynccontextmanager
    async def open(cls, server: str, bundle: SecretsBundle) -> AsyncIterator["ClusterStream"]:
        """A session with the API server at the URL `server`, as a cluster administrator."""
        from kubernetes.aio.client import ApiClient, Configuration

        pair = pki.issue_session(bundle.cluster_ca, kubernetes.SESSION, kubernetes.ADMINISTRATORS)
        # The certificate is read from files, when the client is made.
        with tempfile.TemporaryDirectory(prefix="wdrip-") as folder:
            configuration = Configuration(
                host=server,
                proxy=_proxy(server),
                ca_cert_data=bundle.cluster_ca.certificate,
                cert_file=kubernetes.write_secret(folder, "client.crt", pair.certificate),
                key_file=kubernetes.write_secret(folder, "client.key", pair.key),
                # It would read the environment and ~/.netrc for every request, in threads that may be busy.
                client_session_kwargs={"read_bufsize": 2**16, "trust_env": False},
            )
            api = ApiClient(configuration)
        async with api:
            yield cls(api)

    async def check_health(self) -> None:
        """Return if the API server reads from etcd: without etcd it still answers from its cache."""
        async with self._answer(ETCD_CHECK, REACH_SECONDS) as answer:
            text = await _text(answer)
            with reject_malformed():
                # Whatever else listens there may answer as well, e.g. with a page that asks for a password.
                if text != b"ok":
                    raise ValueError(ETCD_CHECK)

    async def get(self, path: str) -> Json:
        """One object. After a failure its connection is closed, so the next call may reach another master."""
        async with self._answer(path, REACH_SECONDS) as answer:
            text = await _text(answer)
            with reject_malformed():
                return dict(json.loads(text).items())

    async def read(self, kind: Kind) -> tuple[list[WatchedObject], str]:
        """All objects as the server's cache has them, and the version from which to watch."""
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
        """A watch that begins with all objects, and is closed at the bookmark that follows them."""
        query = (
            "watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
            f"&timeoutSeconds={STREAMING_LIST_SECONDS}&resourceVersion=0"
        )
        objects, size = dict[str, WatchedObject](), 0
        async with self._answer(_path(kind) + query, STREAMING_LIST_SECONDS, kind) as answer:
            async for line in _lines(answer):
                size += len(line)
                if size > MOST_BYTES:
                    break
                with reject_malformed():
                    change, found = _event(line)
                    metadata = found["metadata"]
                    if change != "BOOKMARK":
                        seen = _of_object(found, change == "DELETED")
                        objects[seen.name] = seen
                    elif metadata.get("annotations", {}).get("k8s.io/initial-events-end") == "true":
                        existing = [each for each in objects.values() if each.item is not None]
                        return existing, str(metadata["resourceVersion"])
        raise StreamError(StreamProblem.UNREADABLE, "a streaming list that is not complete")

    async def _list(self, kind: Kind) -> tuple[list[WatchedObject], str]:
        async with self._answer(f"{_path(kind)}resourceVersion=0", LIST_SECONDS, kind) as answer:
            text = await _text(answer)
            with reject_malformed():
                found = json.loads(text)
                version = str(found["metadata"]["resourceVersion"])
                if kind.table:
                    return [_of_row(row, version) for row in found["rows"] or ()], version
                return [_of_object(each) for each in found["items"] or ()], version

    async def watch(self, kind: Kind, version: str) -> AsyncGenerator[WatchedObject | str, None]:
        """What changes after that version, and now and then the latest version alone; ends when the server
        ends it."""
        query = f"watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={version}"
        async with self._answer(_path(kind) + query, LIST_SECONDS, kind, endless=True) as answer:
            async for line in _lines(answer):
                with reject_malformed():
                    change, found = _event(line)
                    if change == "BOOKMARK":
                        seen: WatchedObject | str = str(found["metadata"]["resourceVersion"])
                    elif kind.table:
                        (row,) = found["rows"]
                        seen = _of_row(row, str(found["metadata"]["resourceVersion"]), change == "DELETED")
                    else:
                        seen = _of_object(found, change == "DELETED")
                yield seen

    @asynccontextmanager
    async def _answer(
        self, path: str, seconds: float, kind: Kind | None = None, *, endless: bool = False
    ) -> AsyncIterator["ClientResponse"]:
        """An answer with status 200, of which only the head has been read.

        seconds: time limit until the context ends; endless: until the answer begins, then
        LONGEST_WATCH_SECONDS.
        """
        from aiohttp import ClientTimeout

        accept = kubernetes.TABLE if kind and kind.table else "application/json"
        limits: Any = ClientTimeout(total=None, sock_connect=REACH_SECONDS)
        with _named():
            async with asyncio.timeout(seconds) as limit:
                found = await self._api.call_api(
                    "GET",
                    self._api.configuration.host + path,
                    header_params={"Accept": accept, "Accept-Encoding": "gzip"},
                    _request_timeout=limits,
                )
                answer: ClientResponse = found.response
                try:
                    if answer.status != 200:
                        raise await _refused(answer, kind)
                    if endless:
                        limit.reschedule(asyncio.get_running_loop().time() + LONGEST_WATCH_SECONDS)
                    yield answer
                finally:
                    answer.close()


def _proxy(server: str) -> str | None:
    """Through which HTTPS_PROXY and NO_PROXY lead to the server."""
    return None if proxy_bypass(urlsplit(server).netloc) else getproxies().get("https")


def _path(kind: Kind) -> str:
    """With the beginning of a query."""
    columns = "includeObject=None&" if kind.table else ""
    return f"{kind.path}?{columns}{kind.selector and kind.selector + '&'}"


def _event(line: bytes) -> tuple[str, Json]:
    """Its type and object. Raises StreamError when it reports an error."""
    event = json.loads(line)
    change, found = event["type"], event["object"]
    if change == "ERROR":
        raise _refusal(found["code"], found.get("message") or "")
    return change, found


def _of_object(item: Json, gone: bool = False) -> WatchedObject:
    metadata = item["metadata"]
    name = "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
    return WatchedObject(name, str(metadata["resourceVersion"]), None if gone else item)


def _of_row(row: Json, version: str, gone: bool = False) -> WatchedObject:
    """Name and status are the first columns of a Node in every version."""
    name, status = row["cells"][:2]
    return WatchedObject(str(name), version, None if gone else {"status": str(status)})


async def _text(answer: "ClientResponse") -> bytes:
    parts, size = list[bytes](), 0
    async for part in answer.content.iter_any():
        size += len(part)
        if size > MOST_BYTES:
            raise StreamError(StreamProblem.UNREADABLE, f"an answer of more than {MOST_BYTES} bytes")
        parts.append(part)
    return b"".join(parts)


async def _lines(answer: "ClientResponse") -> AsyncIterator[bytes]:
    rest = b""
    async for part in answer.content.iter_any():
        *lines, rest = (rest + part).split(b"\n")
        for line in filter(None, lines):
            yield line
        if len(rest) > MOST_EVENT_BYTES:
            raise StreamError(StreamProblem.UNREADABLE, f"an event of more than {MOST_EVENT_BYTES} bytes")
        # A server that always has more to say must not keep the others waiting.
        await asyncio.sleep(0)


async def _refused(answer: "ClientResponse", kind: Kind | None) -> StreamError:
    pause = answer.headers.get("Retry-After", "")
    text = (await answer.content.read(300)).decode(errors="replace")
    odd = (404, 410) if kind is None else () if kind.may_be_unknown else (404,)
    if answer.status in odd:
        return StreamError(StreamProblem.UNREADABLE, f"{answer.status} {text}")
    # API servers send seconds. A date, which others may send, would depend on two clocks.
    return _refusal(answer.status, text, float(pause) if pause.isdecimal() else None)


def _refusal(status: int, text: str, pause: float | None = None) -> StreamError:
    found = {404: StreamProblem.NOT_SERVED, 410: StreamProblem.EXPIRED, 429: StreamProblem.THROTTLED}.get(
        status
    )
    return StreamError(
        found or (StreamProblem.FAILING if status >= 500 else StreamProblem.REFUSED),
        f"{status} {text}",
        pause,
    )


@contextmanager
def reject_malformed() -> Iterator[None]:
    """Whatever goes wrong with the content inside is the sender's fault. Nothing of it is reported: it may be
    secret."""
    try:
        yield
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError) as error:
        words = f"this is not what an API server sends ({type(error).__name__})"
        raise StreamError(StreamProblem.UNREADABLE, words) from None


@contextmanager
def _named() -> Iterator[None]:
    """The client's exceptions inside become StreamErrors."""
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
