"""Which features prevent a cluster from moving to another version."""

from dataclasses import replace

import pytest

from tests.activities.change.actions.changes import package
from tests.wdrip.planning.worker_versions.clusters import FIXED, NOW, cluster
from wdrip.models.change.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change.template import Template
from wdrip.models.change.way_back import Release, WayBack
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.settings import Settings
from wdrip.models.keys import KeyIndex
from wdrip.models.reconcile.pause import Pause
from wdrip.planning.change.differences import with_value
from wdrip.planning.worker_versions.features import SUPPORTED, find_blocker


def test_cluster_that_is_held_still_does_not_go_to_a_version_that_would_ignore_that():
    plain = cluster()
    paused = plain.record.model_copy(update={"pause": Pause(since=NOW, until=NOW)})
    config = Settings(maintenance_windows=[{"schedule": "0 2 * * 6"}]).apply_to(plain.record.config)
    for held, named in (
        (replace(plain, record=paused), "a pause"),
        (replace(plain, has_paused_nodes=True), "wdrip/paused"),
        (replace(plain, has_held_machines=True), "local volumes"),
        (replace(plain, record=plain.record.model_copy(update={"config": config})), "maintenanceWindows"),
    ):
        assert named in find_blocker(held, present=SUPPORTED, target=())


def test_cluster_without_new_features_may_roll_back():
    assert find_blocker(cluster(), present=SUPPORTED, target=()) == ""


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({**FIXED, "deletionProtection": True}, "deletionProtection"),
        ({**FIXED, "deletionProtection": False}, "deletionProtection"),
        ({"infra": {}, "autoscaling": {"min": 0, "max": 3}}, "desiredCapacity"),
        ({"autoscaling": {"min": 0, "max": 3}}, "desiredCapacity"),
    ],
)
def test_pool_that_the_other_version_would_not_understand_is_a_blocker(spec, field):
    assert find_blocker(cluster(spec), present=SUPPORTED, target=(), force=True).endswith(field)
    assert find_blocker(cluster(spec), present=SUPPORTED, target=SUPPORTED) == ""


@pytest.mark.parametrize(
    "stored", ["the bucket does not answer", cluster(phase=Phase.RECOVERING), cluster(left_out={"large": 1})]
)
def test_unknown_use_is_a_blocker_where_the_cluster_would_lose_a_feature(stored):
    assert find_blocker(stored, present=SUPPORTED, target=()).startswith("may use")
    assert find_blocker(stored, present=SUPPORTED, target=(), force=True) == ""
    assert find_blocker(stored, present=(), target=()) == ""


@pytest.mark.parametrize(
    ("case", "blocks"),
    [
        ("a later stage sets it", True),
        ("a stop brings it back", True),
        ("an upgrade's rollback brings it back", True),
        ("the change stopped before that stage", False),
        ("it was removed after the upgrade", False),
    ],
)
def test_setting_is_a_blocker_while_a_change_or_its_rollback_can_apply_it(case, blocks):
    plain, software = cluster(), package("1.37.3", "1.14.6", "a")
    config = with_value(plain.record.config, "kubernetes.reserveResources", True)
    reserving, other = (Release(software=software, config=one) for one in (config, plain.record.config))
    first = ChangeStage(kind=StageKind.BACK_UP, title="")
    later = ChangeStage(kind=StageKind.WRITE_CONFIG, title="", template=Template(config=config))

    def change(*stages, **fields):
        return {"change": Change(id="1", summary="", started=NOW, stages=list(stages), **fields)}

    fields = {
        "a later stage sets it": change(first, later),
        "a stop brings it back": change(first, previous=later.template),
        "an upgrade's rollback brings it back": {"way_back": WayBack(old=reserving, new=other)},
        "the change stopped before that stage": change(first, later, phase=ChangePhase.STOPPED),
        "it was removed after the upgrade": {"way_back": WayBack(old=reserving, new=reserving)},
    }[case]
    stored = replace(plain, record=plain.record.model_copy(update=fields))

    assert bool(find_blocker(stored, present=SUPPORTED, target=SUPPORTED - {"reserve-resources"})) == blocks


def test_feature_of_a_newer_version_than_the_command_counts_as_unknown():
    found = find_blocker(cluster(), present={*SUPPORTED, "upgrades"}, target=SUPPORTED)
    assert "upgrades (unknown" in found


def test_key_is_a_blocker_from_the_start_of_its_rotation():
    first = KeyIndex.of(["a"])
    finished = first.with_pending("b").with_active("b").model_copy(update={"resealing": False})
    found = [
        find_blocker(replace(cluster(), keys=keys), present=SUPPORTED, target=())
        for keys in (first, first.with_pending("b"), finished)
    ]
    assert found[0] == ""
    assert all("encryption key" in blocker for blocker in found[1:])
