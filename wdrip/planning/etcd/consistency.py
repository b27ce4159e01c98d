"""Whether all members of etcd have the same data.

A member with other data stays healthy, answers reads with it, and may become the source of a backup.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.members import DataHash, EtcdMember, Health
from wdrip.models.reconcile.memory import Comparison, Memory
from wdrip.planning.etcd.quorum import has_quorum

COMPARE_EVERY = timedelta(hours=6)
"""How often members are compared: each reads its whole database for that."""

RETRY_AFTER = timedelta(hours=1)
"""The same while comparisons fail."""

MOST_COMPARISONS = 10
"""Results that are remembered."""


def needs_comparison(memory: Memory, members: Sequence[EtcdMember], at: datetime) -> bool:
    """Whether the members' data has to be compared: not while one of them is not well.

    What else is wrong in the cluster may last for weeks.
    """
    well = all(each.health is Health.HEALTHY and not each.learner for each in members)
    last, interval = memory.data_compared, RETRY_AFTER if memory.comparison_failed else COMPARE_EVERY
    due = last is None or not timedelta() <= at - last < interval
    return due and len(members) > 1 and well


def last_comparison(memory: Memory, members: Sequence[EtcdMember]) -> tuple[tuple[str, ...], datetime | None]:
    """What still holds of the last comparison: the members that differed, and its time; None: another is due.

    members: as they are now; none when no master lists them.
    """
    if members and not set(memory.different_members) <= {each.id for each in members}:
        # Of two that differed, the one that is left would look like the wrong one.
        return (), None
    # A member may come back with other data.
    down = any(each.health is Health.UNHEALTHY and not each.learner for each in members)
    return memory.different_members, None if down else memory.data_compared


def comparisons(memory: Memory, observation: ClusterObservation) -> tuple[Comparison, ...]:
    """The remembered results, with that of this observation if it has one."""
    before, different, problem = memory.comparisons, observation.different_members, ""
    if observation.comparison_failed:
        problem = "the masters gave no result"
    elif different is None:
        return before
    elif different:
        found = sorted(each.name for each in observation.members or () if each.id in different)
        problem = f"the data of {' and '.join(found)} differs"
    new = Comparison(first=observation.at, last=observation.at, problem=problem)
    if before and before[-1].problem == new.problem:
        return (*before[:-1], new.model_copy(update={"first": before[-1].first}))
    return (*before, new)[-MOST_COMPARISONS:]


def find_differing_members(hashes: Mapping[str, DataHash]) -> frozenset[str]:
    """The members whose data is not that of the majority; without a majority, all of them.

    hashes: by id of the member, all of the same revision.
    """
    if not hashes:
        return frozenset()
    compacted = Counter(each.compacted for each in hashes.values()).most_common(1)
    comparable = {key: each.hash for key, each in hashes.items() if each.compacted == compacted[0][0]}
    [(most, count), *others] = Counter(comparable.values()).most_common()
    if not others:
        return frozenset()
    majority = 2 * count > len(comparable)
    return frozenset(key for key, found in comparable.items() if not majority or found != most)


def describe_data_difference(members: Sequence[EtcdMember], different: Collection[str]) -> str:
    """Which members have other data, and what a person can do; empty when none has. different: their ids."""
    found = sorted(each.name for each in members if each.id in different)
    if not found:
        return ""
    if len(found) > 1:
        return (
            f"the data of {' and '.join(found)} differs, and no majority shows which is right; find out with "
            "`etcdctl get --consistency=s` on each, then replace the wrong master: `kubectl delete node NAME`"
        )
    return (
        f"the data of {found[0]} differs from that of the other members; replace this master: "
        f"`kubectl delete node {found[0]}`"
    )


def describe_corrupt_alarm(members: Sequence[EtcdMember]) -> str:
    """The alarm CORRUPT, and what a person can do; empty when there is none, or a quorum has cleared it."""
    if not any(each.corrupt for each in members) or has_quorum(members):
        return ""
    return (
        "etcd has raised the alarm CORRUPT and takes no writes; wdrip heals nothing meanwhile. On a master, "
        "`etcdctl alarm list` names the member: `etcdctl member remove` it, then `etcdctl alarm disarm`; "
        "or restore a backup with `wdrip recover`"
    )
