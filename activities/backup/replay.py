"""Hands the recorded changes after a snapshot to the machine that replays them."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import uuid4

from temporalio import activity
from temporalio.exceptions import CancelledError

from activities.backup.snapshots import URL_SECONDS
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import WdripError
from wdrip.models.backup.deltas import DeltaEvent
from wdrip.models.backup.index import BackupEntry
from wdrip.nodes.replay import NO_CHANGES, ReplayFile
from wdrip.store.deltas import DamagedDeltaError, ForkedDeltaError
from wdrip.store.replay import KeyChange, KeyGap, merge_events, write_replay_file
from wdrip.store.timeline import TimelineStore


@contextmanager
def publish_changes(
    bucket: Bucket, base: BackupEntry, revision: int, password: str = ""
) -> Iterator[ReplayFile]:
    """Put the changes from the snapshot up to `revision` into the bucket, until the context ends.

    password: a backup key that the machine has. By default it is the cluster's present one, because the
    snapshot's own may be retired, and must not open later changes.
    Raises PermanentError at a gap, or DamagedDeltaError after it has marked the delta as damaged.
    """
    if revision <= base.revision:
        yield NO_CHANGES
        return
    store = TimelineStore(bucket, base.name, base.cluster_uid)
    password = password or store.secrets.newest(base.date).backup_key
    with ExitStack() as stack:
        try:
            changes = merge_events(_until_cancelled(store.events(base.history, base.revision, revision)))
            published = stack.enter_context(publish_replay(bucket, base, changes, password))
        except DamagedDeltaError as error:
            if is_unusable(error, base):
                store.mark_damaged(error)
            raise
        yield published


@contextmanager
def publish_replay(
    bucket: Bucket, base: BackupEntry, changes: Iterable[KeyChange | KeyGap], password: str
) -> Iterator[ReplayFile]:
    """Put the encrypted file that replays these changes into the bucket, until the context ends."""
    key = names.backup_dump_key(base.name, base.date, f"replay-{uuid4().hex[:12]}")
    with TemporaryDirectory(prefix="wdrip-replay-") as folder:
        path = Path(folder, "changes")
        written = write_replay_file(changes, path, password)
        bucket.upload(key, path)
    try:
        yield replace(written, url=bucket.presigned_get(key, URL_SECONDS))
    finally:
        # If this fails, retention deletes the object together with the snapshot.
        with suppress(WdripError):
            bucket.delete(key)


def is_unusable(error: Exception, base: BackupEntry) -> bool:
    """False if the delta only fails to continue a snapshot without a marker, and may continue another one."""
    return bool(base.marker) or not isinstance(error, ForkedDeltaError)


def _until_cancelled(events: Iterable[DeltaEvent]) -> Iterator[DeltaEvent]:
    for event in events:
        if activity.is_cancelled():
            raise CancelledError("cancelled while reading the deltas")
        yield event
