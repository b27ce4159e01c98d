"""A mirror on loopback that drops every connection after 20 MB, and the files of an index for pip."""

import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from packaging.utils import parse_sdist_filename, parse_wheel_filename

from wdrip.package.components import recipe
from wdrip.package.store import cached

DROP_BYTES = 20_000_000

_REQUIREMENTS = [Path(__file__).parents[3] / f"requirements/{name}.txt" for name in ("build", "runtime")]


def build_index(cache: Path) -> Path:
    """Return wdrip's dependencies as they are published, in a folder for each project (PEP 503). Cached."""

    def download(root: Path) -> None:
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-build-isolation"]
        for requirements in _REQUIREMENTS:
            subprocess.run([*pip, "--dest", root, "--requirement", requirements], check=True)
        for file in list(root.iterdir()):
            parse = parse_wheel_filename if file.suffix == ".whl" else parse_sdist_filename
            project = root / parse(file.name)[0]
            project.mkdir(exist_ok=True)
            file.rename(project / file.name)

    return cached(cache / "mirrors" / f"index-{recipe(sys.version, *_REQUIREMENTS)}", download, print)


class Mirror(ThreadingHTTPServer):
    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), partial(_Handler, directory=root))
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.offsets: dict[Path, list[int]] = {}
        """Where each download of a file began."""


class _Handler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        file = Path(self.translate_path(self.path))
        if not file.is_file():
            super().do_GET()
            return
        asked = re.fullmatch(r"bytes=(\d+)-", self.headers.get("Range", ""))
        start, size = int(asked[1]) if asked else 0, file.stat().st_size
        self.server.offsets.setdefault(file, []).append(start)
        self.send_response(206 if asked else 200)
        if asked:
            self.send_header("Content-Range", f"bytes {start}-{size - 1}/{size}")
        self.send_header("Content-Length", str(size - start))
        self.end_headers()
        with file.open("rb") as content, suppress(ConnectionError):
            self.connection.sendfile(content, start, DROP_BYTES)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving_mirror(root: Path) -> Iterator[Mirror]:
    with Mirror(root) as mirror:
        threading.Thread(target=mirror.serve_forever, daemon=True).start()
        try:
            yield mirror
        finally:
            mirror.shutdown()
