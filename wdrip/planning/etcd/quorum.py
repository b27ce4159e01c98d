"""Which change to etcd's membership is safe.

A change is judged by the worst membership that can follow it: a new member counts as unhealthy, and so does
every member of unknown health. Learners never vote. Members of unknown health may well be the healthy ones,
so they count as voters, but never as healthy.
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
class Change:
    """A change to the membership; `member_id` names whom, except for a new member, which has no id yet."""

    kind: ChangeKind
    member_id: str = ""


@dataclass(frozen=True)
class Projection:
    """The verdict on a change."""

    safe: bool
    reason: str
    """Why not; when safe, what remains."""


def voters(members: Sequence[EtcdMember]) -> tuple[EtcdMember, ...]:
    """The members that vote, unstarted ones included: etcd counts them from the moment they are added."""
    return tuple(each for each in members if not each.learner)


def learners(members: Sequence[EtcdMember]) -> tuple[EtcdMember, ...]:
    """The members that do not vote."""
    return tuple(each for each in members if each.learner)


def quorum(votes: int) -> int:
    """How many of these voters must be healthy: ⌊votes/2⌋ + 1."""
    return votes // 2 + 1


def healthy(members: Sequence[EtcdMember]) -> tuple[EtcdMember, ...]:
    """The members known to be healthy. One that never started is not, whatever its reported health."""
    return tuple(each for each in members if each.health is Health.HEALTHY and each.started)


def has_quorum(members: Sequence[EtcdMember]) -> bool:
    """Whether enough voters are known to be healthy, so that etcd can take a change at all."""
    votes = voters(members)
    return len(healthy(votes)) >= quorum(len(votes))


def choose_report(reports: Sequence[Sequence[EtcdMember] | None]) -> tuple[EtcdMember, ...] | None:
    """The membership, from what several masters report; None when none lists it.

    One that reports a quorum is right. Without any, the one that knows the latest revision: a master that is
    cut off, or that was removed, lists the members as they once were. Terms do not rank them: see "The whole
    control plane" in docs/operations/healing.md. reports: oldest master first.
    """
    listed = [tuple(each) for each in reports if each]
    return max(listed, key=lambda each: (has_quorum(each), _newest(each)), default=None)


def describe_split(reports: Mapping[str, Sequence[EtcdMember] | None]) -> str:
    """Which masters see quorums that have no voter in common; empty when none do.

    They are two clusters that both take writes, e.g. after `etcd --force-new-cluster` on one master.
    reports: by instance id.
    """
    quorate = {master: members for master, members in reports.items() if members and has_quorum(members)}
    for (first, one), (second, other) in combinations(quorate.items(), 2):
        if _has_quorum_without(one, other) or _has_quorum_without(other, one):
            return f"{first} and {second}"
    return ""


def _has_quorum_without(members: Sequence[EtcdMember], others: Sequence[EtcdMember]) -> bool:
    """A member that became a cluster of its own keeps its id: its former peers may report it as healthy."""
    taken = {each.id for each in healthy(voters(others))}
    left = [each for each in healthy(voters(members)) if each.id not in taken]
    return len(left) >= quorum(len(voters(members)))


def describe_disagreement(reports: Mapping[str, Sequence[EtcdMember] | None]) -> str:
    """Which masters contradict the believed one about the quorum or the members; empty when none does.

    reports: by instance id, oldest master first.
    """
    listed = {master: tuple(each) for master, each in reports.items() if each}
    right = choose_report(list(listed.values())) or ()
    found = []
    for master, members in listed.items():
        if {each.id for each in members} != {each.id for each in right}:
            found.append(f"{master} lists other members")
        elif has_quorum(members) != has_quorum(right):
            found.append(f"{master} reports {describe_quorum(members)}")
    if not found:
        return ""
    source = next(master for master, members in listed.items() if members == right)
    return (
        f"{'; '.join(found)}; wdrip believes {source}: {describe_quorum(right)}; "
        "check ports 2379 and 2380 between the masters"
    )


def _newest(members: Sequence[EtcdMember]) -> int:
    return max((each.revision or 0 for each in members), default=0)


def describe_quorum(members: Sequence[EtcdMember]) -> str:
    """`2 of 3 voters healthy, 2 needed`."""
    votes = voters(members)
    return f"{len(healthy(votes))} of {len(votes)} voters healthy, {quorum(len(votes))} needed"


def projection(members: Sequence[EtcdMember], change: Change) -> Projection:
    """Whether quorum holds before and after `change`.

    1 → 2 and 2 → 1 are risky and cannot be avoided: in the first, a failure of the new member loses the
    quorum, in the second, a failure of either member. They are allowed only while every member concerned is
    healthy.
    """
    votes = voters(members)
    subject = next((each for each in members if each.id == change.member_id), None)
    if change.kind is not ChangeKind.ADD_LEARNER and subject is None:
        return Projection(False, f"{change.member_id or 'the member'} is not a member")
    if change.kind is ChangeKind.INTERRUPT:
        return _interrupted(members, subject)
    if not has_quorum(members):
        return Projection(False, f"etcd cannot take a change: {describe_quorum(members)}")
    match change.kind:
        case ChangeKind.ADD_LEARNER:
            return _learner_added(members)
        case ChangeKind.PROMOTE:
            return _promoted(votes, subject)
        case _:
            return _removed(votes, subject)


def _interrupted(members: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    votes = voters(members)
    return _verdict(len(votes), sum(each is not subject for each in healthy(votes)))


def _learner_added(members: Sequence[EtcdMember]) -> Projection:
    waiting = learners(members)
    if waiting:
        # etcd takes one learner at a time (--max-learners is 1 unless set).
        return Projection(False, f"learner {_name(waiting[0])} comes first: etcd accepts one at a time")
    return Projection(True, f"a learner has no vote: {describe_quorum(members)}")


def _promoted(votes: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    if subject is None or not subject.learner:
        return Projection(False, f"{_name(subject)} already votes")
    if not healthy([subject]):
        return Projection(False, f"learner {_name(subject)} is not healthy")
    if len(votes) == 1:
        return Projection(True, "1 → 2: both members are healthy; until the next change neither may fail")
    return _verdict(len(votes) + 1, len(healthy(votes)))


def _removed(votes: Sequence[EtcdMember], subject: EtcdMember | None) -> Projection:
    if subject is not None and subject.learner:
        return Projection(True, "a learner has no vote")
    rest = [each for each in votes if each is not subject]
    if not rest:
        return Projection(False, f"{_name(subject)} is the last voter")
    return _verdict(len(rest), len(healthy(rest)))


def _verdict(votes: int, well: int) -> Projection:
    words = f"{well} of {votes} voters would be healthy, {quorum(votes)} needed"
    return Projection(well >= quorum(votes), words)


def _name(member: EtcdMember | None) -> str:
    if member is None:
        return "nobody"
    return member.name or f"{member.id} ({member.peer_url}, never started)"
