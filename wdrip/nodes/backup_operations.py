"""Operations on a machine that take, upload, verify and restore etcd snapshots.

A snapshot never passes through the Temporal worker: the machine uploads and downloads it with pre-signed
URLs. An operation prints its result as a line of JSON, which the `parse_*` functions read.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import datetime
from math import ceil
from types import MappingProxyType

from pydantic import BaseModel, ConfigDict, TypeAdapter

from wdrip.models.backup.deltas import RECORDER_PREFIX
from wdrip.models.backup.index import BackupEntry, ObjectFacts, SnapshotFacts, Verification, VerificationKind
from wdrip.models.recovery.plan import RestoredEtcd
from wdrip.nodes.launcher import NodeOperation, curl_config, render
from wdrip.nodes.replay import NO_CHANGES, ReplayFile, render_key_ranges

MARKER_KEY = "/wdrip/backup-marker"
"""An etcd key outside Kubernetes' prefix. Its value identifies the backup that was restored."""

PART_BYTES = 512 * 1024 * 1024
"""Part size of uploads; an interrupted part is uploaded again. 2 GiB, etcd's default database limit, takes
one command. OSS allows 10,000 parts of 100 KB to 5 GB; the last may be smaller."""

PARTS_PER_COMMAND = 4
"""How many parts one operation uploads. The next operation gets fresh URLs."""

PARTS_AHEAD = 3
"""How many parts the operation that takes or copies a snapshot uploads itself."""

REVISION_BUMP = 1_000_000_000
"""How far a restore raises the revision: years of changes, as etcd's documentation recommends."""

_ETAGS = TypeAdapter(dict[int, str])
_RESULT = re.compile(r"^wdrip-result (\{.*\})$", re.MULTILINE)
_ENCRYPTED = re.compile(r"^wdrip-encrypted (\{.*\})$", re.MULTILINE)
_LINEAGE = re.compile(r"^wdrip-lineage (.*)$", re.MULTILINE)
_PARTS = re.compile(r"^wdrip-parts (\{.*\})$", re.MULTILINE)


@dataclass(frozen=True)
class NewMember:
    """The etcd member that a backup is restored into. `restore_etcd` explains the fields."""

    name: str
    ip: str
    cluster_token: str
    last_revision: int = 0


_NO_MEMBER = NewMember("", "", "")


