"""Whether all etcd members have the same data.

A member with different data stays healthy, serves reads from it, and may become the source of a backup.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.members import DataHash, EtcdMember, Health
from wdrip.models.reconcile.memory import Comparison, Memory
from wdrip.planning.etcd.quorum import has_quorum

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
    last, interval = memory.data_compared, RETRY_AFTER if memory.comparison_failed else COMPARE_EVERY
    due = last is None or not timedelta() <= at - last < interval
    return due and len(members) > 1 and all_healthy


def last_comparison(memory: Memory, members: Sequence[EtcdMember]) -> tuple[tuple[str, ...], datetime | None]:
    """Return the members that differed in the last comparison, and the time of that comparison.

    The time is None if the comparison must be repeated. `members` is empty if no master lists any.
    """
    if members and not set(memory.different_members) <= {member.id for member in members}:
        # If two members differed from each other and one was removed, do not blame the remaining member.
        return (), None
    # A member that was down may return with different data.
    down = any(member.health is Health.UNHEALTHY and not member.learner for member in members)
    return memory.different_members, None if down else memory.data_compared


def update_comparisons(memory: Memory, observation: ClusterObservation) -> tuple[Comparison, ...]:
    """Return the stored results, plus the result of this observation if it has one."""
    before, different, problem = memory.comparisons, observation.different_members, ""
    if observation.comparison_failed:
        problem = "the masters gave no result"
    elif different is None:
        return before
    elif different:
        found = sorted(member.name for member in observation.members or () if member.id in different)
        problem = f"the data of {' and '.join(found)} differs"
    new = Comparison(first=observation.at, last=observation.at, problem=problem)
    if before and before[-1].problem == new.problem:
        return (*before[:-1], new.model_copy(update={"first": before[-1].first}))
    return (*before, new)[-MAX_COMPARISONS:]


def find_differing_members(hashes: Mapping[str, DataHash]) -> frozenset[str]:
    """Return the members whose data differs from the majority's; all of them if there is no majority.

    hashes: by member id, all for the same revision.
    """
    if not hashes:
        return frozenset()
    compacted = Counter(data.compacted for data in hashes.values()).most_common(1)
    comparable = {key: data.hash for key, data in hashes.items() if data.compacted == compacted[0][0]}
    [(common_hash, count), *others] = Counter(comparable.values()).most_common()
    if not others:
        return frozenset()
    majority = 2 * count > len(comparable)
    return frozenset(key for key, found in comparable.items() if not majority or found != common_hash)


def describe_data_difference(members: Sequence[EtcdMember], different: Collection[str]) -> str:
    """Say which members have different data, and what to do; empty if none does. different: their ids."""
    found = sorted(member.name for member in members if member.id in different)
    if not found:
        return ""
    if len(found) > 1:
        return (
            f"the data of {' and '.join(found)} differs, and there is no majority; compare them with "
            "`etcdctl get --consistency=s`, then replace the wrong master: `kubectl delete node NAME`"
        )
    return (
        f"the data of {found[0]} differs from that of the other members; replace this master: "
        f"`kubectl delete node {found[0]}`"
    )


def describe_corrupt_alarm(members: Sequence[EtcdMember]) -> str:
    """Explain the CORRUPT alarm and what to do; empty if there is none, or etcd has a quorum again."""
    if not any(member.corrupt for member in members) or has_quorum(members):
        return ""
    return (
        "etcd has raised the alarm CORRUPT and rejects writes; healing is paused. On a master, find the "
        "member with `etcdctl alarm list`, remove it with `etcdctl member remove`, then run `etcdctl alarm "
        "disarm`. Or restore a backup with `wdrip recover`"
    )
