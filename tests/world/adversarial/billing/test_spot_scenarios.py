"""A pool gets its machines and pods back after a reclaim, or says why it cannot."""

from dataclasses import replace
from datetime import timedelta

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.billing.history import BillingStage, Reclaims, SpotSoldOut
from tests.world.adversarial.billing.scenarios import DATABASE, WEB, condition, settle, zones
from tests.world.adversarial.history import POOL
from tests.world.adversarial.neighbours.api import ApiServer
from tests.world.adversarial.neighbours.pods import Storage
from tests.world.adversarial.workloads.history import MisEdits, Mistake, SetsDrain, SoldOut
from tests.world.machines import ZONES
from wdrip.models.observation.workload import SCALE_DOWN_DISABLED, ZONE
from wdrip.models.reconcile.step_kind import StepKind

pytestmark = pytest.mark.long

STRATEGY = "node.alibabacloud.com/spot-strategy"
FIVE_MINUTES = timedelta(minutes=5)
FIELDS = {
    Mistake.LABEL: "spec.labels",
    Mistake.DECIMALS: "spec.infra.spot.priceLimit",
    Mistake.UNPARSABLE: "spec.infra.spot.priceLimit",
}


# --- a refused edit -------------------------------------------------------------------------------


@pytest.mark.parametrize("missed", [False, True])
@pytest.mark.parametrize("mistake", Mistake)
def test_reclaimed_machines_are_replaced_by_the_last_accepted_spec(mistake, missed):
    with BillingStage(1, 3, workloads=(WEB,), spot={"priceLimit": 0.5}) as stage:
        settle(stage, MisEdits(0, mistake), Reclaims(100, 3, missed))
        labels = [stage.cluster.nodes[host.node_name].labels for host in stage.sound(POOL)]
        assert [found[STRATEGY] for found in labels] == ["SpotWithPriceLimit"] * 3
        assert (len(stage.cluster.bought), stage.down()) == (3, "")
        if mistake in FIELDS:
            assert condition(stage)["reason"] == "Refused"
            assert condition(stage)["message"].startswith(f"{FIELDS[mistake]}: ")


@pytest.mark.parametrize(("size", "left", "replaced"), [(5, 3, 3), (1, 3, 1), (0, 3, 0)])
def test_refused_pool_neither_grows_nor_shrinks_and_buys_no_unwanted_machine(size, left, replaced):
    with BillingStage(1, 3, spot={}) as stage:
        settle(stage, MisEdits(0, Mistake.UNPARSABLE), happens.Workers(0, size))
        assert len(stage.cluster.workers(POOL)) == left
        settle(stage, Reclaims(0, 3))
        assert len(stage.cluster.workers(POOL)) == replaced


def test_new_pool_that_cannot_be_parsed_is_refused_and_buys_nothing():
    with BillingStage(1, 0) as stage:
        stage.cluster.apply_manifest("new", {"infra": {"desiredCapacity": 1, "spot": {"priceLimit": 0}}})
        settle(stage)
        status = stage.cluster.pool_objects["new"]["status"]
        assert (status["phase"], stage.cluster.bought) == ("Refused", [])
        assert status["message"].startswith("spec.infra.spot.priceLimit: ")
        assert "0.001" in status["message"]
        assert [action.reason for action in stage.loop.memory.actions_needed] == ["Refused"]


@pytest.mark.parametrize("remedy", [StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE])
@pytest.mark.parametrize("mistake", [Mistake.UNPARSABLE, Mistake.LABEL])
def test_machine_of_a_refused_pool_is_healed(mistake, remedy):
    with BillingStage(1, 3, workloads=(WEB,)) as stage:
        stage.happen([MisEdits(0, mistake), happens.Breaks(100, 1, remedy)])
        stage.run(timedelta(hours=1), until=lambda: len(stage.sound(POOL)) == 3)
        assert len(stage.sound(POOL)) == 3
        assert [host.spot for host in stage.cluster.bought] == [False] * (remedy is StepKind.DELETE_MACHINE)


