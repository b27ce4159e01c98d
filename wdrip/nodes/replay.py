"""The machine's part of a replay: applying recorded changes to a restored etcd, and hashing the result."""

import re
from dataclasses import dataclass, field

from pydantic import BaseModel

from wdrip.models.backup.deltas import UNRECORDED_PREFIXES
from wdrip.nodes.launcher import NodeOperation, curl_config, render

_OWN_PREFIX = b"/wdrip/"

UNREPLAYED_PREFIXES = (
    _OWN_PREFIX,
    *(prefix for prefix in UNRECORDED_PREFIXES if not prefix.startswith(_OWN_PREFIX)),
)
"""The etcd keys that stay as in the snapshot. wdrip's own include the marker that identifies the snapshot."""

MAX_FILLER_WRITES = 100_000
"""Without `--bump-revision`, each revision takes a write. This many take about a minute."""


@dataclass(frozen=True)
class ReplayFile:
    """An encrypted file of transactions, which `wdrip.store.replay` writes."""

    transactions: int = 0
    size: int = 0
    """Bytes, before compression."""
    sha256: str = ""
    """The hash of the encrypted file. It authenticates the content, because the cipher does not."""
    url: str = field(default="", repr=False)

    @property
    def parameters(self) -> dict[str, str]:
        return {
            "REPLAY_TRANSACTIONS": str(self.transactions),
            "REPLAY_SIZE": str(self.size),
            "REPLAY_SHA256": self.sha256,
        }

    @property
    def private(self) -> dict[str, str]:
        """The files for `NodeOperation.private`: the pre-signed download URL, if there is one."""
        return {"replay-url": curl_config(self.url)} if self.url else {}


NO_CHANGES = ReplayFile()


class KeyDigest(BaseModel):
    """The hash of all keys and values that a replay restores, and the number of those keys."""

    sha256: str
    keys: int


def replay_changes(changes: ReplayFile, ip: str, seen_revision: int = 0) -> NodeOperation:
    """Apply the recorded changes to the restored etcd. The output has the format of `restore_etcd`.

    seen_revision: the highest revision that clients may have seen. etcd's revision is raised above it, unless
        that takes more than MAX_FILLER_WRITES.
    Fails with NOT_IN_TIME, NO_SPACE, DOWNLOAD_FAILED, WRONG_KEY or SNAPSHOT_CORRUPTED.
    """
    parts = ("etcd", "fetch", "snapshot", "replay")
    revisions = {"SEEN_REVISION": str(seen_revision), "MAX_FILLER_WRITES": str(MAX_FILLER_WRITES)}
    parameters = {**changes.parameters, "IP": ip, **revisions}
    return render("replay-changes", parameters, parts=parts, private=changes.private)


def list_key_ranges() -> list[tuple[bytes, bytes]]:
    """Return the first key and the end of each range of keys between the UNREPLAYED_PREFIXES, in order."""
    prefixes = sorted(UNREPLAYED_PREFIXES)
    # Incrementing the last byte of a prefix gives the first key after all keys with that prefix.
    starts = [b"\x01", *(prefix[:-1] + bytes([prefix[-1] + 1]) for prefix in prefixes)]
    return list(zip(starts, [*prefixes, b"\xff"], strict=True))


def render_key_ranges() -> str:
    """Return `list_key_ranges` for a script: one range on each line, with the escapes of printf."""
    keys = ([key.decode("latin-1").encode("unicode_escape") for key in keys] for keys in list_key_ranges())
    return b"\n".join(map(b" ".join, keys)).decode()


def find_key_digest(output: str) -> KeyDigest | None:
    """Return the digest in the output of `verify_snapshot`; None if the keys were not hashed."""
    found = re.search(r"^wdrip-keys (\{.*\})$", output, re.MULTILINE)
    return KeyDigest.model_validate_json(found[1]) if found else None
