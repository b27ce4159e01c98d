"""Members with different data are found, are never the source of a backup, and are removed first."""

from datetime import timedelta

import pytest

from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from tests.world.planners import plan_masters
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.members import DataHash, Health
from wdrip.planning.backup.schedule import choose_backup_member
from wdrip.planning.etcd.consistency import (
    COMPARE_EVERY,
    describe_data_difference,
    find_differing_members,
    needs_comparison,
)
from wdrip.planning.facts.symptoms import UNREADY, refresh_memory, symptom


@pytest.mark.parametrize(
    ("hashes", "different"),
    [
        ({}, ""),
        ({"a": (1, 7)}, ""),
        ({"a": (1, 7), "b": (1, 7), "c": (1, 7)}, ""),
        ({"a": (1, 7), "b": (1, 8), "c": (1, 7)}, "b"),
        ({"a": (1, 7), "b": (1, 8)}, "ab"),
        ({"a": (1, 7), "b": (1, 8), "c": (1, 9)}, "abc"),
        # Compacted since: its hash says nothing.
        ({"a": (1, 7), "b": (2, 8), "c": (1, 7)}, ""),
    ],
)
def test_majority_has_the_right_data(hashes: dict[str, tuple[int, int]], different: str) -> None:
    assert find_differing_members({key: DataHash(*values) for key, values in hashes.items()}) == frozenset(
        different
    )


def test_members_are_compared_periodically_while_healthy() -> None:
    cluster = PlannedCluster.of(3)
    seen = cluster.look()
    members = seen.members or ()
    worker = cluster.memory.model_copy(update={"first_seen": {symptom(UNREADY, "i-worker"): cluster.now()}})
    for memory in (cluster.memory, worker):
        assert needs_comparison(memory, members, cluster.now())
    unhealthy = (members[0].model_copy(update={"health": Health.UNHEALTHY}), *members[1:])
    assert not needs_comparison(cluster.memory, unhealthy, cluster.now())
    assert not needs_comparison(cluster.memory, members[:1], cluster.now())
    memory = refresh_memory(cluster.memory, seen.model_copy(update={"different_members": (members[0].id,)}))
    assert not needs_comparison(memory, members, cluster.now())
    assert needs_comparison(memory, members, cluster.now() + COMPARE_EVERY)
    # An observation without a comparison changes nothing.
    later = refresh_memory(memory, seen.model_copy(update={"at": seen.at + timedelta(minutes=1)}))
    assert (later.different_members, later.data_compared) == ((members[0].id,), memory.data_compared)


def test_differing_member_is_reported_not_backed_up_and_removed_first() -> None:
    cluster = PlannedCluster.of(3, target=1)
    seen = cluster.look()
    members = seen.members or ()
    # The newest of those that do not lead would be the source.
    wrong = choose_backup_member(members)
    assert choose_backup_member(members, [wrong.id]) not in (wrong, None)
    text = describe_data_difference(members, [wrong.id])
    assert f"kubectl delete node {wrong.name}" in text
    assert describe_data_difference(members, []) == ""
    memory = refresh_memory(cluster.memory, seen.model_copy(update={"different_members": (wrong.id,)}))
    act = plan_masters(plane(seen, memory))
    assert isinstance(act, Act)
    assert wrong.name.endswith(min(set(seen.backends or ()) - set(act.target.instance_ids)))


def test_remaining_one_of_two_differing_members_is_not_reported() -> None:
    cluster = PlannedCluster.of(2)
    seen = cluster.look()
    right, wrong = seen.members or ()
    memory = refresh_memory(
        cluster.memory, seen.model_copy(update={"different_members": (right.id, wrong.id)})
    )
    silent = refresh_memory(memory, seen.model_copy(update={"members": None}))
    assert silent.different_members == memory.different_members
    members = (right, wrong.model_copy(update={"id": "new"}))
    memory = refresh_memory(memory, seen.model_copy(update={"members": members}))
    assert describe_data_difference(members, memory.different_members) == ""
    assert needs_comparison(memory, members, seen.at)


def test_member_that_was_down_is_compared_when_it_is_back() -> None:
    """Six hours later, every retained backup might have its data."""
    cluster = PlannedCluster.of(3)
    seen = cluster.look()
    members = seen.members or ()
    memory = refresh_memory(cluster.memory, seen.model_copy(update={"different_members": ()}))
    down = (members[0].model_copy(update={"health": Health.UNHEALTHY}), *members[1:])
    memory = refresh_memory(memory, seen.model_copy(update={"members": down}))
    assert needs_comparison(memory, members, seen.at)


def test_without_a_majority_the_backup_is_the_leaders() -> None:
    members = PlannedCluster.of(2).look().members or ()
    assert choose_backup_member(members, [member.id for member in members]).leader


def test_only_the_latest_results_are_retained() -> None:
    cluster = PlannedCluster.of(3)
    seen, memory = cluster.look(), cluster.memory
    for _ in range(20):
        memory = refresh_memory(memory, seen.model_copy(update={"comparison_failed": True}))
        memory = refresh_memory(memory, seen.model_copy(update={"different_members": ()}))
    assert len(memory.comparisons) == 10
    assert refresh_memory(memory, seen).comparisons == memory.comparisons