def break_machine_of_never_accepted_pool(stage, mistake):
    MisEdits(0, mistake).happen(stage)
    stage.happen([happens.Breaks(100, 1, StepKind.REPLACE_SYSTEM_DISK)])
    stage.run(timedelta(minutes=20), until=lambda: len(stage.sound(POOL)) == 3)
    assert stage.loop.memory.pools[POOL].accepted is None


def test_machine_of_a_pool_that_was_never_accepted_joins_with_the_current_spec():
    with BillingStage(1, 3) as stage:
        break_machine_of_never_accepted_pool(stage, Mistake.DECIMALS)
        assert (len(stage.sound(POOL)), stage.cluster.bought) == (3, [])


@pytest.mark.parametrize("mistake", [Mistake.UNPARSABLE, Mistake.LABEL])
def test_machine_that_could_not_join_again_keeps_its_disk_until_the_pool_is_corrected(mistake):
    with BillingStage(1, 3) as stage:
        broken = stage.cluster.workers(POOL)[0]
        break_machine_of_never_accepted_pool(stage, mistake)
        assert broken.id in stage.cluster.hosts
        assert broken.fault and not broken.blank
        told = [action.message for action in stage.loop.memory.actions_needed]
        assert any("gets no new system disk" in text and FIELDS[mistake] in text for text in told)
        stage.finish()


def test_machine_keeps_its_disk_if_a_kubelet_may_not_set_a_label_of_its_pool():
    with BillingStage(1, 3) as stage:
        stage.patch_pool({"labels": {"node-role.kubernetes.io/worker": "true"}})
        stage.obstructed, broken = True, stage.cluster.workers(POOL)[0]
        settle(stage, happens.Breaks(100, 1, StepKind.REPLACE_SYSTEM_DISK), minutes=20)
        assert stage.loop.memory.last(broken.id, StepKind.REPLACE_SYSTEM_DISK) is None
        assert any("gets no new system disk" in action.message for action in stage.loop.memory.actions_needed)


@pytest.mark.parametrize("mistake", [Mistake.DECIMALS, Mistake.UNPARSABLE, Mistake.SIZE])
def test_correction_of_a_pool_that_was_never_accepted_replaces_no_untagged_machine(mistake):
    with BillingStage(1, 2) as stage:
        stage.patch_pool({"strategy": {"maxSurge": 1}})
        MisEdits(0, mistake).happen(stage)
        settle(stage, minutes=2)
        stage.patch_pool({"infra": {"spot": None, "memory": None}})
        settle(stage, minutes=3)
        assert (stage.cluster.bought, condition(stage)["reason"]) == ([], "Ready")


@pytest.mark.parametrize("spec", [{"replicas": "three"}, {"replicas": 0}, {}])
def test_master_set_that_cannot_be_parsed_is_refused_and_its_masters_are_healed(spec, monkeypatch):
    with BillingStage(3, 1) as stage:
        settle(stage, minutes=1)
        valid = ApiServer._master_set
        monkeypatch.setattr(ApiServer, "_master_set", lambda server: valid(server) | {"spec": spec})
        settle(stage, happens.Released(60, 1), minutes=15)
        status = stage.cluster.masters_status
        assert (len(stage.sound()), status["phase"]) == (3, "Refused")
        assert status["message"].startswith("spec.replicas: ")
        assert [action.reason for action in stage.loop.memory.actions_needed] == ["ReplicasRefused"]


# --- a cloud disk ---------------------------------------------------------------------------------


