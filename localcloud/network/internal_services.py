"""Internal services of a VPC: metadata, name servers, the internal address of OSS.

The sockets are opened inside the VPC's namespace and served by this process; nothing is forwarded.
"""

import socket
from dataclasses import dataclass, field

from aiohttp import web

from localcloud.core.context import Context
from localcloud.core.http_server import HttpServer
from localcloud.core.ports import OSS_INTERNAL_ADDRESS
from localcloud.network.fabric import Fabric
from localcloud.network.interfaces import Interfaces
from localcloud.network.metadata import metadata_application
from localcloud.network.name_servers import NAME_SERVERS, PORT, NameServer

METADATA_ADDRESS = "100.100.100.200"


@dataclass
class _Opened:
    metadata: HttpServer
    oss: web.SockSite | None = None
    name_servers: list[NameServer] = field(default_factory=list)

    async def stop(self) -> None:
        await self.metadata.stop()
        for server in self.name_servers:
            server.close()


class InternalServices:
    def __init__(self, context: Context, fabric: Fabric, interfaces: Interfaces) -> None:
        self._context = context
        self._fabric = fabric
        self._interfaces = interfaces
        self._opened: dict[str, _Opened] = {}

    async def open_in(self, vpc_id: str) -> None:
        """Serve inside this VPC, unless that is already done."""
        if vpc_id in self._opened:
            return
        application = metadata_application(self._context, self._interfaces, vpc_id)
        opened = self._opened[vpc_id] = _Opened(HttpServer(application))
        await self._listen(vpc_id, METADATA_ADDRESS, 80, opened.metadata)
        for address in NAME_SERVERS:
            opened.name_servers.append(await self._serve_names(vpc_id, address))
        if "oss" in self._context.servers:
            port = self._context.ports["oss"]
            opened.oss = await self._listen(vpc_id, OSS_INTERNAL_ADDRESS, port, self._context.servers["oss"])

    async def close_in(self, vpc_id: str) -> None:
        """Close this VPC's sockets, so that its namespace can be removed."""
        opened = self._opened.pop(vpc_id, None)
        if opened is None:
            return
        if opened.oss is not None:
            await opened.oss.stop()
        await opened.stop()

    async def close(self) -> None:
        """Close all at the end of the process; the cloud has already stopped its OSS server."""
        for opened in self._opened.values():
            await opened.stop()
        self._opened.clear()

    async def _listen(self, vpc_id: str, address: str, port: int, server: HttpServer) -> web.SockSite:
        await self._fabric.ensure_address(vpc_id, address)
        return await server.listen(self._fabric.listen(vpc_id, address, port))

    async def _serve_names(self, vpc_id: str, address: str) -> NameServer:
        await self._fabric.ensure_address(vpc_id, address)
        server = NameServer()
        datagrams = self._fabric.listen(vpc_id, address, PORT, socket.SOCK_DGRAM)
        await server.serve(datagrams, self._fabric.listen(vpc_id, address, PORT))
        return server
