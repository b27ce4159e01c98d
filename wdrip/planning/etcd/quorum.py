"""Which changes to etcd's membership are safe.

A change is evaluated by its worst outcome. A new member counts as an unhealthy voter, and so does every
member of unknown health. Learners never vote.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import combinations

from wdrip.models.reconcile.members import EtcdMember, Health


class ChangeKind(StrEnum):
    """What happens to the membership."""

    ADD_LEARNER = "add a learner"
    PROMOTE = "promote"
    REMOVE = "remove"
    INTERRUPT = "interrupt"
    """The member stays, but its machine stops for a while, perhaps for good."""


@dataclass(frozen=True)
class MembershipChange:
    """A change to the membership. `member_id` is empty for a new member, which has no id yet."""

    kind: ChangeKind
    member_id: str = ""


@dataclass(frozen=True)
class Projection:
    """Whether a change is safe."""

    safe: bool
    reason: str
    """Why it is unsafe, or how many healthy voters remain."""


def voters(members: Sequence[EtcdMember]) -> tuple[EtcdMember, ...]:
    """Return the members that can vote, including those that were added and never started."""
    return tuple(member for member in members if not member.learner)


def quorum(votes: int) -> int:
    """Return how many voters must be healthy in a cluster with `votes` voters."""
    return votes // 2 + 1


def healthy(members: Sequence[EtcdMember]) -> tuple[EtcdMember, ...]:
    return tuple(member for member in members if member.health is Health.HEALTHY and member.started)


def has_quorum(members: Sequence[EtcdMember]) -> bool:
    """True if enough voters are known to be healthy for etcd to accept a change."""
    votes = voters(members)
    return len(healthy(votes)) >= quorum(len(votes))


def choose_report(reports: Sequence[Sequence[EtcdMember] | None]) -> tuple[EtcdMember, ...] | None:
    """Choose the most reliable of the masters' member lists; None if there is none.

    A list that shows a quorum wins. Otherwise the one with the latest revision does: a master that is
    isolated or was removed reports a stale list. Raft terms are not compared, since an isolated member can
    raise its own. reports: oldest master first.
    """
    listed = [tuple(report) for report in reports if report]
    return max(listed, key=lambda report: (has_quorum(report), _latest_revision(report)), default=None)


def describe_split(reports: Mapping[str, Sequence[EtcdMember] | None]) -> str:
    """Name two masters whose quorums have no voter in common; empty if there are none.

    They are two clusters that both accept writes, e.g. after `etcd --force-new-cluster` on one master.
    reports: by instance id.
    """
    with_quorum = {master: members for master, members in reports.items() if members and has_quorum(members)}
    for (first, first_view), (second, second_view) in combinations(with_quorum.items(), 2):
        if _has_quorum_without(first_view, second_view) or _has_quorum_without(second_view, first_view):
            return f"{first} and {second}"
    return ""


def _has_quorum_without(members: Sequence[EtcdMember], others: Sequence[EtcdMember]) -> bool:
    """True if `members` have a quorum without the healthy voters of `others`.

    A member that formed a new cluster has the same id, so its former peers may report it as healthy.
    """
    other_ids = {member.id for member in healthy(voters(others))}
    remaining = [member for member in healthy(voters(members)) if member.id not in other_ids]
    return len(remaining) >= quorum(len(voters(members)))


def describe_disagreement(reports: Mapping[str, Sequence[EtcdMember] | None]) -> str:
    """Say which masters contradict the chosen report about the quorum or the members; empty if none does.

    reports: by instance id, oldest master first.
    """
    listed = {master: tuple(report) for master, report in reports.items() if report}
    chosen = choose_report(list(listed.values())) or ()
    conflicts = []
    for master, members in listed.items():
        if {member.id for member in members} != {member.id for member in chosen}:
            conflicts.append(f"{master} lists different members")
        elif has_quorum(members) != has_quorum(chosen):
            conflicts.append(f"{master} reports {describe_quorum(members)}")
    if not conflicts:
        return ""
    source = next(master for master, members in listed.items() if members == chosen)
    return (
        f"{'; '.join(conflicts)}; wdrip trusts {source}: {describe_quorum(chosen)}; "
        "check ports 2379 and 2380 between the masters"
    )


def _latest_revision(members: Sequence[EtcdMember]) -> int:
    return max((member.revision or 0 for member in members), default=0)


def describe_quorum(members: Sequence[EtcdMember]) -> str:
    votes = voters(members)
    return f"{len(healthy(votes))} of {len(votes)} voters healthy, {quorum(len(votes))} needed"


def project_change(members: Sequence[EtcdMember], change: MembershipChange) -> Projection:
    """Predict whether the quorum holds before and after `change`.

    Going from 1 to 2 voters or from 2 to 1 is risky but unavoidable: one failure loses the quorum. Both are
    allowed only while the members involved are healthy.
    """
    votes = voters(members)
    subject = next((member for member in members if member.id == change.member_id), None)
    if change.kind is not ChangeKind.ADD_LEARNER and subject is None:
        return Projection(False, f"{change.member_id or 'the member'} is not a member")
    if change.kind is ChangeKind.INTERRUPT:
        return _project_interruption(members, subject)
    if not has_quorum(members):
        return Projection(False, f"etcd has no quorum: {describe_quorum(members)}")
    match change.kind:
        case ChangeKind.ADD_LEARNER:
            return _project_new_learner(members)
        case ChangeKind.PROMOTE:
            return _project_promotion(votes, subject)
        case _:
            return _project_removal(votes, subject)


def _project_interruption(members: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    votes = voters(members)
    return _project_counts(len(votes), sum(member is not subject for member in healthy(votes)))


def _project_new_learner(members: Sequence[EtcdMember]) -> Projection:
    learners = [member for member in members if member.learner]
    if learners:
        # etcd takes one learner at a time (--max-learners is 1 unless set).
        return Projection(
            False, f"etcd allows one learner at a time, and already has {_describe_member(learners[0])}"
        )
    return Projection(True, f"a learner has no vote: {describe_quorum(members)}")


def _project_promotion(votes: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    if subject is None or not subject.learner:
        return Projection(False, f"{_describe_member(subject)} already votes")
    if not healthy([subject]):
        return Projection(False, f"learner {_describe_member(subject)} is not healthy")
    if len(votes) == 1:
        return Projection(True, "both members are healthy; with 2 voters, etcd tolerates no failure")
    # Assume the worst: the new voter fails right after its promotion.
    return _project_counts(len(votes) + 1, len(healthy(votes)))


def _project_removal(votes: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    if subject is not None and subject.learner:
        return Projection(True, "a learner has no vote")
    rest = [member for member in votes if member is not subject]
    if not rest:
        return Projection(False, f"{_describe_member(subject)} is the last voter")
    return _project_counts(len(rest), len(healthy(rest)))


def _project_counts(votes: int, healthy_count: int) -> Projection:
    message = f"{healthy_count} of {votes} voters would be healthy, {quorum(votes)} needed"
    return Projection(healthy_count >= quorum(votes), message)


def _describe_member(member: EtcdMember | None) -> str:
    if member is None:
        return "an unknown member"
    return member.name or f"{member.id} ({member.peer_url}, never started)"


def describe_unfinished_change(members: Sequence[EtcdMember]) -> str:
    """Return a warning if a pause would leave etcd with a learner or an even number of voters; else empty."""
    count = len(voters(members))
    if count < len(members):
        return "a master has not finished joining: its etcd member stays a learner until the pause ends"
    if count and count % 2 == 0:
        return (
            f"etcd has {count} voting members until the pause ends, and loses its quorum if {count // 2} of "
            f"them {'fails' if count == 2 else 'fail'}"
        )
    return ""