@pytest.mark.parametrize("missed", [False, True])
@pytest.mark.parametrize("size", [1, 3])
def test_pool_gets_a_machine_in_the_zone_of_a_cloud_disk_and_says_so_until_then(size, missed):
    with BillingStage(1, size, workloads=(DATABASE, WEB), spot={}) as stage:
        zone = stage.cluster.volumes["db-0"].zone
        settle(stage, SoldOut(0, ZONES.index(zone)), Reclaims(10, size, missed), minutes=15)
        ready = condition(stage)
        assert (ready["status"], ready["reason"]) == ("False", "DiskZoneMissing")
        assert ready["message"].startswith(f"pod default/db-0 needs a machine of pool {POOL} in {zone}")
        assert (len(stage.sound(POOL)), stage.down()) == (size, "db runs 0 of 1 pods")

        stage.require_pods(FIVE_MINUTES)
        settle(stage)
        assert (stage.unfinished(), condition(stage)["reason"]) == ("", "Ready")
        assert (len(stage.cluster.bought), zone in zones(stage)) == (size + 1, True)


def test_autoscaled_pool_at_its_maximum_gets_a_machine_in_the_zone_of_a_cloud_disk():
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        stage.patch_pool({"autoscaling": {"min": 1, "max": 1}})
        zone = stage.cluster.volumes["db-0"].zone
        settle(stage, SoldOut(0, ZONES.index(zone)), Reclaims(10, missed=True), minutes=15)
        assert stage.down() == "db runs 0 of 1 pods"
        stage.require_pods(FIVE_MINUTES)
        settle(stage)
        assert (zones(stage), len(stage.cluster.bought), stage.unfinished()) == ([zone], 2, "")


@pytest.mark.parametrize(("size", "running"), [(3, 3), (1, 2)])
def test_refused_pool_gets_a_machine_in_the_zone_of_each_cloud_disk_while_others_are_spare(size, running):
    with BillingStage(1, 3, workloads=(replace(DATABASE, replicas=3),), spot={}) as stage:
        settle(stage, minutes=1)
        settle(stage, MisEdits(0, Mistake.LABEL), SoldOut(0, 0), SoldOut(0, 1), Reclaims(10, 3), minutes=15)
        assert zones(stage) == [ZONES[2]] * 3
        stage.cluster.sold_out.clear()
        settle(stage, happens.Workers(0, size), minutes=12)
        assert (len(stage.cluster.serving("db")), len(stage.cluster.workers(POOL))) == (running, running + 2)
        settle(stage, minutes=40)
        assert len(stage.cluster.workers(POOL)) == running + 2


@pytest.mark.parametrize("mistakes", [(), (MisEdits(0, Mistake.LABEL),)], ids=["accepted", "refused"])
def test_one_spare_machine_makes_room_for_the_zone_of_only_one_cloud_disk(mistakes):
    with BillingStage(1, 3, workloads=(replace(DATABASE, replicas=3),), spot={}) as stage:
        settle(stage, minutes=1)
        settle(stage, *mistakes, SoldOut(0, 0), SoldOut(0, 1), Reclaims(10, 3), minutes=15)
        for host in stage.cluster.workers(POOL)[:2]:
            stage.cluster.nodes[host.node_name].annotations[SCALE_DOWN_DISABLED] = "true"
        assert stage.down()
        stage.cluster.sold_out.clear()
        settle(stage, minutes=12)
        assert (len(stage.cluster.serving("db")), stage.down()) == (2, "")


def test_machine_whose_notice_was_missed_is_replaced_in_its_zone():
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        (host,), volume = stage.cluster.workers(POOL), stage.cluster.volumes["db-0"]
        host.zone = volume.zone = stage.cluster.nodes[host.node_name].labels[ZONE] = ZONES[2]
        settle(stage, Reclaims(10, missed=True))
        assert ([host.zone for host in stage.cluster.bought], stage.unfinished()) == ([ZONES[2]], "")


