"""A bucket that signs the documents of clusters when it writes them, and verifies them when it reads them.

A document that is not authentic reads as missing, so a workflow writes its record again. Where its absence
would decide something, as that of a backup's entry does, `read_document` tells the two cases apart.
"""

import hashlib
import json
import re
from contextlib import suppress
from functools import lru_cache
from logging import getLogger

from wdrip import names
from wdrip.clients.oss import Bucket, ObjectContent
from wdrip.errors import InvalidInput
from wdrip.models.base.stored import read_stored
from wdrip.models.config.provider import Provider
from wdrip.models.keys import SignedList
from wdrip.security.encryption import lacks_keys, load_key
from wdrip.security.key_file import MasterKey
from wdrip.security.signatures import open_document, remove_signature, sign_document
from wdrip.store.keys.master_key import ensure_key
from wdrip.store.keys.signing_mark import find_mark, has_unmarked_since, read_backup_hashes

_DOCUMENT = re.compile(
    rf"{names.BUCKET_PREFIX}/(?:(?:clusters|objects|memory)/(.+)\.json"
    r"|(?:backup|timeline)/([^/]+)/.+(?:\.json|\.damaged|\.forked|/replay-failure\.log))",
    re.DOTALL,
)
_BY_UID = (names.ENDED_PREFIX, names.OWNERS_PREFIX)
"""The keys of these documents have no cluster's name, so no list can vouch for them."""

_log = getLogger(__name__)


def find_document_cluster(key: str) -> str:
    """Return the name of the cluster whose document has this key; empty for any other object."""
    found = _DOCUMENT.fullmatch(key)
    return (found[1] or found[2]) if found else ""


def digest_document(content: bytes) -> str:
    """Return the hash under which a `SignedList` has a document that `SignedBucket.get` has returned."""
    return hashlib.sha256(content).hexdigest()


class SignedBucket(Bucket):
    """A document is authentic if it is signed, if its cluster's signed list or its backup's secrets have its
    hash, or if its cluster is from before signatures and has no such list yet."""

    def __init__(self, provider: Provider, *, requires_key: bool = True) -> None:
        """requires_key: False for commands, which also show the clusters whose key they do not have."""
        super().__init__(provider)
        self._requires_key = requires_key
        self._last_keys: MasterKey | None = None
        self._listed: dict[str, list[SignedList]] = {}
        """The signed lists of each name. They stay here if they are deleted."""

    def put(self, key: str, content: bytes) -> str:
        return super().put(key, self._sign(key, content))

    def create(self, key: str, content: bytes) -> bool:
        return super().create(key, self._sign(key, content))

    def get(self, key: str) -> bytes | None:
        return self._verify(key, super().get(key))

    def read(self, key: str, known: str = "") -> ObjectContent:
        found = super().read(key, known)
        if found.content is None:
            return found
        content = self._verify(key, found.content)
        return ObjectContent("" if content is None else found.etag, content)

    def is_name_reused(self, cluster: str) -> bool:
        """True if the name has a signed list, and a cluster without signatures was created after it."""
        keys = self._load_keys()
        self._read_lists(cluster, keys)
        times = [one.written for one in self._listed.get(cluster, ()) if one.written]
        return bool(times) and has_unmarked_since(self, cluster, keys, max(times))

    def _sign(self, key: str, content: bytes) -> bytes:
        if not find_document_cluster(key) and not key.startswith(_BY_UID):
            return content
        if self._last_keys is None and lacks_keys(self.provider):
            # The first record of a new bucket precedes its first secrets.
            ensure_key(self.provider, self)
        return sign_document(content, self._load_keys(), key)

    def _verify(self, key: str, stored: bytes | None) -> bytes | None:
        """Return the document without its signature; None unless it is authentic.

        Raises InvalidInput if the key file is missing, or lacks the key of the document's cluster.
        """
        cluster = find_document_cluster(key)
        if stored is None or not (cluster or key.startswith(_BY_UID)):
            return stored
        try:
            keys = self._load_keys()
            if (content := open_document(stored, keys, key)) is not None:
                return content
            content = remove_signature(stored)
            if cluster and self._accepts_unsigned(cluster, key, content, keys):
                return content
        except InvalidInput:
            if self._requires_key:
                raise
            return remove_signature(stored)
        _warn_once(f"oss://{self.name}/{key}", digest_document(stored))
        return None

    def _accepts_unsigned(self, cluster: str, key: str, content: bytes, keys: MasterKey) -> bool:
        digest = digest_document(content)
        if self._is_listed(cluster, key, digest):
            return True
        # The mark is written after the list. Reading it first cannot find the mark, and miss the list.
        mark = find_mark(self, cluster, keys)
        self._read_lists(cluster, keys)
        if cluster not in self._listed and not (self._requires_key if mark is None else mark):
            return True
        if self._is_listed(cluster, key, digest):
            return True
        date = names.backup_date(cluster, key)
        if date and read_backup_hashes(self, cluster, date, keys).get(key) == digest:
            return True
        if mark is not False or any(_concerns(one, cluster, key, content) for one in self._listed[cluster]):
            return False
        return self.is_name_reused(cluster)

    def _is_listed(self, cluster: str, key: str, digest: str) -> bool:
        return any(one.documents.get(key) == digest for one in self._listed.get(cluster, ()))

    def _read_lists(self, cluster: str, keys: MasterKey) -> None:
        lists = []
        for info in self.list(names.signed_lists_prefix(cluster)):
            if content := open_document(super().get(info.key) or b"", keys, info.key):
                lists.append(read_stored(SignedList, content, info.key))
        if lists:
            self._listed[cluster] = lists

    def _load_keys(self) -> MasterKey:
        """Return the keys. If their file is lost or damaged, backups and healing go on with the last ones."""
        if self._last_keys is None:
            self._last_keys = load_key(self.provider)
        else:
            with suppress(InvalidInput):
                self._last_keys = load_key(self.provider)
        return self._last_keys


def _concerns(signed: SignedList, cluster: str, key: str, content: bytes) -> bool:
    """True if the document is part of a backup in the list, or names one of the list's clusters."""
    date = names.backup_date(cluster, key)
    if date and names.backup_entry_key(cluster, date) in signed.documents:
        return True
    try:
        # An escape sequence must not hide a uid.
        text = json.dumps(json.loads(content))
    except (ValueError, RecursionError):
        text = ""
    return any(uid in key or uid in text for uid in signed.cluster_uids)


@lru_cache(1024)
def _warn_once(url: str, _digest: str) -> None:
    _log.warning("%s is ignored: it is not signed with your encryption key, so it is forged or damaged", url)
