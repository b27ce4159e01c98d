"""What is done on a machine for backups and recovery: see `operations` for what an operation is.

A snapshot never passes through the worker: the machine takes it, uploads it by pre-signed URLs, and fetches
it again. Operations with a result print it as a line of JSON; `parse_snapshot_facts`, `parse_uploaded_parts`, `parse_verification` and
`parse_restored_etcd` read it.
"""

import re
from collections.abc import Collection, Mapping
from datetime import datetime
from math import ceil
from types import MappingProxyType

from pydantic import BaseModel, ConfigDict, TypeAdapter

from wdrip.models.backup.index import BackupEntry, ObjectFacts, SnapshotFacts, Verification, VerificationKind
from wdrip.models.recovery.plan import RestoredEtcd
from wdrip.nodes.operations import NodeOperation, curl_config, render

MARKER_KEY = "/wdrip/backup-marker"
"""etcd key, outside of Kubernetes' own, whose value names the backup that a database was restored from."""

PART_BYTES = 512 * 1024 * 1024
"""Part size of uploads: what is sent again when one is interrupted. 2 GiB, etcd's default limit of a
database, need one command; OSS allows 10 000 parts of 100 KB to 5 GB, of which the last may be smaller."""

PARTS_PER_COMMAND = 4
"""Parts that one RunCommand can have URLs for: a URL has up to 1.6 KB with temporary credentials, and the
command 18 KB before base64, 9 KB of which are scripts."""

PARTS_AHEAD = 3
"""The same for the commands that take or copy a snapshot, whose scripts are longer."""

REVISION_BUMP = 1_000_000_000
"""How far restored revisions are raised: a billion, as etcd's documentation recommends, equals years of
changes."""

_ETAGS = TypeAdapter(dict[int, str])
_RESULT = re.compile(r"^wdrip-result (\{.*\})$", re.MULTILINE)
_ENCRYPTED = re.compile(r"^wdrip-encrypted (\{.*\})$", re.MULTILINE)
_PARTS = re.compile(r"^wdrip-parts (\{.*\})$", re.MULTILINE)


class _Finding(BaseModel):
    model_config = ConfigDict(extra="forbid")

    ok: bool
    reason: str


def take_snapshot(
    date: str,
    ip: str,
    cluster_uid: str,
    *,
    quorum: bool = True,
    encrypt: bool = False,
    upload_id: str = "",
    urls: Mapping[int, str] = MappingProxyType({}),
    part_bytes: int = PART_BYTES,
) -> NodeOperation:
    """Take and check a snapshot of this machine's own member, and send it.

    quorum: False for a remaining member of a lost quorum, which answers but cannot write: then no marker is
    written and live keys are not counted. A full etcd takes no marker either. encrypt: with the cluster's key
    for backups, which only masters have. urls: pre-signed, by number, of parts of an upload; numbers beyond
    its end are ignored. Parts are sent while the snapshot is written, those of an encrypted one afterwards. A
    part that does not arrive is not a failure: `upload_parts` sends it again. Once all have arrived, the
    machine removes the snapshot; until then it stays for `upload_parts`, and `discard_snapshot` removes it.
    Read the output with `parse_snapshot_facts`, `parse_ciphertext_facts` and `parse_uploaded_parts`. Fails with NOT_IN_TIME, NO_SPACE,
    SNAPSHOT_CORRUPTED, or WRONG_KEY when there is no key.
    """
    return render(
        "take-snapshot",
        {
            "DATE": date,
            "IP": ip,
            "QUORUM": "yes" if quorum else "no",
            "ENCRYPT": "yes" if encrypt else "no",
            "MARKER_KEY": MARKER_KEY,
            "MARKER": f"{cluster_uid}/{date}",
            **_sending(upload_id, urls, part_bytes),
        },
        parts=("etcd", "snapshot", "upload"),
        private=_parts_private(urls),
    )


def upload_parts(
    date: str,
    upload_id: str,
    urls: Mapping[int, str],
    size: int,
    *,
    encrypted: bool = False,
    part_bytes: int = PART_BYTES,
) -> NodeOperation:
    """Upload parts of a snapshot of `size` bytes, by pre-signed URL each; at most PARTS_PER_COMMAND of them.

    encrypted: the encrypted form of it. A part that has arrived is not sent again, so a restarted
    machine or worker continues where it was. Read the output with `parse_uploaded_parts`. Fails with UPLOAD_FAILED,
    or SNAPSHOT_CORRUPTED when the machine has no such file.
    """
    return render(
        "upload-parts",
        {
            "DATE": date,
            "FILE": "snapshot.enc" if encrypted else "snapshot.db",
            "SIZE": str(size),
            **_sending(upload_id, urls, part_bytes),
        },
        parts=("snapshot", "upload", "send"),
        private=_parts_private(urls),
    )


def copy_snapshot(
    entry: BackupEntry,
    url: str,
    upload_id: str,
    urls: Mapping[int, str],
    *,
    part_bytes: int = PART_BYTES,
) -> NodeOperation:
    """Copy a backup's object, fetched from `url`, into another bucket; at most PARTS_AHEAD parts of it.

    The rest as in `upload_parts`; when all parts have arrived, nothing stays on the machine. Fails with
    DOWNLOAD_FAILED, UPLOAD_FAILED, NO_SPACE, or SNAPSHOT_CORRUPTED when the index says something else of the
    object.
    """
    return render(
        "copy-snapshot",
        {
            # Beside the snapshot that the machine may have of that date, and may remove at any time.
            "DATE": f"{entry.date}-copy",
            "SHA256": entry.stored.sha256,
            "SIZE": str(entry.stored.size),
            **_sending(upload_id, urls, part_bytes),
        },
        parts=("fetch", "snapshot", "upload", "send"),
        url=url,
        private=_parts_private(urls),
    )


