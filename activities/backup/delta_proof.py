"""The second part of a drill: checks that the previous snapshot and its deltas add up to this snapshot."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial

from activities.backup.replay import publish_changes
from activities.support import clock
from activities.support.waiting import pause
from wdrip.errors import WdripError
from wdrip.models.backup.deltas import HEARTBEAT_SECONDS, UPLOAD_SECONDS
from wdrip.models.backup.index import BackupEntry, BackupIndex, DeltaProof, ProofOutcome, Verification
from wdrip.nodes.replay import ReplayFile, find_key_digest
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import DamagedDeltaError, ForkedDeltaError
from wdrip.store.timeline import TimelineStore

_UPLOAD_DELAY = timedelta(seconds=HEARTBEAT_SECONDS + 15)
"""How long after a snapshot the delta with its revision can arrive."""


def find_previous(index: BackupIndex, entry: BackupEntry) -> BackupEntry | None:
    """Return the last good snapshot before this one in the same history, if there is one."""
    if not entry.history:
        return None
    for other in index.of_cluster(entry.cluster_uid).entries:
        # Without a marker, etcd accepted no write, so that the snapshot has no checkpoint either.
        if other.history == entry.history and other.good and other.marker and other.revision < entry.revision:
            return other
    return None


def prove_deltas(
    store: TimelineStore,
    base: BackupEntry,
    entry: BackupEntry,
    log: str,
    replay: Callable[[ReplayFile], tuple[Verification, str]],
) -> DeltaProof:
    """Check that snapshot `base` plus the deltas equals snapshot `entry`. Errors are returned as outcomes.

    log: the output of the drill of `entry`, which includes a hash of its keys and values.
    replay: runs a drill of `base` with the given changes, and returns its result and such a log.
    """
    result = partial(DeltaProof, base=base.date)
    try:
        if problem := _check_coverage(store, base, entry):
            return problem
        with (
            BackupStore(store.bucket, base.name).use(base.date, "proof"),
            publish_changes(store.bucket, base, entry.revision) as changes,
        ):
            verification, replay_log = replay(changes)
    except DamagedDeltaError as error:
        outcome = ProofOutcome.GAP if isinstance(error, ForkedDeltaError) else ProofOutcome.DAMAGED
        return result(outcome=outcome, reason=str(error))
    except (WdripError, OSError) as error:
        return result(outcome=ProofOutcome.UNKNOWN, reason=str(error))
    expected, replayed = find_key_digest(log), find_key_digest(replay_log)
    if expected is None or replayed is None:
        reason = "etcd did not list its keys"
        if not verification.ok:
            reason = f"backup {base.date} is bad: {verification.reason}"
        return result(outcome=ProofOutcome.UNKNOWN, reason=reason)
    if replayed != expected:
        reason = f"the {replayed.keys} replayed keys and values differ from the snapshot's {expected.keys}"
        return result(outcome=ProofOutcome.MISMATCH, reason=reason)
    return result(outcome=ProofOutcome.MATCH, keys=replayed.keys)


def _check_coverage(store: TimelineStore, base: BackupEntry, entry: BackupEntry) -> DeltaProof | None:
    """Return a failed proof if the deltas between the snapshots are incomplete; otherwise None."""
    timeline = store.load()
    # If the snapshot was just taken, the delta with its revision may not be uploaded yet.
    while (
        not timeline.list_after(entry.history, entry.revision - 1)
        and abs(clock.now() - entry.uploaded_at) < _UPLOAD_DELAY
    ):
        pause(UPLOAD_SECONDS / 2)
        store.refresh()
        timeline = store.load()
    chain = timeline.find_chain(base.history, base.revision)
    reached = chain.last_revision if chain else base.revision
    if reached >= entry.revision:
        return None
    damaged = (span for span in timeline.damaged if span.history == base.history)
    first_missing = reached + 1
    is_damaged = any(
        span.overlaps(first_missing, first_missing) for span in damaged if span.key not in timeline.forked
    )
    outcome = ProofOutcome.DAMAGED if is_damaged else ProofOutcome.GAP
    return DeltaProof(base=base.date, outcome=outcome, reason=timeline.describe_gap(base.history, reached))
