"""An API server as far as a stream needs it: lists, tables and watches of a few objects, over real TLS."""

import asyncio
import json
import ssl
import tempfile
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Literal

from aiohttp import web

from wdrip import names
from wdrip.clients.kubernetes.api import ETCD_CHECK, MASTER_SETS, NODE_POOLS, NODES, PODS
from wdrip.security import pki
from wdrip.security.pki import KeyPair

Json = dict[str, Any]

_COMPRESSED_FROM = 128 * 1024
"""Bytes from which an API server compresses a list."""

_REMEMBERED = 1000
"""Changes from which a watch can go on."""


class StubApiServer:
    """Serves the objects that were put into it."""

    def __init__(self) -> None:
        self.version = 1
        self.has_etcd = True
        self.streaming_lists: Literal["served", "rejected", "failing", "ignored"] = "served"
        """1.37 serves them and 1.20 rejects them; they fail where etcd is too old for them."""
        self.misbehave: Callable[[web.Request], Awaitable[web.StreamResponse]] | None = None
        """Answers everything instead, when it is set."""
        self.asked: list[str] = []
        """Path and query of every list and watch."""
        self.sent = 0
        """Bytes of all lists and events."""
        self._objects: dict[str, dict[str, Json]] = defaultdict(dict)
        self._changes: list[tuple[int, str, str, Json]] = []
        self._changed = asyncio.Event()
        self._bookmarks = 0

    def put(self, path: str, item: Json) -> None:
        """Create the object, or change it."""
        name = item["metadata"]["name"]
        self.version += 1
        item["metadata"]["resourceVersion"] = str(self.version)
        self._tell(path, "MODIFIED" if name in self._objects[path] else "ADDED", item)
        self._objects[path][name] = item

    def remove(self, path: str, name: str) -> None:
        """Delete the object."""
        self.version += 1
        self._tell(path, "DELETED", self._objects[path].pop(name))

    def forget_changes(self) -> None:
        """No watch can go on from an earlier version."""
        self.version += _REMEMBERED + 1
        self._changes.clear()
        self._tell("", "", {})

    def send_bookmarks(self) -> None:
        """Each watch gets the latest version."""
        self._bookmarks += 1
        self._wake()

    def _tell(self, path: str, change: str, item: Json) -> None:
        self._changes = [
            *self._changes[-_REMEMBERED:],
            (self.version, path, change, json.loads(json.dumps(item))),
        ]
        self._wake()

    def _wake(self) -> None:
        told, self._changed = self._changed, asyncio.Event()
        told.set()

    @asynccontextmanager
    async def serving(
        self, authority: KeyPair, host: str, pair: KeyPair | None = None
    ) -> AsyncIterator[None]:
        """Listen on the port of API servers at this address, with a certificate of that CA. pair: made
        before; None: a new one."""
        pair = pair or server_pair(authority, host)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.TemporaryDirectory() as folder:
            files = [Path(folder, name) for name in ("crt", "key")]
            for path, text in zip(files, (pair.certificate, pair.key), strict=True):
                path.write_text(text, encoding="ascii")
            context.load_cert_chain(files[0], files[1])
        context.load_verify_locations(cadata=authority.certificate)
        context.verify_mode = ssl.CERT_REQUIRED
        application = web.Application()
        application.router.add_get("/{path:.*}", self._answer)
        runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.1, handler_cancellation=True)
        await runner.setup()
        try:
            await web.TCPSite(runner, host, names.API_PORT, ssl_context=context).start()
            yield
        finally:
            await runner.cleanup()

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        return await (self.misbehave or self.serve)(request)

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """Answer as an API server does."""
        if request.path == ETCD_CHECK:
            return web.Response(text="ok") if self.has_etcd else web.Response(status=500)
        self.asked.append(request.path_qs)
        if "sendInitialEvents" in request.query and self.streaming_lists == "rejected":
            return web.Response(status=422, text="resourceVersionMatch is forbidden for watch")
        if "watch" in request.query:
            return await self._watch(request)
        found = self._selected(request)
        answer: Json = {"metadata": {"resourceVersion": str(self.version)}}
        text = json.dumps(answer | (_table(found) if _wants_table(request) else {"items": found}))
        self.sent += len(text)
        response = web.Response(text=text, content_type="application/json")
        if len(text) > _COMPRESSED_FROM:
            response.enable_compression()
        return response

    def _selected(self, request: web.Request) -> list[Json]:
        return [item for item in self._objects[request.path].values() if _is_selected(request, item)]

    async def _send_all(self, request: web.Request, response: web.StreamResponse) -> int:
        """Begin a watch that names no version; return the version of what was sent."""
        version = self.version
        streaming = self.streaming_lists if "sendInitialEvents" in request.query else "ignored"
        if streaming == "failing":
            await self._send(response, "ERROR", {"code": 500, "message": "RequestWatchProgress is disabled"})
            return version
        for item in self._selected(request):
            await self._send(response, "ADDED", _event(request, item))
        if streaming == "served":
            end = _bookmark(version)
            end["metadata"]["annotations"] = {"k8s.io/initial-events-end": "true"}
            await self._send(response, "BOOKMARK", end)
        return version

    async def _watch(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        response.content_type = "application/json"
        version, seconds = int(request.query["resourceVersion"]), float(request.query["timeoutSeconds"])
        bookmarks = self._bookmarks
        # Who asks may leave at any time, also before the answer begins.
        with suppress(ConnectionError):
            await response.prepare(request)
            version = version or await self._send_all(request, response)
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while True:
                        if self.version - version > _REMEMBERED:
                            status = {"kind": "Status", "code": 410, "message": "too old resource version"}
                            await self._send(response, "ERROR", status)
                            return response
                        changed = self._changed
                        if bookmarks != self._bookmarks:
                            bookmarks = self._bookmarks
                            await self._send(response, "BOOKMARK", _bookmark(version))
                        for at, path, change, item in self._changes:
                            if at > version and path == request.path and _is_selected(request, item):
                                await self._send(response, change, _event(request, item))
                        version = self.version
                        await changed.wait()
            await self._send(response, "BOOKMARK", _bookmark(version))
        return response

    async def _send(self, response: web.StreamResponse, change: str, item: Json) -> None:
        line = json.dumps({"type": change, "object": item}).encode() + b"\n"
        self.sent += len(line)
        await response.write(line)


def server_pair(authority: KeyPair, host: str) -> KeyPair:
    """What the API server at this address has."""
    return pki.issue_server_and_client(authority, "api", (host,), pki.SESSION_LIFETIME)


def master_set(generation: int = 1) -> Json:
    """The MasterSet."""
    return {"metadata": {"name": "masterset", "generation": generation}, "spec": {"replicas": 1}}


def node_pool(name: str, generation: int = 1, **spec: Any) -> Json:
    """A NodePool."""
    return {"metadata": {"name": name, "generation": generation}, "spec": spec}


def node(name: str, ready: str = "True", unschedulable: bool = False) -> Json:
    """A Node."""
    conditions = [{"type": "Ready", "status": ready}]
    spec = {"unschedulable": True} if unschedulable else {}
    return {"metadata": {"name": name}, "spec": spec, "status": {"conditions": conditions}}


def filled() -> StubApiServer:
    """A server with the objects of a cluster of one master."""
    server = StubApiServer()
    server.put(MASTER_SETS, master_set())
    server.put(NODE_POOLS, node_pool("default-nodepool"))
    server.put(NODES, node("192.168.0.77.i-1"))
    return server


def _bookmark(version: int) -> Json:
    return {"metadata": {"resourceVersion": str(version)}}


def _is_selected(request: web.Request, item: Json) -> bool:
    if request.query.get("fieldSelector") == "status.phase=Pending":
        return item.get("status", {}).get("phase") == "Pending"
    return request.path != PODS or not item["spec"].get("nodeName")


def _wants_table(request: web.Request) -> bool:
    return "as=Table" in request.headers["Accept"]


def _event(request: web.Request, item: Json) -> Json:
    if not _wants_table(request):
        return item
    return {
        "kind": "Table",
        "metadata": {"resourceVersion": item["metadata"]["resourceVersion"]},
        **_table([item]),
    }


def _table(nodes: list[Json]) -> Json:
    """As `kubectl get nodes` asks for it, without the objects."""
    return {
        "rows": [
            {"cells": [node["metadata"]["name"], _status(node), "<none>", "5d", "v1.20.2"]} for node in nodes
        ]
    }


def _status(found: Json) -> str:
    ready = found["status"]["conditions"][0]["status"] == "True"
    return ("Ready" if ready else "NotReady") + (
        ",SchedulingDisabled" if found["spec"].get("unschedulable") else ""
    )
