"""Decides when and from which etcd member a cluster is backed up, and when a drill is due."""

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.backup.index import (
    DATE_FORMAT,
    BackupEntry,
    BackupIndex,
    FailedDrills,
    Quality,
    VerificationKind,
)
from wdrip.models.base.cron import Cron
from wdrip.models.base.times import describe_duration
from wdrip.models.config.backup_policy import BackupPolicy
from wdrip.models.reconcile.members import EtcdMember, Health

CATCH_UP = timedelta(minutes=1)
"""Backups missed while Temporal was down are skipped, unless they became due within this time."""

OVERLOAD_PAUSE = timedelta(minutes=5)
"""The pause before a backup that depends on an overloaded master is retried. It is 20 s otherwise."""


@dataclass(frozen=True)
class BackupSpec:
    """The settings of a Temporal schedule: either an interval or cron expressions."""

    interval: timedelta | None
    crons: tuple[str, ...]
    """Temporal's seven fields (second … year), of which any may match; empty with an interval."""
    offset: timedelta
    """Shift of an interval's ticks from the epoch; zero with a cron expression."""
    catch_up: timedelta
    note: str
    """What the Web UI shows beside the schedule."""


def build_backup_spec(cluster: str, policy: BackupPolicy) -> BackupSpec:
    """Build the cluster's schedule, with an offset from its name so that clusters do not all start at once.

    The offset is any part of an interval, or a second within the minute of a cron expression.
    """
    name_hash = int.from_bytes(hashlib.sha256(cluster.encode()).digest()[:8], "big")
    retention = f"keeps {policy.keep}" + "".join(
        f", {count} {tier}" for tier, count in policy.tiers.model_dump().items() if count
    )
    if policy.cron is not None:
        crons = tuple(f"{name_hash % 60} {fields} *" for fields in Cron(policy.cron).schedules)
        note = f"Backs up {cluster} at `{policy.cron}`; {retention}"
        return BackupSpec(None, crons, timedelta(), CATCH_UP, note)
    offset = timedelta(seconds=name_hash % policy.interval_seconds)
    note = f"Backs up {cluster} every {describe_duration(policy.interval)}; {retention}"
    return BackupSpec(policy.interval, (), offset, CATCH_UP, note)


def next_date(now: datetime, taken: Collection[str]) -> str:
    """Return the date for a backup that begins now, later than every date in `taken`.

    This keeps backups unique and in order if two begin in one minute, or if the clock is set back.
    """
    date = now.astimezone(UTC).replace(second=0, microsecond=0)
    if taken:
        latest = datetime.strptime(max(taken), DATE_FORMAT).replace(tzinfo=UTC)
        date = max(date, latest + timedelta(minutes=1))
    return date.strftime(DATE_FORMAT)


def choose_backup_member(
    members: Sequence[EtcdMember],
    different: Collection[str] = (),
    old: Collection[str] = (),
    overloaded: Collection[str] = (),
) -> EtcdMember:
    """Choose a healthy voter: prefer one whose data matches the majority, then a follower, then the newest.

    different: ids of the members whose data differs. If all differ, the leader is chosen, because a member
        that returns with other data starts as a follower.
    old: names of the members that an upgrade has not replaced yet. They are preferred to followers, because a
        rollback needs their backups.
    overloaded: names of the members whose masters lack CPU. Even the leader is preferred to them.

    Raises TemporaryError if no voter is healthy: the quorum is then at risk, and a backup only adds load.
    """
    healthy = [member for member in _list_voters(members) if member.health is Health.HEALTHY]
    if not healthy:
        raise TemporaryError("no etcd member is healthy, so no backup can be taken")
    if all(member.id in different for member in healthy):
        healthy = [member for member in healthy if member.leader] or healthy

    def rank(member: EtcdMember) -> tuple[bool, bool, bool, bool, int, str]:
        data_differs, is_upgraded = member.id in different, member.name not in old
        is_slow = member.name in overloaded
        return data_differs, is_upgraded, is_slow, member.leader, -(member.revision or 0), member.name

    return min(healthy, key=rank)


def choose_surviving_member(
    members: Sequence[EtcdMember],
    min_revision: int,
    different: Collection[str] = (),
    old: Collection[str] = (),
    *,
    has_lineages: bool = False,
) -> EtcdMember:
    """Choose the voter with the highest revision, for a snapshot after etcd has lost its quorum.

    different: ids of the members whose data differs from the majority's. They are the last choice.
    old: names of the members that an upgrade has not replaced yet. They win a tie.
    has_lineages: if no member is above `min_revision`, accept one below it. Its snapshot then shows whether
        it only lags, or has newer data because etcd went back.
    Raises PermanentError if no member is above `min_revision`, or if all of those report the CORRUPT alarm:
    their snapshot would become the newest backup, and a recovery would restore the alarm.
    """
    voters = _list_voters(members)
    newer = [member for member in voters if (member.revision or 0) > min_revision]
    if not newer and has_lineages and all(member.revision != min_revision for member in voters):
        newer = [member for member in voters if member.revision]
    if not newer:
        raise nothing_newer_error(min_revision)
    intact = [member for member in newer if not member.corrupt]
    if not intact:
        raise PermanentError("etcd has raised the alarm CORRUPT, and a snapshot would include that alarm")
    return max(
        intact, key=lambda member: (member.id not in different, member.revision or 0, member.name in old)
    )


def nothing_newer_error(min_revision: int) -> PermanentError:
    return PermanentError(f"no reachable etcd member has a revision above {min_revision}")


def _list_voters(members: Sequence[EtcdMember]) -> list[EtcdMember]:
    return [member for member in members if member.started and not member.learner]


def choose_backup_to_drill(
    index: BackupIndex, policy: BackupPolicy, now: datetime, failed: FailedDrills | None = None
) -> BackupEntry | None:
    """Return the newest backup if a restore drill is due; None if none is due, or if that backup is bad.

    A drill is due when none has succeeded within the policy's interval. Drills dated in the future are
    ignored.

    failed: the drills that have failed since the last successful one. A single failure does not delay the
        next drill. Further failures delay it by 1, 4, 16, … hours, up to the policy's interval, because each
        drill puts load on a master.
    """
    if failed is not None and timedelta() <= now - failed.last < _pause_after(failed.count, policy):
        return None
    if not index.entries or _has_recent_successful_drill(index, policy, now):
        return None
    newest = index.entries[0]
    return None if newest.quality is Quality.BAD else newest


def _has_recent_successful_drill(index: BackupIndex, policy: BackupPolicy, now: datetime) -> bool:
    results = (result for entry in index.entries for result in entry.verdicts)
    drills = [result for result in results if result.kind is VerificationKind.DRILL and result.ok]
    interval = timedelta(seconds=policy.drill_every_seconds)
    return any(timedelta() <= now - drill.verified_at < interval for drill in drills)


def _pause_after(failures: int, policy: BackupPolicy) -> timedelta:
    """Return the backoff after failed drills: none, 1 h, 4 h and so on, up to the drill interval."""
    if failures < 2:
        return timedelta()
    return min(timedelta(hours=4 ** min(failures - 2, 6)), timedelta(seconds=policy.drill_every_seconds))
