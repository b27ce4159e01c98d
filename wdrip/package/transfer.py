"""Reads files over HTTP on networks that are slow or drop connections."""

import hashlib
import re
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from itertools import islice
from pathlib import Path
from typing import Protocol

import requests
from urllib3 import HTTPResponse
from urllib3.exceptions import HTTPError

from wdrip.package.store import Report

STALL_SECONDS = 60.0
"""Seconds without a byte after which a connection has failed."""

_PAUSES = (1.0, 2.0, 4.0, 8.0)
"""Seconds to wait after each consecutive attempt that made no progress."""

_PROGRESS_SECONDS = 5.0
_CHUNK = 1 << 20


class Opener(Protocol):
    """Requests a URL from byte `start` on, with a time limit in seconds for each wait."""

    def __call__(self, url: str, timeout: float, start: int = 0, /) -> HTTPResponse: ...


class TransferError(Exception):
    """The network or the server failed, as opposed to the disk. `status` is that of an HTTP error, or 0."""

    def __init__(self, reason: str, status: int = 0) -> None:
        super().__init__(reason)
        self.status = status


def without_credentials(url: str) -> str:
    return re.sub(r"^(\w+://|)[^/]*@", r"\1", url)


def open_url(url: str, timeout: float, start: int = 0) -> HTTPResponse:
    headers = {"Accept-Encoding": "identity", **({"Range": f"bytes={start}-"} if start else {})}
    # A company's mirror needs the system's CAs, and requests would use only its own.
    trusted = ssl.get_default_verify_paths().cafile or True
    response = requests.get(url, headers=headers, stream=True, timeout=timeout, verify=trusted)
    if not response.ok:
        response.close()
        raise TransferError(f"HTTP Error {response.status_code}: {response.reason}", response.status_code)
    return response.raw


@contextmanager
def _network_errors() -> Iterator[None]:
    try:
        yield
    except (OSError, HTTPError) as error:
        # The outer errors repeat the URL, which may contain a password.
        cause: BaseException = error
        while cause.__context__:
            cause = cause.__context__
        raise TransferError(re.sub(r"[^/\s]*@", "", str(cause)).strip()) from None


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
        has_end = response.length_remaining is not None or response.chunked
        # Unlike `read`, this raises an error if the connection closes early.
        content = b"".join(islice(response.stream(1024), _CHUNK // 1024))
    return content.decode("ascii", errors="replace"), has_end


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
            return 0, response.length_remaining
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
