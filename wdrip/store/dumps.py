"""Reads a dump of a backup's objects. Only the encrypted file touches the disk, and one page is in memory.

Decrypted and decompressed, a dump is lines of text, which `dump-objects.sh` writes in this order:

    discovery JSON                  an APIResourceList
    resource NAME GROUP/VERSION     a resource that can be listed, and the version in which it is read
    unreadable NAME STATUS BODY     the API server's answer to a list that failed
    page NAME JSON                  a list of objects
    end
"""

import gzip
import hashlib
import io
import json
import re
import zlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.base.text import truncate
from wdrip.models.config.provider import Provider
from wdrip.models.sandbox.dump import ApiResource, ObjectDump
from wdrip.security.snapshot_cipher import find_password, read_decrypted
from wdrip.store.backup_secrets import BackupSecrets


class DumpReader:
    """A downloaded dump. Raises PermanentError wherever it finds the dump damaged or incomplete."""

    resources: tuple[ApiResource, ...]
    """Every resource of the backup that can be listed, including those that the request left out."""
    unreadable: Mapping[str, str]
    """The API server's error by resource name. The dump has no object of these resources."""

    def __init__(self, path: Path, password: str, subject: str) -> None:
        """Read the dump's list of resources. `subject` names the dump in error messages."""
        self._path, self._password, self._subject = path, password, subject
        discovered: dict[tuple[str, str], ApiResource] = {}
        resources, unreadable = [], {}
        for kind, rest in self._read_lines():
            if kind == b"discovery":
                served = _parse_discovery(json.loads(rest))
                discovered |= {(resource.name, resource.api_version): resource for resource in served}
            elif kind == b"resource":
                name, version = rest.decode().split()
                # A CRD that the API server does not serve is listed as unreadable only.
                if (name, version) in discovered:
                    resources.append(discovered[name, version])
            elif kind == b"unreadable":
                name, _, answer = rest.decode(errors="replace").partition(" ")
                unreadable[name] = describe_answer(answer)
            else:
                # The pages begin here, and `objects` reads them.
                break
        self.resources, self.unreadable = tuple(resources), unreadable

    def objects(self, only: Collection[str] | None = None) -> Iterator[tuple[ApiResource, dict[str, Any]]]:
        """Yield the objects, grouped by resource; with `only`, just those of these resource names."""
        by_name = {resource.name: resource for resource in self.resources}
        unfinished = set[str]()
        for kind, rest in self._read_lines():
            if kind != b"page":
                continue
            label, _, text = rest.partition(b" ")
            name = label.decode()
            if only is not None and name not in only:
                continue
            if name not in by_name:
                raise self._damaged(f"it does not describe {name}")
            resource, page = by_name[name], json.loads(text)
            # A list is complete only if its last page has no continue token.
            if page["metadata"].get("continue"):
                unfinished.add(name)
            else:
                unfinished.discard(name)
            for item in page["items"] or ():
                yield resource, {"apiVersion": resource.api_version, "kind": resource.kind, **item}
        if unfinished:
            raise self._damaged(f"the list of {min(unfinished)} is incomplete")

    def _read_lines(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield each line's first word and the rest."""
        decrypted = io.BufferedReader(_ChunkReader(read_decrypted(self._path, self._password)))
        try:
            with gzip.open(decrypted) as lines:
                for line in lines:
                    if line == b"end\n":
                        return
                    kind, _, rest = line.partition(b" ")
                    yield kind, rest
        except (gzip.BadGzipFile, EOFError, zlib.error):
            raise self._damaged("it cannot be decrypted with the backup's key") from None
        raise self._damaged("its end is missing")

    def _damaged(self, problem: str) -> PermanentError:
        return PermanentError(f"{self._subject} is damaged: {problem}; repeat the command")


@contextmanager
def open_dump(provider: Provider, bucket: Bucket, dump: ObjectDump) -> Iterator[DumpReader]:
    """Download the dump. Raises PermanentError if it has expired or is damaged."""
    subject = f"the dump of backup {dump.date} of {dump.source}"
    expired = PermanentError(f"{subject} has expired; repeat the command")
    if bucket.head(names.backup_secrets_key(dump.source, dump.date)) is None:
        raise expired
    secrets = BackupSecrets(provider, bucket, dump.source)
    own = secrets.of_backup(dump.date)
    with TemporaryDirectory(prefix="wdrip-dump-") as folder:
        path = Path(folder, "dump")
        try:
            bucket.download(dump.key, path)
        except NotFoundError:
            raise expired from None
        with path.open("rb") as file:
            if hashlib.file_digest(file, "sha256").hexdigest() != dump.sha256:
                raise PermanentError(f"{subject} was changed in the bucket: its sha256 differs")
        # A sandbox encrypts with the key that the cluster had when the backup was opened.
        password = find_password(path, own.backup_keys)
        password = password or find_password(path, secrets.newest(dump.date).backup_keys)
        yield DumpReader(path, password or own.backup_key, subject)


class _ChunkReader(io.RawIOBase):
    """Presents an iterator of chunks as a readable file."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count


def _parse_discovery(document: Mapping[str, Any]) -> Iterator[ApiResource]:
    group, _, version = document["groupVersion"].rpartition("/")
    for entry in document["resources"] or ():
        yield ApiResource(
            group=group,
            version=version,
            kind=entry["kind"],
            plural=entry["name"],
            # Built-in resources have no singular name before Kubernetes 1.27.
            singular=entry.get("singularName") or entry["kind"].lower(),
            short_names=entry.get("shortNames") or (),
            namespaced=entry["namespaced"],
            verbs=entry.get("verbs") or (),
        )


def describe_answer(answer: str) -> str:
    """Return the message of a Status, or else the HTTP status and the body."""
    status, _, body = answer.strip().partition(" ")
    # The machine truncates a long Status after its message, so the body may not be valid JSON.
    match = re.search(r'"message": ?("(?:[^"\\]|\\.)*")', body)
    try:
        message: str = json.loads(match[1] if match else "")
    except ValueError:
        return truncate(f"HTTP status {status}: {body}")
    # Kubernetes 1.37 starts a webhook error with a long, wrong claim that the object is corrupt. Skip it.
    message = message[max(message.find("conversion webhook for "), 0) :]
    # Before Kubernetes 1.23, the error for a damaged object ends by quoting the object.
    return truncate(message.partition(", error found in #")[0])
