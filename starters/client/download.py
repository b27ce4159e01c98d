"""Downloads a backup as a plain snapshot, from which etcd can be restored without wdrip."""

import hashlib
import os
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from starters.runtime.logging import log, log_verbose
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, WdripError
from wdrip.models.backup.index import BackupEntry, ObjectFacts, SecondCopy
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.files.paths import unwritable_error
from wdrip.models.config.provider import Provider
from wdrip.security.snapshot_cipher import decrypt, find_password
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.replay import KeyChange, merge_events
from wdrip.store.second_copies import second_bucket, select_source_bucket
from wdrip.store.snapshot_file import append_changes
from wdrip.store.timeline import TimelineStore

_CONFIG_FLAG = "--write-encryption-config"


def download(
    provider: Provider,
    bucket: Bucket,
    entry: BackupEntry,
    target: Path,
    config_target: Path | None = None,
    point: PointInTime | None = None,
) -> None:
    """Write the decrypted snapshot to `target`, and the EncryptionConfiguration to `config_target` if the
    backup's Secrets are encrypted at rest. Only their owner can read the files. With `point`, the snapshot
    also gets the recorded changes up to that revision.

    Raises InvalidInput if a file exists or cannot be written, PermanentError if the backup is damaged. In
    both cases neither file is written.
    """
    _require_new("--write", target, "a snapshot")
    if config_target is not None:
        _require_new(_CONFIG_FLAG, config_target, "a key")
        if config_target.resolve() == target.resolve():
            raise InvalidInput(
                _CONFIG_FLAG, f"{target} is already used for the snapshot", "name another file"
            )
    source = select_source_bucket(entry, bucket, partial(_second_bucket, provider))
    if source is not bucket:
        log(f"warning: oss://{bucket.name}/{entry.path} is lost; reading the second copy")
    changes = None
    if point is not None:
        timeline = TimelineStore(bucket, entry.name, entry.cluster_uid)
        changes = merge_events(timeline.events(point.history, entry.revision, point.revision))
    try:
        secrets = BackupSecrets(provider, source, entry.name).of_backup(entry.date)
        if point is not None:
            # The changes may have Secrets whose key is newer than the snapshot.
            secrets = BackupSecrets(provider, bucket, entry.name).for_reading(entry.date, secrets)
    except WdripError as error:
        if entry.encrypted or config_target is not None:
            raise
        # An unencrypted snapshot can be written without the cluster's secrets.
        _write_snapshot(source, entry, target, passwords=(), changes=changes)
        log(f"warning: it is unknown whether the backup's Secrets are encrypted at rest: {error}")
        return
    if config_target is not None and secrets.secretbox_key:
        _write_config(config_target, secrets.encryption_configuration())
        try:
            _write_snapshot(source, entry, target, secrets.backup_keys, changes)
        except BaseException:
            config_target.unlink()
            raise
        log(f"write the key of its Secrets to file [{config_target}], for --encryption-provider-config")
        return
    _write_snapshot(source, entry, target, secrets.backup_keys, changes)
    if secrets.secretbox_key:
        log(
            "note: its Secrets are encrypted at rest, and an API server cannot read them without their key: "
            f"add {_CONFIG_FLAG} FILE"
        )
    elif config_target is not None:
        log(f"note: its Secrets are not encrypted at rest; {config_target} is not needed, and not written")


def _require_new(flag: str, path: Path, what: str) -> None:
    if path.name == "-":
        raise InvalidInput(flag, f"{what} is not written to standard output", "name a new file")
    if path.exists():
        raise InvalidInput(flag, f"{path} exists", "name another file")


def _write_config(path: Path, text: str) -> None:
    try:
        with open(path, "x", encoding="ascii", opener=partial(os.open, mode=0o600)) as file:
            file.write(text)
    except OSError as error:
        raise unwritable_error(_CONFIG_FLAG, path, error) from error


def _write_snapshot(
    bucket: Bucket,
    entry: BackupEntry,
    target: Path,
    passwords: Sequence[str],
    changes: Iterable[KeyChange] | None,
) -> None:
    """Download, verify and decrypt the snapshot, append `changes` to it, and move it to `target`."""
    try:
        with TemporaryDirectory(prefix=f".{target.name}.", dir=target.parent) as folder:
            fetched, decrypted = Path(folder, "object"), Path(folder, "snapshot")
            log_verbose(f"oss get object from [oss://{bucket.name}/{entry.path}]")
            bucket.download(entry.path, fetched)
            _require_checksum(fetched, entry, expected=entry.stored)
            if entry.encrypted:
                decrypt(fetched, decrypted, find_password(fetched, passwords) or passwords[0])
                # The entry's own checksum is that of the plain snapshot.
                _require_checksum(decrypted, entry, expected=entry)
                fetched = decrypted
            if changes is not None:
                append_changes(fetched, changes)
            fetched.chmod(0o600)
            fetched.replace(target)
    except OSError as error:
        raise unwritable_error("--write", target, error) from error


def _second_bucket(provider: Provider, copy: SecondCopy) -> Bucket:
    return second_bucket(provider, copy.bucket, copy.region)


def _require_checksum(path: Path, entry: BackupEntry, *, expected: ObjectFacts) -> None:
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    if digest != expected.sha256:
        raise PermanentError(
            f"backup {entry.date} of {entry.name} is damaged: its sha256 differs from the index"
        )
