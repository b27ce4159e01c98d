"""Which etcd member a backup is taken from."""

from collections.abc import Collection, Sequence

from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.reconcile.members import EtcdMember, Health


def choose_backup_member(members: Sequence[EtcdMember], different: Collection[str] = ()) -> EtcdMember:
    """The healthy voter to take a snapshot from: when there is a choice, not one whose data differs from that
    of most, then not the leader, then the one with the newest data.

    different: ids of members whose data differs. If all do, the leader is chosen: a member that is put back
    with other data starts as a follower.

    Raises TemporaryError when no member is suitable: then the quorum is in danger, and a backup would only
    add load.
    """
    fit = [each for each in members if each.started and not each.learner and each.health is Health.HEALTHY]
    if not fit:
        raise TemporaryError("no etcd member is healthy, so no backup can be taken from one")
    if all(each.id in different for each in fit):
        fit = [each for each in fit if each.leader] or fit
    return min(fit, key=lambda each: (each.id in different, each.leader, -(each.revision or 0), each.name))


def choose_surviving_member(
    members: Sequence[EtcdMember], beyond: int, different: Collection[str] = ()
) -> EtcdMember:
    """The voter to take a snapshot from when etcd has lost its quorum: the one with the highest revision.

    different: see `choose_backup_member`. Such a member is used only when no other has anything newer to save.
    Raises PermanentError when none that answers has a later revision than `beyond`, or all that have one
    report the alarm CORRUPT: their snapshot would be the newest backup, and restore the alarm.
    """
    newer = [each for each in members if each.started and not each.learner and (each.revision or 0) > beyond]
    if not newer:
        raise PermanentError(f"no etcd member that answers has a revision above {beyond}")
    sound = [each for each in newer if not each.corrupt]
    if not sound:
        raise PermanentError("etcd has raised the alarm CORRUPT, which a snapshot would contain")
    return max(sound, key=lambda each: (each.id not in different, each.revision or 0))
