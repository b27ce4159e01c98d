"""Downloads the projects' official releases. Each file is verified against its published checksum."""

import hashlib
import re
import tarfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import IO

from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.package.store import Report, cached
from wdrip.package.versions import companions

Opener = Callable[[str, float], AbstractContextManager[IO[bytes]]]
"""Opens a URL for reading, with a time limit in seconds for each wait; raises OSError when it cannot."""

REACH_DEADLINE = 5.0
"""Seconds to wait for a first response when another source is available."""

PATIENT_DEADLINE = 60.0
"""Seconds to wait for a first response when no other source may be used."""

MIRROR = "WDRIP_DOWNLOAD_MIRROR"
"""Environment variable: an address that serves the projects' files below their hosts' names, e.g.
`https://mirror.example/github.com/…`."""

_STALL_SECONDS = 60.0
"""Seconds without a byte after which a download has failed."""

_CHUNK = 1 << 20

_GITHUB = "https://github.com"
_KUBERNETES = "https://dl.k8s.io"


@dataclass(frozen=True)
class Download:
    """One published file and where its checksum is published (alone, or as a line that names the file)."""

    url: str
    checksum_url: str
    algorithm: str = "sha256"

    @property
    def name(self) -> str:
        return self.url.rpartition("/")[2]


def _release(project: str, tag: str, name: str, checksums: str) -> Download:
    base = f"{_GITHUB}/{project}/releases/download/{tag}"
    return Download(f"{base}/{name}", f"{base}/{checksums}")


def kubernetes_server(version: str, architecture: str) -> Download:
    """Locate the archive with Kubernetes' server binaries and images."""
    url = f"{_KUBERNETES}/v{version}/kubernetes-server-linux-{architecture}.tar.gz"
    return Download(url, f"{url}.sha512", "sha512")


def containerd(version: str, architecture: str) -> Download:
    """Locate the static build of containerd, with ctr and the runc shim."""
    name = f"containerd-static-{version}-linux-{architecture}.tar.gz"
    return _release("containerd/containerd", f"v{version}", name, f"{name}.sha256sum")


def runc(version: str, architecture: str) -> Download:
    return _release("opencontainers/runc", f"v{version}", f"runc.{architecture}", "runc.sha256sum")


def cni(version: str, architecture: str) -> Download:
    name = f"cni-plugins-linux-{architecture}-v{version}.tgz"
    return _release("containernetworking/plugins", f"v{version}", name, f"{name}.sha256")


def etcd(version: str, architecture: str) -> Download:
    return _release(
        "etcd-io/etcd", f"v{version}", f"etcd-v{version}-linux-{architecture}.tar.gz", "SHA256SUMS"
    )


def crictl(version: str, architecture: str) -> Download:
    name = f"crictl-v{version}-linux-{architecture}.tar.gz"
    return _release("kubernetes-sigs/cri-tools", f"v{version}", name, f"{name}.sha256")


def coredns(version: str, architecture: str) -> Download:
    name = f"coredns_{version}_linux_{architecture}.tgz"
    return _release("coredns/coredns", f"v{version}", name, f"{name}.sha256")


def _open(url: str, timeout: float) -> AbstractContextManager[IO[bytes]]:
    # Only the https addresses above come here, or the user's mirror of them.
    opened: AbstractContextManager[IO[bytes]] = urllib.request.urlopen(url, timeout=timeout)  # noqa: S310
    return opened