def remaining_parts(size: int, arrived: Collection[int], part_bytes: int = PART_BYTES) -> list[int]:
    """The numbers of the parts of a snapshot of `size` bytes, except those that have arrived."""
    return [number for number in range(1, ceil(size / part_bytes) + 1) if number not in arrived]


def discard_snapshot(date: str) -> NodeOperation:
    """Remove this machine's copy of a snapshot; one that is not there counts as removed."""
    return render("discard-snapshot", {"DATE": date}, parts=("snapshot",), caches_success=False)


def verify_snapshot(entry: BackupEntry, url: str, *, keep: bool = False) -> NodeOperation:
    """Fetch a backup and verify that it restores, on any machine with the software installed; see
    `parse_verification`.

    Compares size, both hashes, the database's structure and revision; then restores it into a separate etcd
    that only root can reach, and compares revision, number of keys and marker. keep: leave a good one for
    `restore_etcd`. One that is encrypted needs a machine that `receive_secrets` made a master. Fails with
    DOWNLOAD_FAILED, NO_SPACE, NOT_IN_TIME, MACHINE_FAILED or WRONG_KEY, which prove nothing about the backup.
    """
    return render(
        "verify-snapshot",
        {
            **_claims(entry),
            "LIVE_KEYS": "" if entry.live_keys is None else str(entry.live_keys),
            "KEEP": "yes" if keep else "no",
        },
        parts=("fetch", "snapshot"),
        url=url,
        caches_success=False,
    )


def restore_etcd(
    entry: BackupEntry, url: str, member_name: str, ip: str, cluster_token: str
) -> NodeOperation:
    """Start etcd as a new cluster of one from a backup; read the output with `parse_restored_etcd`.

    cluster_token: a new one, so that no old member treats this cluster as its own. Needs `install_package`
    and `receive_secrets`. Other etcd data of the machine are never replaced (DATA_IN_THE_WAY). The revision
    is raised where the etcd tools can; the leases of the former leaders are removed. Fails with NOT_IN_TIME,
    NO_SPACE, DOWNLOAD_FAILED, WRONG_KEY or SNAPSHOT_CORRUPTED.
    """
    return render(
        "restore-etcd",
        {
            **_claims(entry),
            "MEMBER_NAME": member_name,
            "IP": ip,
            "CLUSTER_TOKEN": cluster_token,
            "BUMP": str(REVISION_BUMP),
        },
        parts=("etcd", "etcd-space", "fetch", "snapshot"),
        url=url,
    )


def parse_snapshot_facts(output: str) -> SnapshotFacts:
    """The facts in the output of `take_snapshot`. Raises ValueError when there are none."""
    return SnapshotFacts.model_validate_json(_result(output))


def parse_ciphertext_facts(output: str) -> ObjectFacts:
    """The encrypted form in the output of `take_snapshot`. Raises ValueError when there is none."""
    return ObjectFacts.model_validate_json(_last(_ENCRYPTED, output))


def parse_uploaded_parts(output: str) -> dict[int, str]:
    """ETag (MD5, hex) by number of the parts that have arrived. Raises ValueError when it does not say."""
    return _ETAGS.validate_json(_last(_PARTS, output))


def parse_verification(output: str, at: datetime) -> Verification:
    """The verdict in the output of `verify_snapshot`. Raises ValueError when there is none."""
    finding = _Finding.model_validate_json(_result(output))
    return Verification(verified_at=at, kind=VerificationKind.DRILL, ok=finding.ok, reason=finding.reason)


def parse_restored_etcd(output: str) -> RestoredEtcd:
    """What `restore_etcd` found. Raises ValueError when its output has no result."""
    return RestoredEtcd.model_validate_json(_result(output))


def _claims(entry: BackupEntry) -> dict[str, str]:
    """What the index says of a backup."""
    return {
        "SHA256": entry.sha256,
        "SIZE": str(entry.size),
        "ENCRYPTED": "yes" if entry.encrypted else "no",
        "OBJECT_SHA256": entry.stored.sha256,
        "OBJECT_SIZE": str(entry.stored.size),
        "REVISION": str(entry.revision),
        "MARKER_KEY": MARKER_KEY,
        "MARKER": entry.marker,
    }


def _sending(upload_id: str, urls: Mapping[int, str], part_bytes: int) -> dict[str, str]:
    return {
        "UPLOAD": upload_id,
        "PARTS": " ".join(str(number) for number in sorted(urls)),
        "PART_BYTES": str(part_bytes),
    }


def _parts_private(urls: Mapping[int, str]) -> dict[str, str]:
    return {f"part-{number}": curl_config(url) for number, url in urls.items()}


def _result(output: str) -> str:
    return _last(_RESULT, output)


def _last(line: re.Pattern[str], output: str) -> str:
    found: list[str] = line.findall(output)
    if not found:
        raise ValueError("the machine printed no result")
    return found[-1]