def test_machine_that_another_disk_needs_is_not_given_up():
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        settle(stage, SoldOut(0, ZONES.index(zones(stage)[0])), Reclaims(10))
        stage.cluster.deploy(replace(DATABASE, name="queue"))
        settle(stage, minutes=1)
        stage.cluster.sold_out.clear()
        settle(stage, minutes=30)
        assert (len(stage.cluster.bought), len(stage.cluster.serving("queue"))) == (1, 1)
        assert condition(stage)["message"].endswith("raise desiredCapacity")
        settle(stage, happens.Workers(0, 2))
        assert (len(stage.cluster.serving("db")), stage.unfinished()) == (1, "")


def test_no_machine_is_bought_for_a_pod_that_it_would_not_fit():
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        settle(stage, SoldOut(0, ZONES.index(zones(stage)[0])), Reclaims(10))
        stage.cluster.deploy(replace(DATABASE, millicores=9000))
        stage.cluster.sold_out.clear()
        settle(stage, minutes=30)
        assert (len(stage.cluster.bought), condition(stage)["reason"]) == (1, "Ready")


# --- no stock -------------------------------------------------------------------------------------


@pytest.mark.parametrize("bounds", [None, {"min": 0, "max": 3}])
def test_sold_out_pool_refills_within_five_minutes_after_stock_returns(bounds):
    with BillingStage(1, 3, workloads=(replace(WEB, millicores=3000),), spot={}) as stage:
        stage.patch_pool({"autoscaling": bounds})
        settle(stage, SpotSoldOut(0), Reclaims(10, 3), minutes=38)
        assert stage.cluster.workers(POOL) == []
        returned, stage.cluster.spot_sold_out = stage.cluster.now(), False
        stage.run(timedelta(hours=1), until=lambda: not stage.down())
        assert [pod.started - returned <= FIVE_MINUTES for pod in stage.cluster.serving("web")] == [True] * 3


@pytest.mark.parametrize(("size", "left"), [(1, 0), (4, 2)])
def test_rollout_without_surge_stops_at_a_price_limit_below_the_market(size, left):
    with BillingStage(1, size) as stage:
        settle(stage, minutes=1)
        strategy = {"maxSurge": 0, "maxUnavailable": "50%"}
        stage.patch_pool({"infra": {"spot": {"priceLimit": 0.01}}, "strategy": strategy})
        stage.judge.note_edit()
        settle(stage, minutes=20)
        assert (len(stage.cluster.workers(POOL)), condition(stage)["reason"]) == (left, "RolloutStopped")
        for _ in range(6):
            # Also in the passes that try to launch the missing machines.
            stage.loop.turn(patience=120)
            assert "RolloutStopped" in [action.reason for action in stage.loop.memory.actions_needed]
        stage.patch_pool({"infra": {"spot": {"priceLimit": 0.5}}})
        settle(stage, minutes=20)
        assert stage.unfinished() == ""


# --- budgets and local volumes --------------------------------------------------------------------


def test_pod_that_a_budget_blocks_is_deleted_before_its_machine_ends():
    with BillingStage(1, 2, workloads=(replace(WEB, max_unavailable=0),), spot={}) as stage:
        settle(stage, Reclaims(10))
        assert (stage.cut_off, stage.unfinished()) == ([], "")


def list_losses(stage):
    return {(one.subject, one.message) for one in stage.loop.problems if one.reason == "LocalVolumeLost"}


@pytest.mark.parametrize("missed", [False, True])
@pytest.mark.parametrize("storage", [Storage.LOCAL, Storage.LABELLED, Storage.LOCAL_CSI, Storage.HOST_PATH])
def test_local_volume_on_a_spot_instance_is_reported_before_and_after_its_loss(storage, missed):
    with BillingStage(1, 1, workloads=(replace(DATABASE, storage=storage),), spot={}) as stage:
        stage.cluster.has_operator = False
        (host,) = stage.cluster.workers(POOL)
        settle(stage, minutes=1)
        assert "claim default/data-db-0" in condition(stage, "LocalVolumesAtRisk")["message"]
        assert (condition(stage)["reason"], stage.loop.problems) == ("Ready", [])

        settle(stage, Reclaims(10, missed=missed), minutes=30)
        ((subject, message),) = list_losses(stage)
        assert (subject, "claim default/data-db-0" in message) == (host.id, True)
        if storage is not Storage.HOST_PATH:
            assert (condition(stage)["reason"], stage.cluster.serving("db")) == ("LocalVolumeLost", [])
            # The user follows the advice.
            del stage.cluster.volumes["db-0"], stage.cluster.pods["db-0"]
            settle(stage)
        assert (len(stage.cluster.serving("db")), stage.loop.memory.actions_needed) == (1, ())


