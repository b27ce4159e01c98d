"""One HTTP application on any number of listening sockets, some in other network namespaces."""

import socket

from aiohttp import web

# 32 KB of user data in the query as base64, with every character percent-encoded: 131 KB.
_MAX_LINE = 262144
# A pause longer than this without a request closes a kept-alive connection.
_KEEPALIVE_SECONDS = 75.0


class HttpServer:
    def __init__(self, application: web.Application) -> None:
        self._runner = web.AppRunner(
            application,
            access_log=None,
            max_line_size=_MAX_LINE,
            keepalive_timeout=_KEEPALIVE_SECONDS,
            # Seconds that a running request gets to finish at stop.
            shutdown_timeout=1.0,
        )
        self._ready = False

    async def listen(self, listening: socket.socket) -> web.SockSite:
        """Serve on a socket that is already bound; `await site.stop()` ends it for this socket only."""
        if not self._ready:
            await self._runner.setup()
            self._ready = True
        site = web.SockSite(self._runner, listening)
        await site.start()
        return site

    async def stop(self) -> None:
        await self._runner.cleanup()


def bind_loopback(port: int, *, take_over: bool) -> socket.socket:
    """Bind a TCP socket to 127.0.0.1 without listening yet. Raises OSError if the port is taken.

    With `take_over`, connections that an earlier process left in TIME_WAIT do not block the port. In
    exchange, another process's socket that is bound but not listening yet is not detected.
    """
    bound = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(take_over))
    try:
        bound.bind(("127.0.0.1", port))
    except OSError:
        bound.close()
        raise
    # Inherited by the connections that wait on the port after this process ends.
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return bound
