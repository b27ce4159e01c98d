"""The sizes of a recovered cluster: nothing shrinks unasked, whatever the backup holds."""

from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.recovery.plan import Size, SizesChoice
from wdrip.planning.recovery.sizes import SizeChanges, compare_sizes, plan_sizes

NOW = datetime(2026, 1, 1, tzinfo=UTC)

Json = dict[str, Any]


def master_set(replicas: int) -> Json:
    return {"metadata": {"name": "masterset"}, "spec": {"replicas": replicas}}


def pool(name: str, desired: int, going: bool = False, **spec: Any) -> Json:
    metadata = {"name": name, **({"deletionTimestamp": "then"} if going else {})}
    return {"metadata": metadata, "spec": {"infra": {"desiredCapacity": desired}, **spec}}


def kept(replicas: int, *pools: Json, left_out: dict[str, int] | None = None) -> StoredObjects:
    found = StoredObjects.of("uid-1", NOW, master_set(replicas), pools)
    return found.model_copy(update={"left_out": left_out or {}})


def sized(desired: int) -> Json:
    return {"infra": {"desiredCapacity": desired}}


def planned(
    restored: int,
    pools: list[Json],
    now: StoredObjects | None,
    machines: dict[str, int] | None = None,
    masters: int = 1,
    *,
    in_place: bool = True,
) -> SizeChanges:
    return plan_sizes(master_set(restored), pools, now, machines or {}, masters, in_place=in_place)


@pytest.mark.parametrize(
    ("restored", "now", "changes"),
    [
        # The report: 1 master and 1 worker at the backup, 3 and 5 now.
        ((1, [pool("p", 1)]), kept(3, pool("p", 5)), SizeChanges(replicas=3, changed=(("p", sized(5)),))),
        # As it was: nothing to write.
        ((3, [pool("p", 5)]), kept(3, pool("p", 5)), SizeChanges()),
        # A user has shrunk it since, so it stays small.
        ((3, [pool("p", 5)]), kept(1, pool("p", 2)), SizeChanges(replicas=1, changed=(("p", sized(2)),))),
        # Deleted since.
        ((1, [pool("p", 5)]), kept(1), SizeChanges(deleted=("p",))),
        ((1, [pool("p", 5, going=True)]), kept(1), SizeChanges()),
    ],
)
def test_in_place_the_current_sizes_are_written(
    restored: tuple[int, list[Json]], now: StoredObjects, changes: SizeChanges
) -> None:
    assert planned(*restored, now) == changes


def test_pool_created_since_the_backup_is_recreated() -> None:
    now = kept(1, pool("p", 1), pool("since", 2, labels={"team": "a"}))
    assert planned(1, [pool("p", 1)], now).created == (
        StoredObject.of(pool("since", 2, labels={"team": "a"})),
    )


def test_the_bounds_of_autoscaling_are_a_size_too() -> None:
    """The next pass would shrink a pool of five whose maximum is one."""
    narrow, wide = {"min": 0, "max": 1}, {"min": 2, "max": 9}
    found = planned(1, [pool("p", 1, autoscaling=narrow)], kept(1, pool("p", 5, autoscaling=wide)))
    assert found.changed == (("p", {**sized(5), "autoscaling": wide}),)
    found = planned(1, [pool("p", 1, autoscaling=narrow)], kept(1, pool("p", 5)))
    assert found.changed == (("p", {**sized(5), "autoscaling": None}),)


def test_restored_spec_neither_begins_nor_resumes_a_rollout() -> None:
    old = {"desiredCapacity": 2, "cpu": 2, "disk": {"size": "40G", "type": "cloud_essd"}}
    new = {
        "desiredCapacity": 3,
        "instanceType": "ecs.g7.xlarge",
        "disk": {"size": "80G", "type": "cloud_essd"},
    }
    infra = {"desiredCapacity": 3, "cpu": None, "instanceType": "ecs.g7.xlarge", "disk": {"size": "80G"}}

    def patch(at_backup: Json, now: Json) -> Json:
        restored = pool("p", 2, infra=old, kubeletArguments={"v": "2"}, **at_backup)
        return dict(planned(1, [restored], kept(1, pool("p", 3, infra=new, **now))).changed)["p"]

    made_from = {"infra": infra, "kubeletArguments": None}
    assert patch({"strategy": {}}, {"strategy": {}}) == made_from
    assert patch({"strategy": {}}, {}) == {**made_from, "strategy": None}
    assert patch({}, {"strategy": {}}) == {**made_from, "strategy": {}}
    assert patch({}, {}) == made_from


def test_a_pool_that_was_being_deleted_at_the_backup_and_was_made_again_keeps_its_machines() -> None:
    found = planned(1, [pool("p", 3, going=True)], kept(1, pool("p", 3)), {"p": 3})
    assert found.released == ("p",)
    assert found.created == (StoredObject.of(pool("p", 3)),)
    assert found.changed == ()
    # The same when nobody knows more than that its machines are there.
    found = planned(1, [pool("p", 1, going=True)], None, {"p": 3})
    assert (found.released, [item.spec for item in found.created]) == (("p",), [sized(3)])


