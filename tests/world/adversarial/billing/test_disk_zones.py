"""A move to the zone of a cloud disk spares what users have protected, and forgets no mount that it sees."""

from dataclasses import replace
from datetime import timedelta

import pytest

from tests.world.adversarial import history as happens
from tests.world.adversarial.billing.history import BillingStage, Reclaims
from tests.world.adversarial.billing.scenarios import DATABASE, WEB, condition, settle, zones
from tests.world.adversarial.history import POOL
from tests.world.adversarial.neighbours.pods import Pod, Storage, Workload
from tests.world.adversarial.neighbours.refusals import Failure
from tests.world.adversarial.workloads.history import EditsPool, SoldOut
from tests.world.machines import ZONES
from wdrip.models.observation.workload import SCALE_DOWN_DISABLED, ZONE

pytestmark = pytest.mark.long

FILES = Workload("files", POOL, 1, storage=Storage.HOST_PATH)
PROTECTIONS = {
    "annotation": "has the annotation scale-down-disabled",
    "job": "is marked as not safe to evict",
    "bare pod": "has no controller",
    "emptyDir": "has data on the Node",
    "budget": "PodDisruptionBudget default/web blocks",
}


def strand_database(stage, *, autoscaled=False):
    """Move the pool's only machine out of the disk's zone, which stays sold out. Return the new machine."""
    if autoscaled:
        stage.patch_pool({"autoscaling": {"min": 1, "max": 1}})
    settle(stage, SoldOut(0, ZONES.index(zones(stage)[0])), Reclaims(10, missed=True), minutes=15)
    assert stage.cluster.serving("db") == []
    (host,) = stage.cluster.workers(POOL)
    return host


def restock(stage):
    stage.cluster.run_controllers()
    stage.cluster.sold_out.clear()
    settle(stage, minutes=20)


def launch(stage):
    """Run until the pool has launched a machine in the disk's zone."""
    stage.cluster.sold_out.clear()
    stage.run(timedelta(minutes=10), until=lambda: len(stage.cluster.workers(POOL)) == 2)
    assert len(stage.cluster.workers(POOL)) == 2


def protect(stage, host, protection, patch):
    metadata, spec = Pod._metadata, Pod._spec

    def without_controller(pod):
        return metadata(pod) | ({"ownerReferences": []} if pod.owner.name == "web" else {})

    def with_empty_dir(pod):
        return spec(pod) | ({"volumes": [{"name": "tmp", "emptyDir": {}}]} if pod.owner.name == "web" else {})

    if protection == "annotation":
        stage.cluster.nodes[host.node_name].annotations[SCALE_DOWN_DISABLED] = "true"
    elif protection == "job":
        stage.cluster.deploy(replace(WEB, safe_to_evict=False))
    elif protection == "budget":
        stage.cluster.deploy(replace(WEB, max_unavailable=0))
    elif protection == "bare pod":
        patch.setattr(Pod, "_metadata", without_controller)
    else:
        patch.setattr(Pod, "_spec", with_empty_dir)
    stage.cluster.run_controllers()


@pytest.mark.parametrize(
    ("protection", "autoscaled"),
    [*((one, True) for one in PROTECTIONS), ("annotation", False), ("job", False), ("bare pod", False)],
)
def test_no_machine_is_bought_in_exchange_for_a_protected_one(protection, autoscaled, monkeypatch):
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        host = strand_database(stage, autoscaled=autoscaled)
        protect(stage, host, protection, monkeypatch)
        restock(stage)
        assert (stage.cluster.workers(POOL), stage.cluster.bought) == ([host], [host])
        ready = condition(stage)
        assert (ready["reason"], PROTECTIONS[protection] in ready["message"]) == ("DiskZoneMissing", True)
        assert ready["message"].endswith("raise autoscaling.max" if autoscaled else "raise desiredCapacity")


def test_empty_dir_does_not_keep_a_machine_of_a_fixed_pool(monkeypatch):
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        protect(stage, strand_database(stage), "emptyDir", monkeypatch)
        restock(stage)
        assert (zones(stage), stage.unfinished()) == ([stage.cluster.volumes["db-0"].zone], "")


@pytest.mark.parametrize("protection", ["annotation", "job"])
def test_machine_that_is_protected_after_the_launch_stays_until_the_protection_ends(protection, monkeypatch):
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        host = strand_database(stage, autoscaled=True)
        launch(stage)
        protect(stage, host, protection, monkeypatch)
        settle(stage, minutes=20)
        assert (len(stage.cluster.pods_on(host.node_name)), stage.down()) == (3, "")
        assert condition(stage)["reason"] == "DiskZoneMissing"
        assert condition(stage)["message"].endswith("remove this cause, or raise autoscaling.max to 2")

        stage.cluster.nodes[host.node_name].annotations.pop(SCALE_DOWN_DISABLED, None)
        stage.cluster.deploy(WEB)
        settle(stage, minutes=15)
        assert (zones(stage), stage.unfinished()) == ([stage.cluster.volumes["db-0"].zone], "")


@pytest.mark.parametrize("protection", ["annotation", "job"])
def test_step_keeps_a_machine_that_was_protected_after_the_decision(protection, monkeypatch):
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        host = strand_database(stage)
        launch(stage)
        run_step, protected = stage.loop._attempts, []

        def protect_first(act, limit):
            if host.id in act.target.instance_ids:
                protect(stage, host, protection, monkeypatch)
                protected.append(host)
            return run_step(act, limit)

        monkeypatch.setattr(stage.loop, "_attempts", protect_first)
        settle(stage, minutes=15)
        assert (protected, len(stage.cluster.pods_on(host.node_name))) == ([host], 3)
        assert not stage.cluster.nodes[host.node_name].unschedulable