def test_loss_is_reported_even_if_an_operator_replaces_the_claim_at_once():
    with BillingStage(1, 1, workloads=(replace(DATABASE, storage=Storage.LOCAL),), spot={}) as stage:
        settle(stage, Reclaims(10, missed=True), minutes=20)
        assert (len(list_losses(stage)), condition(stage)["reason"]) == (1, "Ready")


def test_volume_that_appears_later_is_reported_unless_the_pool_accepts_its_loss():
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        settle(stage)
        assert condition(stage, "LocalVolumesAtRisk") is None
        stage.cluster.deploy(replace(DATABASE, name="queue", storage=Storage.LOCAL))
        settle(stage, minutes=15)
        assert "default/data-queue-0" in condition(stage, "LocalVolumesAtRisk")["message"]
        settle(stage, SetsDrain(0, "deleteLocalVolumes", True))
        assert condition(stage, "LocalVolumesAtRisk") is None
        settle(stage, happens.Workers(0, 0))
        assert (stage.cluster.workers(POOL), list_losses(stage)) == ([], set())


# --- the label ------------------------------------------------------------------------------------


def test_nodes_have_the_spot_strategy_of_their_own_machine_and_none_becomes_outdated():
    with BillingStage(1, 2, spot={"fallback": True}) as stage:
        stage.patch_pool({"strategy": {"maxSurge": 1}})
        settle(stage, SpotSoldOut(0), Reclaims(10))
        old, fallback = stage.cluster.workers(POOL)
        assert stage.cluster.nodes[old.node_name].labels[STRATEGY] == "SpotAsPriceGo"
        assert stage.cluster.registrations[fallback.id].labels[STRATEGY] == "NoSpot"
        assert stage.cluster.pool_objects[POOL]["status"]["upToDateReplicas"] == 2


@pytest.mark.parametrize("pause", [5, 120])
def test_a_blocked_pod_is_deleted_in_time_if_the_drain_begins_late(pause):
    with BillingStage(1, 2, workloads=(replace(WEB, max_unavailable=0),), spot={}) as stage:
        settle(stage, happens.Paused(0, pause), Reclaims(10))
        assert stage.cut_off == []


def test_a_local_volume_that_is_lost_with_an_ordinary_machine_is_reported():
    with BillingStage(1, 1, workloads=(replace(DATABASE, storage=Storage.LOCAL),)) as stage:
        stage.cluster.has_operator = False
        settle(stage, happens.Released(60, 1), minutes=45)
        assert (len(stage.sound(POOL)), stage.cluster.serving("db")) == (1, [])
        assert any("data-db-0" in one.message for one in stage.loop.problems), condition(stage)


def test_host_path_volumes_are_found_on_all_spot_instances_of_a_large_pool(monkeypatch):
    monkeypatch.setattr("activities.observation.pool_volumes.MAX_POD_LISTS", 1)
    files = replace(DATABASE, storage=Storage.HOST_PATH, replicas=2)
    with BillingStage(1, 2, workloads=(files,), spot={}) as stage:
        assert len({pod.node for pod in stage.cluster.serving("db")}) == 2
        settle(stage, minutes=20)
        message = condition(stage, "LocalVolumesAtRisk")["message"]
        assert "data-db-0" in message and "data-db-1" in message