class _DrillOutput(BaseModel):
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
    continuous: bool = False,
    is_overloaded: bool = False,
    upload_id: str = "",
    urls: Mapping[int, str] = MappingProxyType({}),
    part_bytes: int = PART_BYTES,
) -> NodeOperation:
    """Take a snapshot of this machine's etcd member, check it, and upload it.

    quorum: False for a surviving member that cannot write; no marker is written then, and live keys are not
        counted. A full etcd gets no marker either.
    encrypt: encrypt the snapshot with the cluster's backup key, which only masters have.
    urls: pre-signed URLs by part number; those beyond the end of the file are ignored.
    continuous: False stops continuous backup. If True, `with_credential` can add the recorders' credential.
    is_overloaded: masters lack CPU, so each request to etcd gets more time.

    Parts are uploaded while the snapshot is written, or afterwards if it is encrypted. A failed part is no
    error: `upload_parts` retries it. The machine deletes the file once every part is uploaded; otherwise
    `discard_snapshot` does. Fails with NOT_IN_TIME, NO_SPACE, SNAPSHOT_CORRUPTED, or WRONG_KEY if there is no
    key.
    """
    return render(
        "take-snapshot",
        {
            "DATE": date,
            "IP": ip,
            "QUORUM": "yes" if quorum else "no",
            "ENCRYPT": "yes" if encrypt else "no",
            "CONTINUOUS": "yes" if continuous else "no",
            "PREFIX": RECORDER_PREFIX,
            "MARKER_KEY": MARKER_KEY,
            "MARKER": f"{cluster_uid}/{date}",
            **({"ETCD_SECONDS": "60"} if is_overloaded else {}),
            **upload_parameters(upload_id, urls, part_bytes),
        },
        parts=("etcd", "snapshot", "upload", "recording", "checkpoints"),
        private=part_url_files(urls),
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
    """Upload up to PARTS_PER_COMMAND parts of a snapshot of `size` bytes, or of its encrypted file.

    Uploaded parts are skipped, so the upload resumes after a restart. Fails with UPLOAD_FAILED, or
    SNAPSHOT_CORRUPTED if the machine has no such file.
    """
    return render(
        "upload-parts",
        {
            "DATE": date,
            "FILE": "snapshot.enc" if encrypted else "snapshot.db",
            "SIZE": str(size),
            **upload_parameters(upload_id, urls, part_bytes),
        },
        parts=("snapshot", "upload", "send"),
        private=part_url_files(urls),
    )


def copy_snapshot(
    entry: BackupEntry, url: str, upload_id: str, urls: Mapping[int, str], *, part_bytes: int = PART_BYTES
) -> NodeOperation:
    """Download a backup from `url`, and upload up to PARTS_AHEAD parts to another bucket, as `upload_parts`.

    The machine deletes the file once every part is uploaded. Fails with DOWNLOAD_FAILED, UPLOAD_FAILED,
    NO_SPACE, or SNAPSHOT_CORRUPTED if the object does not match its entry.
    """
    return render(
        "copy-snapshot",
        {
            # A separate folder: the machine may delete its own snapshot of that date at any time.
            "DATE": f"{entry.date}-copy",
            "SHA256": entry.stored.sha256,
            "SIZE": str(entry.stored.size),
            **upload_parameters(upload_id, urls, part_bytes),
        },
        parts=("fetch", "snapshot", "upload", "send"),
        url=url,
        private=part_url_files(urls),
    )


def remaining_parts(size: int, uploaded: Collection[int], part_bytes: int = PART_BYTES) -> list[int]:
    """Return the numbers of the parts of a file of `size` bytes that are not uploaded yet."""
    return [number for number in range(1, ceil(size / part_bytes) + 1) if number not in uploaded]


def discard_snapshot(date: str) -> NodeOperation:
    """Delete this machine's snapshot file, if it exists."""
    return render("discard-snapshot", {"DATE": date}, parts=("snapshot",), caches_success=False)


def verify_snapshot(
    entry: BackupEntry,
    url: str,
    *,
    keep: bool = False,
    changes: ReplayFile = NO_CHANGES,
    hash_keys: bool = False,
    member: NewMember | None = None,
) -> NodeOperation:
    """Download a backup and verify that it restores, on any machine with the package installed.

    Checks size, both hashes, structure and revision. Then restores it into a temporary etcd that only root
    can reach, and checks revision, key count and marker. An encrypted backup needs a master's secrets. Fails
    with DOWNLOAD_FAILED, NO_SPACE, NOT_IN_TIME, MACHINE_FAILED or WRONG_KEY; none makes the backup bad.

    keep: leave the verified file on the machine for `restore_etcd`.
    changes: the recorded changes to replay after the checks.
    hash_keys: also print a hash of the keys and values, which `find_key_digest` parses.
    member: also write this member's data meanwhile, so that `restore_etcd` only has to start it.
    """
    return render(
        "verify-snapshot",
        {
            **backup_parameters(entry),
            **_member_parameters(entry, member or _NO_MEMBER),
            "LIVE_KEYS": "" if entry.live_keys is None else str(entry.live_keys),
            "KEEP": "yes" if keep else "no",
            "KEY_RANGES": render_key_ranges() if hash_keys else "",
            **changes.parameters,
        },
        parts=("fetch", "snapshot", "replay", "key-digest", "unpack"),
        private=changes.private,
        url=url,
        caches_success=False,
    )


def restore_etcd(
    entry: BackupEntry, url: str, member_name: str, ip: str, cluster_token: str, last_revision: int = 0
) -> NodeOperation:
    """Start a new one-member etcd from a backup. Needs `install_package` and `receive_secrets`.

    The revision is raised if etcd's tools support that, and the old leader leases are deleted. Other etcd
    data on the machine is never replaced (DATA_IN_THE_WAY). Also fails with NOT_IN_TIME, NO_SPACE,
    DOWNLOAD_FAILED, WRONG_KEY or SNAPSHOT_CORRUPTED.

    cluster_token: must be new, so that no old member joins this cluster.
    last_revision: the highest one that will be replayed or that clients saw. The revision is raised from it.
    """
    return render(
        "restore-etcd",
        {
            **backup_parameters(entry),
            **_member_parameters(entry, NewMember(member_name, ip, cluster_token, last_revision)),
        },
        parts=("etcd", "etcd-space", "fetch", "snapshot", "unpack"),
        url=url,
    )


def _member_parameters(entry: BackupEntry, member: NewMember) -> dict[str, str]:
    return {
        "MEMBER_NAME": member.name,
        "IP": member.ip,
        "CLUSTER_TOKEN": member.cluster_token,
        "BUMP": str(REVISION_BUMP + max(0, member.last_revision - entry.revision)),
    }


def parse_snapshot_facts(output: str) -> SnapshotFacts:
    """Parse the output of `take_snapshot`. Like the other parsers, raises ValueError if it has no result."""
    return SnapshotFacts.model_validate_json(_find_last(_RESULT, output))


def parse_ciphertext_facts(output: str) -> ObjectFacts:
    """Parse the hash and size of the encrypted file from the output of `take_snapshot`."""
    return ObjectFacts.model_validate_json(_find_last(_ENCRYPTED, output))


def parse_lineage(output: str) -> str:
    """Parse the snapshot's lineage from the output of `take_snapshot`; empty if it has none."""
    return "".join(_LINEAGE.findall(output)[-1:])


def parse_uploaded_parts(output: str) -> dict[int, str]:
    """Parse the ETags (MD5, hex) of the uploaded parts, by part number."""
    return _ETAGS.validate_json(_find_last(_PARTS, output))


def parse_verification(output: str, at: datetime) -> Verification:
    """Parse the output of `verify_snapshot`."""
    result = _DrillOutput.model_validate_json(_find_last(_RESULT, output))
    return Verification(verified_at=at, kind=VerificationKind.DRILL, ok=result.ok, reason=result.reason)


def parse_restored_etcd(output: str) -> RestoredEtcd:
    return RestoredEtcd.model_validate_json(_find_last(_RESULT, output))


def backup_parameters(entry: BackupEntry) -> dict[str, str]:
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


def upload_parameters(upload_id: str, urls: Mapping[int, str], part_bytes: int) -> dict[str, str]:
    return {
        "UPLOAD": upload_id,
        "PARTS": " ".join(str(number) for number in sorted(urls)),
        "PART_BYTES": str(part_bytes),
    }


def part_url_files(urls: Mapping[int, str]) -> dict[str, str]:
    """Return a curl configuration file for each part's pre-signed URL, by file name."""
    return {f"part-{number}": curl_config(url) for number, url in urls.items()}


def _find_last(line: re.Pattern[str], output: str) -> str:
    matches: list[str] = line.findall(output)
    if not matches:
        raise ValueError("the machine printed no result")
    return matches[-1]
