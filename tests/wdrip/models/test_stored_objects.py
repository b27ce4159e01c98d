"""The copy of the MasterSet and NodePools in the bucket."""

from datetime import UTC, datetime, timedelta
from typing import Any

from wdrip.models.api import stored_objects as kept_objects
from wdrip.models.api.resources import NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def master_set(replicas: int = 3) -> dict[str, Any]:
    return {"metadata": {"name": "masterset", "uid": "u"}, "spec": {"replicas": replicas}}


def pool(name: str, desired: int = 1, **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, **metadata}, "spec": {"infra": {"desiredCapacity": desired}}}


def test_only_user_written_fields_are_stored() -> None:
    written = pool("blue", labels={"team": "a"}, annotations={"note": "keep"}, resourceVersion="7")
    written["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = "{}"
    written["metadata"]["annotations"]["long"] = "x" * 2000
    written["spec"]["unknown"] = {"to": "this wdrip"}
    stored = StoredObjects.of("uid-1", NOW, master_set(), [written, pool("going", deletionTimestamp="now")])

    assert [pool.name for pool in stored.node_pools] == ["blue"]
    blue = stored.pool("blue")
    assert blue is not None
    assert (blue.labels, blue.annotations, blue.spec) == (
        {"team": "a"},
        {"note": "keep"},
        {"infra": {"desiredCapacity": 1}, "unknown": {"to": "this wdrip"}},
    )
    assert stored.master_set.spec == {"replicas": 3}
    assert StoredObjects.model_validate_json(stored.model_dump_json()) == stored


def test_digest_ignores_the_observation_time() -> None:
    first = StoredObjects.of("uid-1", NOW, master_set(), [pool("blue"), pool("green")])
    later = StoredObjects.of("uid-1", NOW + timedelta(hours=1), master_set(), [pool("green"), pool("blue")])
    assert first.digest == later.digest
    assert (
        first.digest != StoredObjects.of("uid-1", NOW, master_set(), [pool("blue", 2), pool("green")]).digest
    )


def test_copy_is_bounded_and_lists_omitted_pools() -> None:
    large = pool("large")
    large["spec"]["labels"] = {"x": "y" * kept_objects.MAX_BYTES}
    stored = StoredObjects.of("uid-1", NOW, master_set(), [large, pool("blue")])
    assert [pool.name for pool in stored.node_pools] == ["blue"]
    assert stored.left_out == {"large": 1}
    assert stored.desired == {"blue": 1, "large": 1}


def test_copy_of_a_newer_version_is_read() -> None:
    stored = StoredObjects.of("uid-1", NOW, master_set(), [pool("blue")])
    newer = {**stored.model_dump(mode="json"), "future": 1}
    assert StoredObjects.model_validate(newer).node_pools == stored.node_pools


def stored(*pools: dict[str, Any], uid: str = "1") -> StoredObjects:
    return StoredObjects.of("uid-1", NOW, master_set(), pools, {"nodepools.alibabacloud.com": uid})


def test_pool_deleted_under_the_same_crd_is_dropped() -> None:
    new = stored(pool("blue"), pool("red", deletionTimestamp="now"))
    assert stored(pool("blue"), pool("green"), pool("red")).updated_with(new) == new
    assert new.deleted == ("red",)


def test_pool_deleted_with_its_crd_stays_until_it_is_recreated() -> None:
    before = stored(pool("blue"), pool("green"))
    assert before.updated_with(stored(pool("blue"), uid="2")) == before
    again = stored(pool("blue", 3), pool("green", deletionTimestamp="now"), pool("new"), uid="2")
    assert before.updated_with(again) == again
    legacy = before.model_copy(update={"definitions": {}})
    assert legacy.updated_with(stored(uid="2")) == stored(uid="2")


def test_pool_terminating_with_its_crd_is_stored_with_its_latest_spec() -> None:
    large = pool("large")
    large["spec"]["labels"] = {"x": "y" * kept_objects.MAX_BYTES}
    ending = [
        StoredObject.of(manifest)
        for manifest in (pool("blue", 7, deletionTimestamp="now"), pool("new"), large)
    ]
    found = stored(pool("blue"), pool("gone-already")).with_terminating(ending)
    assert [pool.name for pool in found.node_pools] == ["blue", "gone-already", "new"]
    assert found.pool("blue") == ending[0]


def test_pool_terminating_with_an_earlier_crd_does_not_count_as_deleted() -> None:
    def found(*pools: dict[str, Any], uid: str = "2", ended: tuple[str, ...] = ()) -> StoredObjects:
        uids = {NODE_POOL_CRD: "" if ended else uid}
        return StoredObjects.of("uid-1", NOW, master_set(), pools, uids, ended)

    going = [pool(name, 5, deletionTimestamp="then") for name in ("blue", "green")]
    before = found(pool("blue"), pool("green"), uid="1").model_copy(update={"deleted": ("green",)})
    # Green was being deleted by a user before.
    stored = before.updated_with(found(*going, ended=("blue", "green")), ("blue", "green"))
    assert (stored.desired, stored.deleted) == ({"blue": 5, "green": 5}, ("green",))
    # Both stay stored until they are recreated, even if there was no earlier copy.
    for first in (stored, found(*going, ended=("blue", "green"))):
        assert first.updated_with(found(pool("blue", 5))).desired == {"blue": 5, "green": 5}
    made = found(pool("blue", 5), pool("green", 5))
    assert stored.updated_with(made) == made
    assert made.updated_with(found(pool("blue", 5))).desired == {"blue": 5}