class OfficialSite:
    """Downloads published files into the cache, through `opener`.

    `mirror` is a URL that serves the files below their hosts' names; empty for the projects' own sites.
    Raises InvalidInput if it is not an HTTP(S) URL.
    """

    def __init__(self, cache: Path, report: Report, opener: Opener = _open, mirror: str = "") -> None:
        if mirror and not mirror.startswith(("https://", "http://")):
            raise InvalidInput(MIRROR, f"{mirror!r} is not a URL", "write it like https://mirror.example")
        self._downloads = cache / "downloads"
        self._report = report
        self._opener = opener
        self._mirror = mirror.rstrip("/")

    def _mirror_url(self, url: str) -> str:
        return f"{self._mirror}/{url.removeprefix('https://')}" if self._mirror else url

    def _open(self, url: str, timeout: float) -> AbstractContextManager[IO[bytes]]:
        return self._opener(self._mirror_url(url), timeout)

    def unreachable(self, version: str, architecture: str, deadline: float = REACH_DEADLINE) -> str | None:
        """Return why the downloads are unreachable from this host, or None if they are reachable.

        Requests one small file from both sites in parallel, and waits at most `deadline` seconds, including
        name resolution. Raises InvalidInput if this Kubernetes version is not published.
        """
        probes = [kubernetes_server(version, architecture), runc(companions(version).runc, architecture)]
        answers: list[SimpleQueue[Exception | None]] = [SimpleQueue() for _ in probes]
        for download, answer in zip(probes, answers, strict=True):
            # A daemon thread: the system's resolver cannot be interrupted and must not delay the exit.
            threading.Thread(target=self._probe, args=(download, answer, deadline), daemon=True).start()
        until = time.monotonic() + deadline
        for download, answer in zip(probes, answers, strict=True):
            try:
                error = answer.get(timeout=max(0.0, until - time.monotonic()))
            except Empty:
                return f"{self._mirror_url(download.checksum_url)}: no answer within {deadline:.0f} s"
            if isinstance(error, OSError):
                return f"{self._mirror_url(download.checksum_url)}: {getattr(error, 'reason', error)}"
            if error is not None:
                raise error
        return None

    def _probe(self, download: Download, answer: "SimpleQueue[Exception | None]", deadline: float) -> None:
        try:
            self._checksum(download, deadline)
        except Exception as error:  # noqa: BLE001 - reported to the thread that asked
            answer.put(error)
        else:
            answer.put(None)

    def fetch(self, download: Download) -> Path:
        """Return the file from the cache or the network, after verifying its checksum.

        Raises PermanentError when the checksum differs, TemporaryError when the network fails.
        """
        try:
            expected = self._checksum(download, _STALL_SECONDS)
        except OSError as error:
            raise TemporaryError(f"cannot fetch {download.checksum_url}: {error}; run it again") from error
        directory = self._downloads / f"{download.algorithm}-{expected[:32]}"
        return (
            cached(directory, lambda part: self._download(download, expected, part), self._report)
            / download.name
        )

    def _checksum(self, download: Download, timeout: float) -> str:
        try:
            with self._open(download.checksum_url, timeout) as answer:
                listing = answer.read(_CHUNK).decode("ascii", errors="replace")
        except urllib.error.HTTPError as http_error:
            if http_error.code == 404:
                newest = self._describe_newest_patch(download)
                raise InvalidInput(
                    "--kubernetes",
                    f"{self._mirror_url(download.url)} is not published{newest}",
                    "choose a version that the project has released",
                ) from http_error
            raise
        return published_checksum(listing, download)

    def _describe_newest_patch(self, download: Download) -> str:
        """Name the newest patch of this Kubernetes minor version; empty if unknown or not Kubernetes."""
        found = re.fullmatch(rf"{re.escape(_KUBERNETES)}/v(\d+\.\d+)\..*", download.url)
        if found is None:
            return ""
        try:
            with self._open(f"{_KUBERNETES}/release/stable-{found[1]}.txt", REACH_DEADLINE) as answer:
                newest = answer.read(_CHUNK).decode("ascii", errors="replace").strip()
        except OSError:
            return ""
        return f"; the newest {found[1]} is {newest.removeprefix('v')}"

    def _download(self, download: Download, expected: str, part: Path) -> None:
        self._report(f"fetching {self._mirror_url(download.url)}")
        digest = hashlib.new(download.algorithm)
        size = 0
        try:
            with (
                self._open(download.url, _STALL_SECONDS) as answer,
                (part / download.name).open("wb") as file,
            ):
                while chunk := answer.read(_CHUNK):
                    digest.update(chunk)
                    file.write(chunk)
                    size += len(chunk)
        except (urllib.error.URLError, HTTPException, TimeoutError, ConnectionError) as error:
            raise TemporaryError(f"fetching {download.url} was interrupted: {error}; run it again") from error
        got = digest.hexdigest()
        if got != expected:
            raise PermanentError(
                f"{download.url} is not what its project published: {download.algorithm} {got}, published "
                f"{expected}; try again, and if it happens again, do not use this network"
            )
        self._report(f"fetched {download.name}: {size / 1e6:.0f} MB, checksum as published")


def published_checksum(listing: str, download: Download) -> str:
    """Return the file's checksum in a published listing. Raises PermanentError when the listing has none."""
    digits = hashlib.new(download.algorithm).digest_size * 2
    lines = [line.split() for line in listing.splitlines() if line.strip()]
    for fields in lines:
        named = len(fields) > 1 and fields[1].removeprefix("*").rpartition("/")[2] == download.name
        alone = len(fields) == 1 and len(lines) == 1
        if (named or alone) and re.fullmatch(f"[0-9a-f]{{{digits}}}", fields[0]):
            return fields[0]
    raise PermanentError(f"{download.checksum_url} holds no {download.algorithm} of {download.name}")


def unpack(archive: Path, wanted: dict[str, str], target: Path) -> None:
    """Write the wanted members (`{path inside: file name}`) of a .tar.gz into `target`, executable.

    Raises PermanentError when one is missing: the project has changed its layout.
    """
    missing = dict(wanted)
    with tarfile.open(archive, "r:gz") as source:
        for member in source:
            name = missing.pop(member.name.removeprefix("./"), None)
            if name is None:
                continue
            content = source.extractfile(member)
            if content is None:
                raise PermanentError(f"{member.name} in {archive.name} is not a file")
            with (target / name).open("wb") as file:
                while chunk := content.read(_CHUNK):
                    file.write(chunk)
            (target / name).chmod(0o755)
    if missing:
        raise PermanentError(f"{archive.name} holds no {', '.join(missing)}")
