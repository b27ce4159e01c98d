"""Small documents of the bucket that every pass reads; the worker keeps copies for when the bucket does
not answer."""

from collections import OrderedDict
from dataclasses import dataclass, replace
from logging import getLogger
from threading import Lock

from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError

MAX_DOCUMENTS = 8000
"""Copies that a worker keeps; the least recently read is dropped first. A cluster has four."""

_log = getLogger(__name__)


@dataclass(frozen=True)
class Document:
    """A document as this worker knows it."""

    etag: str
    """Of the bucket's object that was last read or written; empty: there was none."""
    content: bytes | None
    """None: there is none."""
    stored: bool = True
    """Whether the bucket has this content; otherwise writing it has failed, and each read tries again."""
    fresh: bool = True
    """Whether the bucket gave it now; otherwise it is what this worker last knew."""


class Documents:
    """Reads and writes documents, each by its bucket's name and its key.

    An unchanged document is not transferred again. While the bucket does not answer or rejects the request,
    the last content that this worker read or wrote is used.
    """

    def __init__(self) -> None:
        self._copies: OrderedDict[tuple[str, str], Document] = OrderedDict()
        self._lock = Lock()

    def read(self, bucket: Bucket, key: str) -> Document:
        """The document.

        Raises TemporaryError when the bucket does not answer, PermanentError when it rejects the request, and
        this worker has no copy.
        """
        place = (bucket.name, key)
        copy = self._copy(place)
        try:
            found = bucket.read(key, copy.etag if copy else "")
        except WdripError as error:
            if copy is None:
                raise
            _log.warning(
                "oss://%s/%s could not be read; using the last known content: %s", bucket.name, key, error
            )
            return replace(copy, fresh=False)
        if copy is not None and found.etag == copy.etag:
            return self._stored(bucket, key, copy)
        return self._keep(place, Document(found.etag, found.content))

    def is_stored(self, bucket: Bucket, key: str) -> bool:
        """Whether the bucket has what this worker read or wrote last."""
        copy = self._copy((bucket.name, key))
        return copy is None or copy.stored

    def write(self, bucket: Bucket, key: str, content: bytes, *, cache_on_failure: bool = True) -> None:
        """Write the document. Even when that fails, this worker reads this content from now on, unless
        somebody else writes the document.

        Raises TemporaryError when the bucket does not answer.
        """
        place = (bucket.name, key)
        copy = self._copy(place)
        if cache_on_failure:
            self._keep(place, Document(copy.etag if copy else "", content, stored=False))
        etag = bucket.put(key, content)
        self._keep(place, Document(etag, content))

    def _stored(self, bucket: Bucket, key: str, copy: Document) -> Document:
        """The copy, written again if that failed before; nobody else has written the document since."""
        if copy.stored or copy.content is None:
            return copy
        try:
            etag = bucket.put(key, copy.content)
        except WdripError as error:
            _log.warning("oss://%s/%s is still not written: %s", bucket.name, key, error)
            return copy
        return self._keep((bucket.name, key), Document(etag, copy.content))

    def _copy(self, place: tuple[str, str]) -> Document | None:
        with self._lock:
            copy = self._copies.get(place)
            if copy is not None:
                self._copies.move_to_end(place)
            return copy

    def _keep(self, place: tuple[str, str], copy: Document) -> Document:
        with self._lock:
            self._copies[place] = copy
            self._copies.move_to_end(place)
            while len(self._copies) > MAX_DOCUMENTS:
                self._copies.popitem(last=False)
        return copy
