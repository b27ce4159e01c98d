"""What must hold for the states that wdrip offers, whatever has happened to the cluster."""

import time
from datetime import UTC, datetime, timedelta

from tests.localcloud.running import wait_until
from tests.recording.cluster import POLICY
from tests.recording.truth import COUNTER
from wdrip.errors import InvalidInput
from wdrip.planning.backup.continuous import MAX_LAG, needs_snapshot
from wdrip.store.deltas import decode_delta, list_deltas
from wdrip.store.replay import merge_events

ACCURACY_SECONDS = 5
"""As docs/reference/backup/backup.md states it."""
RESUME_SECONDS = 120


class WrongStateError(AssertionError):
    """A failure that no slow host explains. hack/test.sh gives it no second run."""


def to_datetime(seconds):
    return datetime.fromtimestamp(seconds, UTC)


def list_all_deltas(cluster):
    return list_deltas(cluster.bucket, "c1", cluster.record.uid)


def find_real_branches(branches, state, revision):
    """Return those of the branches that had this state at this revision. There must be one."""
    branches = [one for one in branches if revision <= one.last_revision and one.state_at(revision) == state]
    if not branches:
        raise WrongStateError(f"etcd never had the state that wdrip offers for revision {revision}")
    return branches


def check_state(cluster, store, point):
    """Replay the point's deltas on the real state of its snapshot. Return the branches with that result."""
    base = store.index.find_entry(point.date)
    # The writer notes a write only after etcd's reply.
    with cluster.writer.lock:
        state = cluster.snapshot_branches[base.date].state_at(base.revision)
    changes = merge_events(store.events(point.history, base.revision, point.revision))
    state |= {change.key: change.value for change in changes}
    covered = [span for span in store.list_manifests() if span.history == point.history]
    for delta in store.list_deltas(point.history, base.revision, point.revision):
        is_covered = any(span.overlaps(delta.first_revision, delta.last_revision) for span in covered)
        assert delta.sha256 or not is_covered, f"{delta.key} replaces a delta of a manifest"
    existing = {key: value for key, value in state.items() if value is not None}
    return find_real_branches(cluster.writer.branches, existing, point.revision)


def check_currency(branches, revision, at):
    if not any(one.was_current(revision, at - ACCURACY_SECONDS, at + ACCURACY_SECONDS) for one in branches):
        raise WrongStateError(f"revision {revision} was not current at {to_datetime(at)}, without a warning")


def check_time(cluster, store, at):
    """Check the state that wdrip returns for a time. Return its point, or why wdrip rejects the time."""
    try:
        point = store.resolve_time(to_datetime(at), cluster.now())
    except InvalidInput as error:
        return error
    branches = check_state(cluster, store, point)
    if not point.warning:
        check_currency(branches, point.revision, at)
    elif "before that period" in point.warning and not any(
        branch.had_reached(point.revision, at + ACCURACY_SECONDS) for branch in branches
    ):
        raise WrongStateError(f"{point} is later than {to_datetime(at)}")
    return point


def check_rejection(chains, at, error):
    """Check that a time which wdrip rejects is in no range that it shows."""
    is_shown = any(one.start <= to_datetime(at) <= one.end for chain in chains for one in chain.ranges)
    # A range begins at an estimate, which a wrong clock of the worker shifts.
    assert "is before the recoverable range" in str(error) or not is_shown, error


def check_newest(cluster, usable):
    """Check the newest state after each snapshot.

    usable: takes a snapshot and the deltas in the bucket, and returns those known to be of its branch.
    """
    deltas, store = list_all_deltas(cluster), cluster.open_timeline()
    # Survivors' snapshots come last: the store remembers the deltas that do not continue them.
    for base in sorted(store.index.entries, key=lambda entry: not entry.marker):
        reached = base.revision
        for delta in usable(base, [delta for delta in deltas if delta.history == base.history]):
            if delta.first_revision <= reached + 1:
                reached = max(reached, delta.last_revision)
        point = store.resolve_newest(base)
        offered = (point or base).revision
        # The deltas that cannot continue a survivor's snapshot are offered with the snapshot before it.
        if offered < reached and base.marker:
            raise WrongStateError(
                f"after {base.date}, the bucket has revision {reached}, but {offered} is offered"
            )
        if point:
            check_state(cluster, store, point)


def await_recording(cluster):
    """Wait until a new write is in a delta, and return that write."""
    write, seen = cluster.writer.write(), set()

    def is_uploaded():
        time.sleep(0.5)
        for delta in set(list_all_deltas(cluster)) - seen:
            seen.add(delta)
            if delta.first_revision <= write.revision <= delta.last_revision:
                events = decode_delta(delta, cluster.bucket.get(delta.key), cluster.password)
                if any(event.value == write.puts[COUNTER] for event in events):
                    return True
        return False

    assert wait_until(is_uploaded, RESUME_SECONDS), "the recording has not resumed"
    return write


def is_offered(cluster, write):
    """True if a recovery would now restore this write."""
    store = cluster.open_timeline()
    base = store.index.entries[0]
    point = store.resolve_newest(base)
    if point is None:
        return (
            cluster.snapshot_branches[base.date] is cluster.writer.branch and base.revision >= write.revision
        )
    return point.revision >= write.revision and cluster.writer.branch in check_state(cluster, store, point)


def asks_for_snapshot(cluster, write):
    """True if the check of the backups starts one, now or when it sees that this write never arrives."""
    timeline = cluster.read_checked_timeline()
    newest = timeline.snapshots[0]
    now = max(datetime.now(UTC), newest.uploaded_at + timedelta(minutes=1))
    ends = [span.end for span in timeline.spans if span.history == newest.history]
    is_stalled = max(ends, default=to_datetime(0)) < to_datetime(write.sent)
    return needs_snapshot(timeline, POLICY, now + (MAX_LAG + timedelta(minutes=1)) * is_stalled)
