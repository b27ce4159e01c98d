"""Chooses the point in time of a recovery, and makes it fall back to the snapshot if the deltas fail."""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from time import monotonic
from typing import TypeVar

from temporalio import activity
from temporalio.exceptions import ApplicationError

from activities.backup.replay import is_unusable
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.failures import BACKUP_REFUSED
from wdrip.models.backup.deltas import Delta, deltas_folder
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.backup.last_recovery import RestoredState
from wdrip.models.backup.timeline import PointInTime, Span
from wdrip.models.base.text import truncate
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.backup.timeline import CLOCK_TOLERANCE, find_doubt, format_time, resolve_newest
from wdrip.store.deltas import DamagedDeltaError
from wdrip.store.timeline import TimelineStore

VERIFY_SECONDS = 15
"""How long an offer reads deltas; it must be planned within a minute. The replay verifies all of them."""

OFFER_ATTEMPTS = 3
REPLAY_ATTEMPTS = 15
"""From these attempts of their activities on, a temporary error counts as a failure of the deltas."""

_Object = TypeVar("_Object", Span, Delta)


class _TimeLimitedStore(TimelineStore):
    """Raises TemporaryError instead of downloading deltas for longer than VERIFY_SECONDS."""

    def __init__(self, bucket: Bucket, base: BackupEntry, index: BackupIndex) -> None:
        super().__init__(bucket, base.name, base.cluster_uid, index)
        self._deadline = monotonic() + VERIFY_SECONDS

    def download(self, deltas: Iterable[_Object]) -> Iterator[tuple[_Object, bytes | None]]:
        for downloaded in super().download(deltas):
            if monotonic() >= self._deadline:
                raise TemporaryError("the deltas were not verified in time")
            yield downloaded


def find_newest_point(
    bucket: Bucket,
    base: BackupEntry,
    index: BackupIndex,
    *,
    split: bool = False,
    upgraded: bool = False,
    until: RestoredState | None = None,
) -> PointInTime | None:
    """Return the newest point in time that the deltas after snapshot `base` reach; None if it has none.

    If the deltas cannot be used, return the time of the snapshot itself, with a warning that says why.

    split: True if etcd is split now.
    upgraded: True if some deltas were written after an upgrade, so that the target cannot read them.
    until: the state that the last recovery restored. The deltas after it are what that recovery undid.
    """
    if until and (until.history != base.history or until.revision <= base.revision):
        return None
    if not base.history:
        return _falling_short(_without_deltas(base, ""), until) if until else None
    doubted = find_doubt(index.of_cluster(base.cluster_uid).entries, base.history)
    if (doubted or split) and until is None:
        doubt = doubted.delta_doubt if doubted else "etcd is split, so the deltas of both sides may be mixed"
        return _without_deltas(base, f"{doubt}; `--at TIME` replays them anyway")
    if upgraded:
        return _without_deltas(base, "they span an upgrade; `--at TIME` selects a time before it")
    return _read_point(bucket, base, index, until)


def _read_point(
    bucket: Bucket, base: BackupEntry, index: BackupIndex, until: RestoredState | None
) -> PointInTime | None:
    """Read the point from the deltas; if they cannot be read, return the snapshot's own with a warning."""
    try:
        if (earlier_replay_failure := bucket.get(_failure_key(base))) is not None:
            return _without_deltas(base, _parse_failure(earlier_replay_failure))
        store = _TimeLimitedStore(bucket, base, index)
        return _read_restored_point(store, base, until) if until else _read_newest_point(store, base)
    except WdripError as error:
        if isinstance(error, TemporaryError) and activity.info().attempt < OFFER_ATTEMPTS:
            raise
        return _without_deltas(base, str(error))


def find_earlier_base(bucket: Bucket, plan: RecoveryPlan, index: BackupIndex) -> BackupEntry | None:
    """Return an earlier snapshot than the plan's, if only that one may lead to the newest deltas.

    A member without a quorum may have lagged, and nothing may prove that the deltas continue its snapshot.
    """
    backup = plan.backup
    store = TimelineStore(bucket, backup.name, backup.cluster_uid, index)
    if store.is_checkpointed(backup):
        return None
    earlier = (entry for entry in map(index.find_entry, plan.fallbacks) if entry is not None)
    return next(
        (one for one in earlier if one.history == backup.history and store.is_checkpointed(one)), None
    )


