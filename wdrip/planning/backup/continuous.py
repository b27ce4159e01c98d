"""Decides whether a continuous backup is healthy, and which base snapshots and deltas it must retain."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.api.conditions import Reason
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.timeline import Recording, RecoverableRange
from wdrip.models.base.times import describe_duration
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.planning.backup.timeline import Timeline, find_doubt, format_time, resolve_newest

MAX_LAG = timedelta(minutes=5)
"""The age of the newest delta at which the recording counts as behind. A reboot takes less."""

BASES_PER_WINDOW = 6
"""One snapshot is retained for each such part of the recovery window, which limits the deltas to replay."""
MAX_BASES = 24
MAX_RETAINED_BYTES = 16 << 30
"""The limit for all deltas of a cluster. Those after its newest snapshot are retained in any case."""
_BASES_PER_LIMIT = 8
"""One snapshot is retained for each such part of that limit, so that the range shrinks in small steps."""
MAX_REPLAY_BYTES = 2 << 30
"""More deltas than this after the newest snapshot cause another one, after which they can be deleted."""

_MIN_SNAPSHOT_AGE = timedelta(minutes=1)
"""Prevents a loop of snapshots if they do not solve the problem."""


def assess_recording(timeline: Timeline, policy: BackupPolicy | None, now: datetime) -> Recording:
    """Return the recoverable ranges and what is wrong. policy: None if the cluster is not running."""
    history = timeline.snapshots[0].history if timeline.snapshots else ""
    newest = max((span.end for span in timeline.spans if span.history == history), default=None)
    reason = message = ""
    if policy and policy.continuous:
        reason, message = _find_problem(timeline, now)
        if not reason and (message := _describe_short_window(timeline, policy.recovery_window, now)):
            reason = Reason.RECOVERY_WINDOW_NOT_MET
    periods = timeline.ranges
    if reason and periods:
        message += f"; the newest recoverable range is {periods[-1]}"
    return Recording(
        ranges=tuple(
            RecoverableRange(
                history=period.history, start=period.first_second, end=period.end.replace(microsecond=0)
            )
            for period in periods
        ),
        newest_delta=newest,
        lag_seconds=None if newest is None else max(0, int((now - newest).total_seconds())),
        reason=reason,
        message=message,
    )


def needs_snapshot(timeline: Timeline, policy: BackupPolicy, now: datetime) -> bool:
    """True if a snapshot is needed now: to start or restart recording, end a gap, or shorten the replay."""
    if not policy.continuous or not timeline.snapshots:
        return False
    newest, last_progress = timeline.snapshots[0], _find_last_progress(timeline)
    if now - newest.uploaded_at < _MIN_SNAPSHOT_AGE:
        return False
    if last_progress is None or _count_new_bytes(timeline) > MAX_REPLAY_BYTES:
        return True
    # Deltas may be unable to continue a snapshot without a marker. They show that etcd accepts writes again.
    if not newest.marker and timeline.list_after(newest.history, newest.revision):
        return True
    reason, _ = _find_problem(timeline, now)
    # A snapshot restarts a stalled recording. Try that only once: if it fails, so would the next one.
    should_restart = reason == Reason.RECORDING_BEHIND and newest.uploaded_at <= last_progress + MAX_LAG
    return should_restart or reason == Reason.RECORDING_GAP


def is_full(timeline: Timeline) -> bool:
    """True if recording must end, because the deltas that cannot be deleted exceed the limit."""
    return _count_new_bytes(timeline) > MAX_RETAINED_BYTES


def _count_new_bytes(timeline: Timeline) -> int:
    """Return the size of the deltas after the newest snapshot."""
    if not timeline.snapshots:
        return 0
    newest = timeline.snapshots[0]
    spans = timeline.list_after(newest.history, newest.revision)
    # Compare the times too, or a forged delta with a huge revision would count as new forever.
    return sum(span.size for span in spans if span.end > newest.uploaded_at)


def _find_last_progress(timeline: Timeline) -> datetime | None:
    """Return the time of the newest delta, or of the snapshot that started the recording if that is later.

    None if the newest snapshot was taken without continuous backup.
    """
    history = timeline.snapshots[0].history if timeline.snapshots else ""
    # Only a snapshot that was taken with continuous backup has a `settings_digest`.
    recorded = list(
        takewhile(lambda entry: entry.settings_digest and entry.history == history, timeline.snapshots)
    )
    if not recorded:
        return None
    recording_started = recorded[-1].uploaded_at  # The snapshots are newest first.
    delta_times = [span.end for span in timeline.spans if span.history == history]
    return max([recording_started, *delta_times])


def _find_problem(timeline: Timeline, now: datetime) -> tuple[str, str]:
    """Return the reason and message of the recording's first problem, or two empty strings."""
    last = _find_last_progress(timeline)
    if last is None:
        return "", ""
    base = timeline.snapshots[0]
    point = resolve_newest(timeline, base)
    if point is not None and point.warning:
        cause = timeline.describe_gap(base.history, point.revision)
        return Reason.RECORDING_GAP, f"changes since {format_time(point.time)} cannot be recovered: {cause}"
    if now - last > MAX_LAG:
        return Reason.RECORDING_BEHIND, f"no delta was uploaded since {format_time(last)}"
    chain = timeline.find_chain(base.history, base.revision)
    if chain is not None and not chain.spans[-1].timed:
        return Reason.RECORDING_CLOCK_WRONG, "the times of the newest deltas contradict the bucket's clock"
    return _find_bad_deltas(timeline)


