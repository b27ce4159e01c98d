"""A server on loopback that answers the doctor's probes of the sources of packages."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class SourceServer(ThreadingHTTPServer):
    """`environment` aims every probe here. `asked` has every path; `status` and `body` change the answers."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.asked: list[str] = []
        self.status, self.body = 200, b""
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.environment = dict.fromkeys(("WDRIP_DOWNLOAD_MIRROR", "GOPROXY", "PIP_INDEX_URL"), self.url)
        self.environment["no_proxy"] = "127.0.0.1"


class _Handler(BaseHTTPRequestHandler):
    server: SourceServer

    def do_GET(self) -> None:
        self.server.asked.append(self.path)
        body = self.server.body or b"0" * (128 if self.path.endswith(".sha512") else 64)
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Print nothing."""


@contextmanager
def serving_sources() -> Iterator[SourceServer]:
    with SourceServer() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
