"""Whether all etcd members have the same data.

A member with different data stays healthy, serves reads from it, and may become the source of a backup.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.members import DataHash, EtcdMember, Health
from wdrip.models.reconcile.memory import Comparison, Memory

COMPARE_EVERY = timedelta(hours=6)
"""A comparison is expensive: each member reads its whole database."""

RETRY_AFTER = timedelta(hours=1)
"""The interval after a failed comparison."""

MAX_COMPARISONS = 10
"""How many results the memory retains."""


def needs_comparison(memory: Memory, members: Sequence[EtcdMember], at: datetime) -> bool:
    """True if a comparison is due and all members are healthy voters.

    Other problems of the cluster do not delay it, since they may last for weeks.
    """
    all_healthy = all(member.health is Health.HEALTHY and not member.learner for member in members)
    interval = RETRY_AFTER if memory.comparison_failed else COMPARE_EVERY
    is_recent = memory.data_compared is not None and timedelta() <= at - memory.data_compared < interval
    return not is_recent and len(members) > 1 and all_healthy


def last_comparison(memory: Memory, members: Sequence[EtcdMember]) -> tuple[tuple[str, ...], datetime | None]:
    """Return the members that differed in the last comparison, and the time of that comparison.

    The time is None if the comparison must be repeated. `members` is empty if no master lists any.
    """
    removed_since = set(memory.different_members) - {member.id for member in members}
    if members and removed_since:
        # If two members differed from each other and one was removed, do not blame the remaining member.
        return (), None
    if any(member.health is Health.UNHEALTHY and not member.learner for member in members):
        # A voter that is down may return with different data.
        return memory.different_members, None
    return memory.different_members, memory.data_compared


def update_comparisons(memory: Memory, observation: ClusterObservation) -> tuple[Comparison, ...]:
    """Return the stored results, plus the result of this observation if it has one."""
    history = memory.comparisons
    differing_ids = observation.different_members
    problem = ""
    if observation.comparison_failed:
        problem = "the masters gave no result"
    elif differing_ids is None:
        return history
    elif differing_ids:
        names = sorted(member.name for member in observation.members or () if member.id in differing_ids)
        problem = f"the data of {' and '.join(names)} differs"
    result = Comparison(first=observation.at, last=observation.at, problem=problem)
    if history and history[-1].problem == result.problem:
        # A repeated result extends the period of the last entry.
        return (*history[:-1], result.model_copy(update={"first": history[-1].first}))
    return (*history, result)[-MAX_COMPARISONS:]


def find_differing_members(hashes: Mapping[str, DataHash]) -> frozenset[str]:
    """Return the members whose data differs from the majority's; all of them if there is no majority.

    hashes: by member id, all for the same revision.
    """
    if not hashes:
        return frozenset()
    # Hashes are comparable only between members that have compacted up to the same revision.
    [(common_compaction, _)] = Counter(data.compacted for data in hashes.values()).most_common(1)
    comparable = {member: data.hash for member, data in hashes.items() if data.compacted == common_compaction}
    [(common_hash, count), *others] = Counter(comparable.values()).most_common()
    if not others:
        return frozenset()
    has_majority = 2 * count > len(comparable)
    if not has_majority:
        return frozenset(comparable)
    return frozenset(member for member, data_hash in comparable.items() if data_hash != common_hash)


def describe_data_difference(
    members: Sequence[EtcdMember], different: Collection[str], advice: str = ""
) -> str:
    """Say which members have different data, and what to do; empty if none does.

    different: their ids. advice: how to replace the master, from a caller that knows its local volumes.
    """
    names = sorted(member.name for member in members if member.id in different)
    if not names:
        return ""
    if len(names) > 1:
        return (
            f"the data of {' and '.join(names)} differs, and there is no majority; compare them with "
            "`etcdctl get --consistency=s`, then `kubectl delete node NAME` replaces the wrong master"
        )
    advice = advice or f"`kubectl delete node {names[0]}` replaces that machine"
    return f"the data of {names[0]} differs from that of the other members; {advice}"
