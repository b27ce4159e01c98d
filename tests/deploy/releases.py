"""Builds a release as the workflow does, and serves it on loopback."""

import subprocess
import threading
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from wdrip import __version__

TAG = f"v{__version__}"
WHEEL = f"wdrip-{__version__}-py3-none-any.whl"
DOWNLOADS = f"/releases/download/{TAG}"
_SCRIPT = Path(__file__).parents[2] / "hack/release.sh"


def build_release(folder, repository, tag=TAG):
    """Make `folder/release` from the wheel in the folder."""
    return subprocess.run([_SCRIPT, tag, repository, folder], capture_output=True, text=True, check=False)


class _Handler(SimpleHTTPRequestHandler):
    def do_GET(self):
        """Redirect each download of the release, as GitHub does."""
        if self.path.startswith(f"{DOWNLOADS}/"):
            self.send_response(302)
            self.send_header("Location", self.path.replace(DOWNLOADS, f"{self.server.storage}/release"))
            self.send_header("Content-Length", "0")
            self.end_headers()
        else:
            super().do_GET()


@contextmanager
def serve(folder, tls=None, storage=""):
    """Yield the URL of a repository that has `folder/release`. Redirects lead to the server `storage`."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, directory=folder)) as server:
        server.storage = storage
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,)).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