def test_a_pool_that_was_deleted_and_still_has_machines_is_not_deleted() -> None:
    found = planned(1, [pool("p", 1)], kept(1), {"p": 2})
    assert (found.deleted, found.changed) == ((), (("p", sized(2)),))
    assert "pool p was deleted" in found.notes[0]
    assert "machines (2)" in found.notes[0]


def test_a_pool_whose_machines_were_on_their_way_out_is_deleted_again() -> None:
    found = planned(1, [pool("p", 2)], kept(1, pool("p", 2, going=True)), {"p": 1})
    assert (found.deleted, found.notes) == (("p",), ())


def test_without_stored_objects_no_pool_shrinks() -> None:
    pools = [pool("a", 1), pool("b", 4), pool("c", 1, autoscaling={"min": 0, "max": 2})]
    found = planned(1, pools, None, {"a": 3, "b": 2, "c": 5, "since": 1}, masters=3)
    assert found.replicas == 3
    assert found.changed == (("a", sized(3)), ("c", {**sized(5), "autoscaling": {"max": 5}}))
    assert (found.deleted, found.created) == ((), ())
    (note,) = found.notes
    assert "pool since " in note
    assert "apply it again" in note
    assert planned(5, pools, None, masters=3).replicas is None


def test_pool_whose_spec_was_too_large_to_store_keeps_its_size() -> None:
    now = kept(1, left_out={"large": 4, "larger": 1})
    found = planned(1, [pool("large", 1)], now, {"large": 4})
    assert (found.changed, found.deleted) == ((("large", sized(4)),), ())
    (note,) = found.notes
    assert "pool larger " in note
    assert "apply it again" in note


def test_backup_without_a_master_set_gets_the_current_one() -> None:
    now = kept(3)
    assert plan_sizes(None, [], now, {}, 1, in_place=True) == SizeChanges(master_set=now.master_set)
    assert plan_sizes(None, [], None, {}, 1, in_place=True) == SizeChanges()


def test_onto_another_cluster_the_greater_size_counts() -> None:
    """Its own workers go in any case; pools that only the target has are made again."""
    restored = [pool("both", 2), pool("larger", 7), pool("of-the-source", 1)]
    now = kept(3, pool("both", 5), pool("larger", 1), pool("of-the-target", 2))
    found = planned(1, restored, now, {"both": 5, "going": 1}, in_place=False)
    assert found == SizeChanges(
        replicas=3, changed=(("both", sized(5)),), created=(StoredObject.of(pool("of-the-target", 2)),)
    )
    assert planned(5, restored, now, in_place=False).replicas is None
    unknown = planned(1, restored, None, {"both": 5}, masters=3, in_place=False)
    assert (unknown.replicas, unknown.changed) == (3, (("both", sized(5)),))


_SIZES = st.dictionaries(st.sampled_from("abc"), st.integers(0, 5))


@given(
    before=_SIZES,
    now=st.none() | _SIZES,
    machines=_SIZES,
    masters=st.tuples(st.integers(1, 5), st.integers(1, 5)),
    in_place=st.booleans(),
)
def test_nothing_that_is_wanted_shrinks_whatever_the_backup_holds(
    before: dict[str, int],
    now: dict[str, int] | None,
    machines: dict[str, int],
    masters: tuple[int, int],
    in_place: bool,
) -> None:
    objects = kept(masters[1], *(pool(*item) for item in now.items())) if now is not None else None
    found = planned(
        masters[0],
        [pool(*item) for item in before.items()],
        objects,
        {name: count for name, count in machines.items() if count},
        masters[1],
        in_place=in_place,
    )
    after = dict(before)
    after |= {name: spec["infra"]["desiredCapacity"] for name, spec in found.changed}
    after |= {item.name: item.desired for item in found.created}
    wanted = now if now is not None else {name: machines.get(name, 0) for name in before}
    assert all(after.get(name, 0) >= count for name, count in wanted.items())
    assert all(machines.get(name, 0) == 0 and name not in wanted for name in found.deleted)
    assert (found.replicas or masters[0]) >= masters[1]
    again = planned(
        found.replicas or masters[0],
        [pool(*item) for item in after.items() if item[0] not in found.deleted],
        objects,
        machines,
        masters[1],
        in_place=in_place,
    )
    assert (again.replicas, again.changed, again.created, again.deleted) == (None, (), (), ())


def test_offer_shows_both_sizes() -> None:
    shown = compare_sizes(SizesChoice.NOW, kept(1, pool("p", 1), pool("gone", 2)), kept(3, pool("p", 5)), 2)
    assert shown.masters == Size(at_backup=1, now=3)
    assert shown.pools == {"gone": Size(at_backup=2, now=None), "p": Size(at_backup=1, now=5)}
    assert (shown.recorded, shown.seen) == (True, NOW)
    unknown = compare_sizes(SizesChoice.NOW, None, None, 2)
    assert (unknown.masters, unknown.recorded, unknown.seen) == (Size(at_backup=None, now=2), False, None)