def _find_bad_deltas(timeline: Timeline) -> tuple[str, str]:
    """Return (reason, message) if a drill or an etcd split makes the deltas suspect; else empty strings."""
    if doubted := find_doubt(timeline.snapshots, timeline.snapshots[0].history):
        return Reason.RECORDING_BAD, doubted.delta_doubt
    proof = next((entry.delta_proof for entry in timeline.snapshots if entry.delta_proof), None)
    if proof is not None and proof.failed:
        return Reason.RECORDING_BAD, proof.describe()
    return "", ""


def _describe_short_window(timeline: Timeline, window: timedelta, now: datetime) -> str:
    """Say which limit keeps the recoverable times from reaching back as far as the window; empty if none."""
    if not timeline.chains:
        return ""
    covered = now - min(chain.spans[0].start for chain in timeline.chains)
    if covered >= window:
        return ""
    size = sum(span.size for chain in timeline.chains for span in chain.spans)
    bases = _list_wanted_dates(timeline, now - window, window) | {timeline.snapshots[0].date}
    # Retention deletes the deltas of a whole base, so the rest can be well below the limit. And the window
    # also needs those of the base before its start.
    is_near_limit = size > MAX_RETAINED_BYTES * 2 / 3
    needed = size * window.total_seconds() / max(1, covered.total_seconds())
    if is_near_limit and needed + MAX_RETAINED_BYTES / _BASES_PER_LIMIT > MAX_RETAINED_BYTES:
        cause = f"etcd changes so much that its deltas do not fit into {MAX_RETAINED_BYTES >> 30} GiB"
    elif len(bases) >= MAX_BASES:
        cause = f"gaps, recoveries and changed settings need more than {MAX_BASES} base snapshots"
    else:
        return ""
    return (
        f"the recovery window of {describe_duration(window)} is not met, because {cause}; remove the cause, "
        "or lower `backup.recoveryWindowSeconds`"
    )


@dataclass(frozen=True)
class DeltaRetention:
    """What the recovery window needs."""

    bases: frozenset[str]
    """The dates of the snapshots to retain."""
    expired: Mapping[str, int]
    """For each history, the revision up to which its deltas are no longer needed."""
    cutoff: datetime
    """The start of the window. The deltas of any other history expire if they were uploaded before it."""


def plan_delta_retention(
    timeline: Timeline, policy: BackupPolicy, now: datetime, in_use: Collection[str] = ()
) -> DeltaRetention:
    """Plan which snapshots and deltas to retain, so that any time in the recovery window can be restored.

    A base is a snapshot onto which deltas are replayed. If there are too many bases or deltas, the oldest
    expire early, which shortens the recoverable range.
    in_use: the dates of snapshots whose deltas may be being read, and must therefore not expire.
    """
    cutoff = now - policy.recovery_window
    wanted = _list_wanted_dates(timeline, cutoff, policy.recovery_window)
    # The newest snapshot is no candidate, because it is always retained.
    candidates = [entry for entry in timeline.snapshots[1:] if entry.date in wanted]
    bases = _take_bases_within_limits(timeline, candidates)
    used = [entry for entry in timeline.snapshots if entry.date in in_use]
    expired = _find_expired_revisions(timeline, candidates, [*bases, *used])
    # Retain the snapshot that marks the deltas as suspect, or a recovery would replay them.
    if bases and (doubted := find_doubt(timeline.snapshots, bases[0].history)):
        bases.append(doubted)
    return DeltaRetention(frozenset(base.date for base in bases), expired, cutoff)


