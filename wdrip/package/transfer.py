"""Reads files over HTTP on networks that are slow or drop connections."""

import base64
import hashlib
import re
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Protocol

from wdrip.package.store import Report

STALL_SECONDS = 60.0
"""Seconds without a byte after which a connection has failed."""

_PAUSES = (1.0, 2.0, 4.0, 8.0)
"""Seconds to wait after each consecutive attempt that made no progress."""

_PROGRESS_SECONDS = 5.0
_CHUNK = 1 << 20


class Opener(Protocol):
    """Requests a URL from byte `start` on, with a time limit in seconds for each wait."""

    def __call__(
        self, url: str, timeout: float, start: int = 0, /
    ) -> AbstractContextManager[HTTPResponse]: ...


class TransferError(Exception):
    """The network or the server failed, as opposed to the disk. `status` is that of an HTTP error, or 0."""

    def __init__(self, reason: str, status: int = 0) -> None:
        super().__init__(reason)
        self.status = status


def split_credentials(url: str) -> tuple[str, str]:
    """Return the URL without `USER:PASSWORD@`, and those credentials; empty if it has none."""
    found = re.fullmatch(r"(\w+://|)([^/]*)@(.*)", url)
    return (found[1] + found[3], urllib.parse.unquote(found[2])) if found else (url, "")


def open_url(url: str, timeout: float, start: int = 0) -> AbstractContextManager[HTTPResponse]:
    url, credentials = split_credentials(url)
    # Only the projects' https addresses come here, or the user's mirror of them.
    request = urllib.request.Request(url, headers={"Range": f"bytes={start}-"} if start else {})  # noqa: S310
    if credentials:
        encoded = base64.b64encode(credentials.encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {encoded}")
    response: HTTPResponse = urllib.request.urlopen(request, timeout=timeout)  # noqa: S310
    return response


@contextmanager
def _network_errors() -> Iterator[None]:
    try:
        yield
    except urllib.error.HTTPError as error:
        raise TransferError(str(error), error.code) from error
    except (OSError, HTTPException) as error:
        raise TransferError(str(getattr(error, "reason", None) or error).strip()) from error


def wait_to_retry(error: TransferError, failures: int) -> None:
    """Pause after this many consecutive failures. Raises `error` if another attempt is unlikely to help."""
    rejected = 400 <= error.status < 500 and error.status not in {408, 429}
    if rejected or failures > len(_PAUSES):
        raise error
    if failures:
        time.sleep(_PAUSES[failures - 1])


def read_text(opener: Opener, url: str, timeout: float) -> tuple[str, bool]:
    """Return a small file, and whether the server marked its end. Raises TransferError."""
    with _network_errors(), opener(url, timeout) as response:
        length = response.length
        content = response.read(_CHUNK)
    if len(content) < min(length or 0, _CHUNK):
        raise TransferError("the connection closed early")
    return content.decode("ascii", errors="replace"), length is not None or response.chunked


class Transfer:
    """Downloads `url` into `path`, which may already hold the beginning of the file."""

    def __init__(self, opener: Opener, url: str, path: Path, report: Report) -> None:
        self._opener = opener
        self._url = url
        self._name = url.rpartition("/")[2]
        self._path = path
        self._report = report
        self._total: int | None = None
        self.resumed = False
        """Whether the file has bytes from an earlier response than the last one."""
        self.ignores_range = False
        path.touch()

    @property
    def size(self) -> int:
        return self._path.stat().st_size

    def describe_progress(self) -> str:
        total = f" of {self._total / 1e6:.1f}" if self._total else ""
        return f"{self.size / 1e6:.1f}{total} MB"

    def finish(self, algorithm: str, expected: str) -> str:
        """Reconnect until the file is complete, and return its checksum, which may differ from `expected`.

        Raises TransferError if several attempts in a row get no further.
        """
        furthest, failures = self.size, 0
        while True:
            try:
                complete = self._receive()
            except TransferError as failure:
                error = failure
            else:
                with self._path.open("rb") as file:
                    digest = hashlib.file_digest(file, algorithm).hexdigest()
                if complete or digest == expected:
                    return digest
                error = TransferError("the server gave no length, and the file seems incomplete")
            failures = 0 if self.size > furthest else failures + 1
            furthest = max(furthest, self.size)
            wait_to_retry(error, failures)
            self._report(f"{self._name}: {self.describe_progress()}, {error}; retrying")

    def _receive(self) -> bool:
        """Request the rest of the file once, and return whether the server marked its end.

        Without a length or chunks, the end of a file looks like a dropped connection. Raises TransferError.
        """
        try:
            with _network_errors():
                opened = self._opener(self._url, STALL_SECONDS, self.size)
        except TransferError as error:
            if error.status != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE or not self.size:
                raise
            self.resumed = True
            return True
        with opened as response:
            start, self._total = self._find_range(response)
            self.resumed, self.ignores_range = start > 0, start == 0 < self.size
            self._write(response, start)
        if self._total is None:
            return response.chunked and response.status == HTTPStatus.OK
        if self.size < self._total:
            raise TransferError("the connection closed early")
        return True

    def _find_range(self, response: HTTPResponse) -> tuple[int, int | None]:
        """Return the offset of the response in the file, and the file's size if it is known."""
        if response.status != HTTPStatus.PARTIAL_CONTENT:
            return 0, response.length
        found = re.match(r"bytes (\d+)-\d+/(\d+)?", response.headers.get("Content-Range", ""))
        if found is None or int(found[1]) > self.size:
            self._path.write_bytes(b"")
            self.ignores_range = True
            raise TransferError("the server sent another range than the requested one")
        return int(found[1]), int(found[2]) if found[2] else None

    def _write(self, response: HTTPResponse, start: int) -> None:
        began = reported = time.monotonic()
        with self._path.open("ab") as file:
            file.truncate(start)
            while True:
                with _network_errors():
                    # `read` would wait for a full chunk, and lose it on a timeout.
                    chunk = response.read1(_CHUNK)
                if not chunk:
                    return
                file.write(chunk)
                file.flush()
                if (now := time.monotonic()) - reported > _PROGRESS_SECONDS:
                    reported, speed = now, (self.size - start) / (now - began)
                    self._report(f"{self._name}: {self.describe_progress()}, {speed / 1e6:.2f} MB/s")
