"""Downloads the projects' official releases. Each file is verified against its published checksum."""

import hashlib
import re
import tarfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from queue import Empty, SimpleQueue

from urllib3 import HTTPResponse

from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.package.store import Report, cached
from wdrip.package.transfer import (
    STALL_SECONDS,
    Opener,
    Transfer,
    TransferError,
    open_url,
    read_text,
    wait_to_retry,
    without_credentials,
)
from wdrip.package.versions import companions

REACH_DEADLINE = 5.0
"""Seconds to wait for a first response when another source is available."""

PATIENT_DEADLINE = 60.0
"""Seconds to wait for a first response when no other source may be used."""

MIRROR = "WDRIP_DOWNLOAD_MIRROR"
"""Environment variable: an address that serves the projects' files below their hosts' names, e.g.
`https://mirror.example/github.com/…`."""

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


def kube_router(version: str, architecture: str) -> Download:
    name = f"kube-router_{version}_linux_{architecture}.tar.gz"
    return _release("cloudnativelabs/kube-router", f"v{version}", name, "checksums.txt")


class OfficialSite:
    """Downloads published files into the cache, through `opener`.

    `mirror` is a URL that serves the files below their hosts' names; empty for the projects' own sites.
    Raises InvalidInput if it is not an HTTP(S) URL.
    """

    def __init__(self, cache: Path, report: Report, opener: Opener = open_url, mirror: str = "") -> None:
        public = without_credentials(mirror)
        if mirror and not mirror.startswith(("https://", "http://")):
            raise InvalidInput(MIRROR, f"{public!r} is not a URL", "write it like https://mirror.example")
        self._downloads = cache / "downloads"
        self._report = report
        self._open_url = opener
        self._mirror = public.rstrip("/")
        self._mirror_with_credentials = mirror.rstrip("/")

    def _opener(self, url: str, timeout: float, *start: int) -> HTTPResponse:
        """Add the mirror's credentials only here, so that no message has them."""
        return self._open_url(self._mirror_with_credentials + url.removeprefix(self._mirror), timeout, *start)

    def _mirror_url(self, url: str) -> str:
        return f"{self._mirror}/{url.removeprefix('https://')}" if self._mirror else url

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
            if isinstance(error, TransferError):
                return f"{self._mirror_url(download.checksum_url)}: {error}"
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

        An interrupted download resumes, also in a later run. Raises PermanentError when the complete file has
        another checksum, and TemporaryError when the network keeps failing.
        """
        try:
            expected = self._checksum_with_retries(download)
        except TransferError as error:
            url = self._mirror_url(download.checksum_url)
            raise TemporaryError(f"cannot fetch {url}: {error}; run it again") from error
        directory = self._downloads / f"{download.algorithm}-{expected[:32]}"

        def write(target: Path) -> None:
            # Not in `target`, which is deleted after a failure. The directory's lock covers this file too.
            partial = directory.with_name(f"{directory.name}.partial")
            self._download(download, expected, partial)
            partial.rename(target / download.name)

        return cached(directory, write, self._report) / download.name

    def _checksum_with_retries(self, download: Download) -> str:
        failures = 0
        while True:
            try:
                return self._checksum(download, STALL_SECONDS)
            except TransferError as error:
                failures += 1
                wait_to_retry(error, failures)
                self._report(f"the checksum of {download.name}: {error}; retrying")

    def _checksum(self, download: Download, timeout: float) -> str:
        try:
            listing, complete = read_text(self._opener, self._mirror_url(download.checksum_url), timeout)
        except TransferError as error:
            if error.status == 404:
                newest = self._describe_newest_patch(download)
                mirror = f", or set {MIRROR} to a mirror that has this file" if self._mirror else ""
                raise InvalidInput(
                    "--kubernetes",
                    f"{self._mirror_url(download.url)} is not published{newest}",
                    f"choose a version that the project has released{mirror}",
                ) from error
            raise
        try:
            return published_checksum(listing, download)
        except PermanentError as error:
            if complete:
                raise
            raise TransferError("the response has no checksum, and may be incomplete") from error

    def _describe_newest_patch(self, download: Download) -> str:
        """Name the newest patch of this Kubernetes minor version; empty if unknown or not Kubernetes."""
        found = re.fullmatch(rf"{re.escape(_KUBERNETES)}/v(\d+\.\d+)\..*", download.url)
        if found is None:
            return ""
        url = self._mirror_url(f"{_KUBERNETES}/release/stable-{found[1]}.txt")
        try:
            newest, _ = read_text(self._opener, url, REACH_DEADLINE)
        except TransferError:
            return ""
        return f"; the newest {found[1]} is {newest.strip().removeprefix('v')}"

    def _download(self, download: Download, expected: str, partial: Path) -> None:
        url = self._mirror_url(download.url)
        transfer = Transfer(self._opener, url, partial, self._report)
        resuming = f", resuming at {transfer.describe_progress()}" if transfer.size else ""
        self._report(f"fetching {url}{resuming}")
        try:
            got = transfer.finish(download.algorithm, expected)
            if got != expected and transfer.resumed:
                # The kept part may be damaged, or the server's file may have changed in between.
                self._report(f"{download.name}: the resumed file does not match its checksum; starting over")
                partial.write_bytes(b"")
                got = transfer.finish(download.algorithm, expected)
        except TransferError as error:
            remedy = "run it again to resume"
            if transfer.ignores_range:
                remedy = "this server cannot resume, so run it again to start over"
            raise TemporaryError(
                f"fetching {url} stopped at {transfer.describe_progress()}: {error}; {remedy}, or name a "
                f"mirror with {MIRROR}"
            ) from error
        if got != expected:
            partial.unlink()
            raise PermanentError(
                f"{url} is not what its project published: {download.algorithm} {got}, published "
                f"{expected}; try again, and if it happens again, do not use this "
                f"{'mirror' if self._mirror else 'network'}"
            )
        self._report(f"fetched {download.name}: {transfer.size / 1e6:.0f} MB, checksum as published")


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