@pytest.mark.parametrize("autoscaled", [False, True])
def test_full_pool_buys_no_machine_until_a_user_raises_its_size(autoscaled):
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        host = strand_database(stage, autoscaled=autoscaled)
        stage.cluster.deploy(replace(WEB, replicas=4, millicores=1000))
        restock(stage)
        assert (stage.cluster.bought, condition(stage)["reason"]) == ([host], "DiskZoneMissing")
        assert "fits on no other Node" in condition(stage)["message"]

        if autoscaled:
            stage.patch_pool({"autoscaling": {"min": 1, "max": 2}})
        settle(stage, *([] if autoscaled else [happens.Workers(0, 2)]), minutes=15)
        assert (len(stage.cluster.workers(POOL)), stage.down()) == (2, "")


@pytest.mark.parametrize(
    ("neighbour", "down"),
    [
        (replace(WEB, millicores=1000), "db runs 0 of 1 pods"),
        (replace(WEB, replicas=4, millicores=1000), ""),
        (replace(WEB, safe_to_evict=False), ""),
    ],
)
def test_judge_excuses_a_pod_without_its_zone_only_if_no_machine_is_spare(neighbour, down):
    with BillingStage(1, 1, workloads=(DATABASE, neighbour), spot={}) as stage:
        strand_database(stage)
        assert stage.down() == down


def test_pool_whose_extra_machine_is_filled_by_other_pods_tells_a_user_to_raise_its_size():
    with BillingStage(1, 1, workloads=(DATABASE, WEB), spot={}) as stage:
        strand_database(stage, autoscaled=True)
        launch(stage)
        stage.cluster.deploy(replace(WEB, replicas=7, millicores=1000))
        stage.cluster.run_controllers()
        settle(stage, minutes=45)
        ready = condition(stage)
        assert (len(stage.cluster.workers(POOL)), ready["reason"]) == (2, "DiskZoneMissing")
        assert ready["message"].endswith("raise autoscaling.max to 2")
        assert any("raise autoscaling.max to 2" in one.message for one in stage.loop.memory.actions_needed)

        stage.patch_pool({"autoscaling": {"min": 1, "max": 2}})
        settle(stage)
        assert (condition(stage)["reason"], len(stage.cluster.bought), stage.down()) == ("Ready", 2, "")


def require_hold_after_the_pod_is_gone(stage, host):
    stage.cluster.deploy(replace(FILES, replicas=0))
    settle(stage, minutes=6)
    settle(stage, EditsPool(0), minutes=20)
    assert host in stage.cluster.workers(POOL)
    held = [one for one in stage.loop.memory.actions_needed if one.reason == "MachineHeld"]
    assert [(one.subject, "default/data-files-0" in one.message) for one in held] == [(host.id, True)]


def test_host_path_volume_that_was_seen_on_a_spot_instance_holds_it_in_a_rollout():
    with BillingStage(1, 1, workloads=(FILES,), spot={}) as stage:
        (host,) = stage.cluster.workers(POOL)
        settle(stage, minutes=1)
        assert "default/data-files-0" in condition(stage, "LocalVolumesAtRisk")["message"]
        require_hold_after_the_pod_is_gone(stage, host)


def test_host_path_volume_that_was_seen_while_a_pod_waited_for_its_zone_holds_its_machine():
    with BillingStage(1, 1, workloads=(DATABASE,)) as stage:
        settle(stage, SoldOut(0, ZONES.index(zones(stage)[0])), happens.Released(60, 1), minutes=20)
        (host,) = stage.cluster.workers(POOL)
        stage.cluster.deploy(FILES)
        settle(stage)
        assert condition(stage)["reason"] == "DiskZoneMissing"
        stage.cluster.deploy(replace(DATABASE, replicas=0))
        require_hold_after_the_pod_is_gone(stage, host)


def test_mount_that_was_seen_while_the_volumes_could_not_be_read_holds_its_machine():
    with BillingStage(1, 1) as stage:
        stage.patch_pool({"autoscaling": {"min": 1, "max": 1}})
        (host,) = stage.cluster.workers(POOL)
        stage.cluster.failing_lists["persistentvolumes"] = Failure.CORRUPT
        stage.cluster.deploy(FILES)
        settle(stage)
        stage.cluster.deploy(replace(FILES, replicas=0))
        settle(stage)
        stage.cluster.failing_lists.clear()
        require_hold_after_the_pod_is_gone(stage, host)


def test_a_pool_that_returns_from_zero_gets_a_machine_in_the_zone_of_its_disk():
    with BillingStage(1, 1, workloads=(DATABASE,)) as stage:
        (host,), volume = stage.cluster.workers(POOL), stage.cluster.volumes["db-0"]
        host.zone = volume.zone = stage.cluster.nodes[host.node_name].labels[ZONE] = ZONES[2]
        settle(stage, happens.Workers(60, 0), minutes=60 * 26)
        assert not stage.cluster.workers(POOL)
        settle(stage, happens.Workers(0, 1), minutes=20)
        assert (stage.down(), condition(stage)["reason"]) == ("", "Ready")