def _list_wanted_dates(timeline: Timeline, cutoff: datetime, window: timedelta) -> set[str]:
    """Return the dates of the snapshots that would be retained if there were no limits."""
    bases = list(_select_bases(timeline, cutoff, window))
    recent = [entry for entry in timeline.snapshots if entry.uploaded_at > cutoff]
    # A snapshot that is already a base stays one, even if a listing of the bucket omits its deltas.
    marked_bases = [entry for entry in recent if entry.base_only]
    # A failed drill is recorded in its snapshot's entry, which warns of the deltas before it.
    with_failed_drill = [entry for entry in recent if entry.delta_proof and entry.delta_doubt]
    dates = {entry.date for entry in (*bases, *marked_bases, *with_failed_drill)}
    return dates | _list_warning_dates(timeline, bases)


def _list_warning_dates(timeline: Timeline, bases: Collection[BackupEntry]) -> set[str]:
    """Return the dates of the snapshots whose entries warn that the deltas after a base may be wrong.

    Only the newest warning of each etcd history counts.
    """
    oldest_first = reversed(timeline.snapshots)
    newest_warning = {entry.history: entry.date for entry in oldest_first if entry.delta_doubt}
    return {
        newest_warning[base.history] for base in bases if base.date < newest_warning.get(base.history, "")
    }


def _take_bases_within_limits(timeline: Timeline, candidates: list[BackupEntry]) -> list[BackupEntry]:
    """Return the newest snapshot, and as many candidates as MAX_BASES and MAX_RETAINED_BYTES allow."""
    bases = list(timeline.snapshots[:1])
    for entry in candidates[: MAX_BASES - 1]:
        replay_from = _find_oldest_revisions([*bases, entry])
        spans = (span for span in timeline.spans if span.history in replay_from)
        needed_spans = (span for span in spans if span.last_revision > replay_from[span.history])
        if sum(span.size for span in needed_spans) > MAX_RETAINED_BYTES:
            break
        bases.append(entry)
    return bases


def _find_expired_revisions(
    timeline: Timeline, candidates: list[BackupEntry], retained: list[BackupEntry]
) -> dict[str, int]:
    """Return, for each etcd history, the revision up to which its deltas can be deleted.

    The deltas after a `retained` snapshot must stay. If a history has snapshots among the `candidates` for
    retention but none was retained, all of its deltas can be deleted.
    """
    histories = {entry.history for entry in candidates}
    expired = {chain.history: chain.last_revision for chain in timeline.chains if chain.history in histories}
    for history, revision in _find_oldest_revisions(retained).items():
        # The deltas of a span share one manifest, so a span that is partly needed stays as a whole.
        needed_spans = (
            span for span in timeline.spans if span.history == history and span.last_revision > revision
        )
        expired[history] = min([revision, *(span.first_revision - 1 for span in needed_spans)])
    return expired


def _select_bases(timeline: Timeline, cutoff: datetime, window: timedelta) -> Iterator[BackupEntry]:
    """Yield the snapshots from which deltas are replayed to reach any time in the recovery window.

    These are the first snapshot of each chain, of each part of the window, after each change of settings, and
    after each part of the limit for deltas.
    """
    seconds = (window / BASES_PER_WINDOW).total_seconds()

    def find_group(entry: BackupEntry) -> tuple[float, str]:
        return entry.taken_at.timestamp() // seconds, entry.settings_digest

    for chain in timeline.chains:
        bases = [chain.bases[0]]
        # Deltas may be unable to continue a snapshot that was taken while etcd accepted no write.
        for entry in (entry for entry in chain.bases[1:] if entry.marker):
            between = (
                span for span in chain.spans if bases[-1].revision < span.last_revision <= entry.revision
            )
            is_far = sum(span.size for span in between) >= MAX_RETAINED_BYTES / _BASES_PER_LIMIT
            if is_far or not bases[-1].marker or find_group(entry) != find_group(bases[-1]):
                bases.append(entry)
        # A base serves the times up to the next base, so one from before the cutoff may still be needed.
        ends = [*(base.uploaded_at for base in bases[1:]), chain.end]
        yield from (base for base, end in zip(bases, ends, strict=True) if end > cutoff)


def _find_oldest_revisions(entries: Collection[BackupEntry]) -> dict[str, int]:
    """Return the lowest revision of these snapshots in each history."""
    # In the result, each lower revision overwrites the higher one.
    descending = sorted(entries, key=lambda entry: -entry.revision)
    return {entry.history: entry.revision for entry in descending if entry.history}