def test_pool_created_after_the_last_observation_stays() -> None:
    """Nobody can have deleted it before the copy was made: it was not there then."""
    made = pool("p", 3)
    made["metadata"]["creationTimestamp"] = "2026-01-01T00:05:00Z"
    assert planned(1, [made], kept(1)) == SizeChanges()
    # Clocks differ a little, and the API server's says whole seconds only.
    made["metadata"]["creationTimestamp"] = "2025-12-31T23:59:30Z"
    assert planned(1, [made], kept(1)) == SizeChanges()
    made["metadata"]["creationTimestamp"] = "2025-12-31T23:00:00Z"
    assert planned(1, [made], kept(1)).deleted == ("p",)


def test_a_pool_made_again_after_it_was_deleted_stays() -> None:
    made = pool("p", 3)
    made["metadata"]["creationTimestamp"] = "2026-01-01T00:05:00Z"
    assert planned(1, [made], kept(1, pool("p", 2, going=True)), {"p": 1}) == SizeChanges()


@pytest.mark.parametrize("machines", [{}, {"p": 2}])
def test_pool_being_deleted_with_its_crd_does_not_come_back(
    machines: dict[str, int],
) -> None:
    now = kept(1, pool("p", 2, going=True)).with_terminating([StoredObject.of(pool("p", 2))])
    found = planned(1, [pool("p", 2)], now, machines)
    assert (found.deleted, found.changed) == (("p",), ())
    assert planned(1, [], now, machines) == SizeChanges()
    assert planned(1, [], now, machines, in_place=False).created == ()
    assert planned(1, [pool("p", 1)], now, machines, in_place=False).changed == ()


def test_pool_without_a_stored_spec_gets_its_stored_size() -> None:
    now = kept(1, left_out={"p": 2})
    assert planned(1, [pool("p", 5)], now).changed == (("p", sized(2)),)
    found = planned(1, [pool("p", 5, autoscaling={"min": 3, "max": 9})], now)
    assert found.changed == (("p", {**sized(2), "autoscaling": {"min": 2, "max": 9}}),)
    found = planned(1, [pool("p", 1, autoscaling={"min": 0, "max": 1})], now)
    assert found.changed == (("p", {**sized(2), "autoscaling": {"min": 0, "max": 2}}),)
    found = planned(1, [pool("p", 5, going=True)], now)
    assert (found.released, [item.spec for item in found.created]) == (("p",), [sized(2)])


@pytest.mark.parametrize(
    ("now", "bounds"),
    [
        # A fixed number: the other cluster's autoscaler must not go below it.
        (kept(1, pool("p", 5)), {"min": 5}),
        (kept(1, pool("p", 5, autoscaling={"min": 2, "max": 6})), {"min": 2}),
        (kept(1, pool("p", 5, autoscaling={"min": 1, "max": 6})), None),
        (kept(1, left_out={"p": 5}), {"min": 5}),
    ],
)
def test_onto_another_cluster_no_autoscaler_goes_below_what_the_target_had(
    now: StoredObjects, bounds: Json | None
) -> None:
    restored = [pool("p", 2, autoscaling={"min": 1, "max": 9})]
    changes = {**sized(5), **({"autoscaling": bounds} if bounds else {})}
    assert planned(1, restored, now, in_place=False).changed == (("p", changes),)


def numberless(name, **spec):
    return {"metadata": {"name": name}, "spec": {"infra": {}, "autoscaling": {"min": 1, "max": 9}, **spec}}


def test_a_number_that_was_removed_since_the_backup_is_removed_and_not_set_to_zero():
    changes = planned(1, [pool("p", 2)], kept(1, numberless("p")), {"p": 5})
    wanted = {"infra": {"desiredCapacity": None}, "autoscaling": {"min": 1, "max": 9}}
    assert changes.changed == (("p", wanted),)


def test_a_pool_that_became_fixed_at_its_former_min_gets_its_number():
    changes = planned(1, [numberless("p")], kept(1, pool("p", 1)), {"p": 1})
    assert changes.changed == (("p", {**sized(1), "autoscaling": None}),)


def test_a_pool_whose_spec_was_not_copied_loses_no_machine():
    changes = planned(1, [pool("p", 2)], kept(1, left_out={"p": 1}), {"p": 5})
    assert changes.changed == (("p", sized(5)),)


def test_a_protected_pool_whose_deletion_waits_is_recovered_with_its_protection():
    now = kept(1, pool("p", 2, going=True, deletionProtection=True))
    assert planned(1, [pool("p", 2)], now, {"p": 2}) == SizeChanges(
        changed=(("p", {"deletionProtection": True}),)
    )


def test_pool_unprotected_and_deleted_does_not_come_back_protected():
    changes = planned(1, [pool("p", 2, deletionProtection=True)], kept(1))
    assert changes == SizeChanges(changed=(("p", {"deletionProtection": False}),), deleted=("p",))


def test_a_consent_to_lose_local_data_that_was_withdrawn_does_not_come_back():
    consenting, now = pool("p", 2, drain={"deleteLocalVolumes": True}), kept(1, pool("p", 2))
    assert planned(1, [consenting], now).changed == (("p", {"drain": {"deleteLocalVolumes": None}}),)
    assert planned(1, [consenting], kept(1, consenting)).changed == ()
