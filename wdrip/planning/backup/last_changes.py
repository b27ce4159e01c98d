"""Decides which old master a recovery to the newest state reads, and from which revision."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import NamedTuple

from wdrip.errors import PermanentError
from wdrip.models.recovery.last_changes import LastChanges, OldMember


class Source(NamedTuple):
    """An old member, and what is copied from it."""

    member: OldMember
    since: int | None
    """Its changes after this revision are copied. With 0, all keys are; with None, it has nothing newer."""


def list_trusted_members(
    members: Sequence[OldMember], backup_member: str, different: Collection[str], *, is_split: bool
) -> list[OldMember]:
    """Return the members whose changes can be added to the backup.

    backup_member: the name of the member whose snapshot it is. If the members disagree and no majority
        decides, only that one is trusted, because the data of two sides cannot be merged.
    different: the ids of the members whose data differs from the majority's.
    """
    agreeing = [member for member in members if member.member_id not in different]
    if agreeing and not is_split:
        return agreeing
    return [member for member in members if member.node_name == backup_member]


def choose_masters_to_boot(
    stopped: Sequence[str], silent: Sequence[str], *, has_quorum: bool, were_rebooted: bool
) -> tuple[str, ...]:
    """Return the masters that are booted to be read. A member with a quorum already has all their writes.

    silent: the masters that run no commands, although ECS reports them as running.
    were_rebooted: healing has already tried to reboot those.
    """
    return () if has_quorum else (*stopped, *(() if were_rebooted else silent))


def list_unread(result: LastChanges, members: Sequence[OldMember], empty: Collection[str]) -> list[str]:
    """Return the masters whose disks may have acknowledged writes that `result` lacks.

    empty: the masters that have reported that they have no data of etcd. Silence proves nothing.
    """
    if result.has_quorum:
        return []
    masters = {*result.answered, *result.silent, *result.stopped}
    return sorted(masters.difference(empty, (member.instance_id for member in members)))


def demote_outdated(members: Sequence[OldMember], revision: int) -> list[OldMember]:
    """Return the members, of which those with older data than `revision` count as having no quorum.

    Use it for members that the recovery has started itself: their quorum has acknowledged no newer write.
    """
    return [one._replace(has_quorum=one.has_quorum and one.revision >= revision) for one in members]


def choose_source(members: Sequence[OldMember], revision: int, read_at: datetime) -> Source | None:
    """Choose the member with the newest state; None if there is no member.

    revision: the restored etcd has the old one's state at this revision.
    read_at: when that state, or the snapshot that it is based on, was read from the old etcd.

    A member can go back to older data, and reuse revisions, only while it is stopped. So the changes after
    `revision` suffice if the member has run since `read_at`. Otherwise all its keys are copied.
    Raises PermanentError if etcd has gone back to before `revision`, and accepts writes there.
    """

    def has_run_since(member: OldMember) -> bool:
        return member.started <= read_at

    def rank(member: OldMember) -> tuple[bool, int, bool]:
        # Any member with a quorum has all acknowledged writes.
        return member.has_quorum, 0 if member.has_quorum else member.revision, has_run_since(member)

    member = max(members, key=rank, default=None)
    if member is None:
        return None
    if not member.has_quorum and member.revision <= revision:
        return Source(member, None)
    if member.revision < revision:
        raise PermanentError(
            f"etcd has gone back from revision {revision} to {member.revision}, so the changes on "
            f"{member.instance_id} do not continue the planned state"
        )
    return Source(member, revision if has_run_since(member) else 0)
