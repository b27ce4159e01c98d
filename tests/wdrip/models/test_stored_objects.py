"""The copy of MasterSet and NodePools that is kept outside the cluster."""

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


def test_what_a_person_wrote_is_kept_and_nothing_that_the_api_server_adds() -> None:
    written = pool("blue", labels={"team": "a"}, annotations={"note": "keep"}, resourceVersion="7")
    written["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = "{}"
    written["metadata"]["annotations"]["long"] = "x" * 2000
    written["spec"]["unknown"] = {"to": "this wdrip"}
    kept = StoredObjects.of("uid-1", NOW, master_set(), [written, pool("going", deletionTimestamp="now")])

    assert [each.name for each in kept.node_pools] == ["blue"]
    blue = kept.pool("blue")
    assert blue is not None
    assert (blue.labels, blue.annotations, blue.spec) == (
        {"team": "a"},
        {"note": "keep"},
        {"infra": {"desiredCapacity": 1}, "unknown": {"to": "this wdrip"}},
    )
    assert kept.master_set.spec == {"replicas": 3}
    assert StoredObjects.model_validate_json(kept.model_dump_json()) == kept


def test_a_copy_says_the_same_whenever_it_was_seen() -> None:
    first = StoredObjects.of("uid-1", NOW, master_set(), [pool("blue"), pool("green")])
    later = StoredObjects.of("uid-1", NOW + timedelta(hours=1), master_set(), [pool("green"), pool("blue")])
    assert first.digest == later.digest
    assert (
        first.digest != StoredObjects.of("uid-1", NOW, master_set(), [pool("blue", 2), pool("green")]).digest
    )


def test_what_is_kept_is_bounded_and_says_what_it_left_out() -> None:
    large = pool("large")
    large["spec"]["labels"] = {"x": "y" * kept_objects.MAX_BYTES}
    kept = StoredObjects.of("uid-1", NOW, master_set(), [large, pool("blue")])
    assert [each.name for each in kept.node_pools] == ["blue"]
    assert kept.left_out == {"large": 1}
    assert kept.desired == {"blue": 1, "large": 1}


def test_a_copy_of_a_newer_version_is_read() -> None:
    kept = StoredObjects.of("uid-1", NOW, master_set(), [pool("blue")])
    newer = {**kept.model_dump(mode="json"), "future": 1}
    assert StoredObjects.model_validate(newer).node_pools == kept.node_pools


def kept(*pools: dict[str, Any], uid: str = "1") -> StoredObjects:
    return StoredObjects.of("uid-1", NOW, master_set(), pools, {"nodepools.alibabacloud.com": uid})


def test_a_pool_that_went_under_the_same_definition_is_not_kept() -> None:
    new = kept(pool("blue"), pool("red", deletionTimestamp="now"))
    assert kept(pool("blue"), pool("green"), pool("red")).followed_by(new) == new
    assert new.deleted == ("red",)


def test_a_pool_that_went_with_its_definition_stays_kept_until_it_is_there_again() -> None:
    before = kept(pool("blue"), pool("green"))
    assert before.followed_by(kept(pool("blue"), uid="2")) == before
    again = kept(pool("blue", 3), pool("green", deletionTimestamp="now"), pool("new"), uid="2")
    assert before.followed_by(again) == again
    legacy = before.model_copy(update={"definitions": {}})
    assert legacy.followed_by(kept(uid="2")) == kept(uid="2")


def test_what_ends_with_its_definition_is_kept_as_it_was_last() -> None:
    large = pool("large")
    large["spec"]["labels"] = {"x": "y" * kept_objects.MAX_BYTES}
    ending = [
        StoredObject.of(each) for each in (pool("blue", 7, deletionTimestamp="now"), pool("new"), large)
    ]
    found = kept(pool("blue"), pool("gone-already")).completed(ending)
    assert [each.name for each in found.node_pools] == ["blue", "gone-already", "new"]
    assert found.pool("blue") == ending[0]


def test_a_pool_that_still_ends_with_an_earlier_definition_was_deleted_by_nobody() -> None:
    def found(*pools: dict[str, Any], uid: str = "2", ended: tuple[str, ...] = ()) -> StoredObjects:
        uids = {NODE_POOL_CRD: "" if ended else uid}
        return StoredObjects.of("uid-1", NOW, master_set(), pools, uids, ended)

    going = [pool(name, 5, deletionTimestamp="then") for name in ("blue", "green")]
    before = found(pool("blue"), pool("green"), uid="1").model_copy(update={"deleted": ("green",)})
    # Green was being deleted by a person before.
    kept = before.followed_by(found(*going, ended=("blue", "green")), ("blue", "green"))
    assert (kept.desired, kept.deleted) == ({"blue": 5, "green": 5}, ("green",))
    # Until both are there again they stay kept, also when there was no copy of before.
    for first in (kept, found(*going, ended=("blue", "green"))):
        assert first.followed_by(found(pool("blue", 5))).desired == {"blue": 5, "green": 5}
    made = found(pool("blue", 5), pool("green", 5))
    assert kept.followed_by(made) == made
    assert made.followed_by(found(pool("blue", 5))).desired == {"blue": 5}