def _read_newest_point(store: TimelineStore, base: BackupEntry) -> PointInTime | None:
    """Return the newest point in time after `base`, and verify its deltas if that can be done quickly."""
    try:
        point = store.resolve_newest(base)
    except TemporaryError:
        # The deltas could not be verified now. Use them unverified, because the replay verifies them anyway.
        point = resolve_newest(store.load(), base)
    if (point and point.warning) or not (warning := _describe_later_recorder(store, base, point)):
        return point
    return (point or _without_deltas(base, "")).model_copy(update={"warning": warning})


def _describe_later_recorder(store: TimelineStore, base: BackupEntry, point: PointInTime | None) -> str:
    """Return a warning if a recorder has begun after the point's last delta, or the snapshot, was uploaded.

    After etcd has gone back, the new deltas repeat recorded revisions, so nothing else shows that they exist.
    """
    # A failure here must not cost the recovery its deltas.
    with suppress(WdripError):
        probe = store.bucket.head(f"{store.deltas_folder}clock")
        if probe is None or (point and probe.modified < point.time - CLOCK_TOLERANCE):
            return ""
        last = point and store.list_deltas(point.history, point.revision - 1, point.revision)[-1]
        uploaded = store.bucket.head(last.key if last else base.path)
        # The first snapshot starts the recorders.
        if uploaded and probe.modified > uploaded.modified + (timedelta() if last else CLOCK_TOLERANCE):
            return (
                f"a recorder was still running at {format_time(probe.modified)}, but none of its changes "
                "follow this state; if etcd went back to older data, this is the state before that"
            )
    return ""


def _read_restored_point(store: TimelineStore, base: BackupEntry, restored: RestoredState) -> PointInTime:
    """Return the state that the last recovery restored, or the last one before it that the deltas reach."""
    newest = resolve_newest(store.load(), base) or _without_deltas(base, "")
    if newest.revision < restored.revision:
        return _falling_short(newest, restored)
    with suppress(TemporaryError):
        store.resolve_revision(restored.history, restored.revision)
    return PointInTime(date=base.date, history=base.history, revision=restored.revision, time=restored.time)


def _falling_short(point: PointInTime, restored: RestoredState) -> PointInTime:
    """Add the warning that the last recovery restored more, as it does with the old masters' last changes."""
    warning = f"the last recovery restored revision {restored.revision}, which no backup or delta reaches"
    return point.model_copy(update={"warning": warning})


@contextmanager
def falling_back(bucket: Bucket, plan: RecoveryPlan, point: PointInTime) -> Iterator[None]:
    """Turn a failed replay into BACKUP_REFUSED, after which the workflow offers another recovery.

    That recovery stops before the damaged delta, or uses no deltas. If the user has requested a point in
    time, there is no fallback, and the failure becomes a PermanentError.
    """
    try:
        yield
    except (WdripError, OSError) as error:
        if isinstance(error, TemporaryError) and activity.info().attempt < REPLAY_ATTEMPTS:
            raise
        base = plan.backup
        message = f"the changes after backup {base.date} cannot be replayed: {error}"
        if plan.at is not None:
            raise PermanentError(f"{message}; `--backup {base.date}` restores the snapshot alone") from error
        # The next offer must not repeat the failure. If a delta is damaged, `publish_changes` has already
        # marked it. Store any other failure in the bucket, where `find_newest_point` looks for it.
        folder = deltas_folder(base.name, base.cluster_uid)
        is_marked = isinstance(error, DamagedDeltaError) and error.delta.key.startswith(folder)
        if not is_marked or not is_unusable(error, base):
            reason = f"the replay has failed (`--at {format_time(point.time)}` tries again): {error}"
            bucket.put(_failure_key(base), json.dumps({"reason": reason}).encode())
        raise ApplicationError(truncate(message), type=BACKUP_REFUSED, non_retryable=True) from None


def _failure_key(base: BackupEntry) -> str:
    return names.backup_replay_failure_key(base.name, base.date)


def _parse_failure(content: bytes) -> str:
    """Return the reason in a stored failure. wdrip 0.6.0 stored it as plain text."""
    with suppress(ValueError, TypeError, KeyError):
        return str(json.loads(content)["reason"])
    return content.decode(errors="replace")


def _without_deltas(base: BackupEntry, reason: str) -> PointInTime:
    """Return the snapshot's own point in time, with a warning that says why no deltas are replayed."""
    return PointInTime(
        date=base.date,
        history=base.history,
        revision=base.revision,
        time=base.taken_at,
        warning=f"the deltas are not used: {reason}",
    )
