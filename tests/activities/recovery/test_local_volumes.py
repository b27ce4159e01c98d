"""A recovery names the local volumes of the old machines, and deletes them only after a user's approval."""

import pytest

from activities.recovery.masters import RecoveryMasters
from activities.recovery.offers import RecoveryOffers
from activities.recovery.old_machines import OldMachines
from activities.tasks import OfferTask, RetireTask
from starters.view.offers import describe_plan
from tests.activities.indexed import add_to_index
from tests.activities.masters.databases import NODE, add_database, fail_to_list
from tests.activities.recovery.recoveries import ATTEMPT, OLD, Recovery
from tests.activities.scripted import node_item
from wdrip import names
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan
from wdrip.planning.masters.held import NODE_LOST

OTHER_NODE = "192.168.0.2.i-m2"
HELD = {names.TAG_ROLE: names.ROLE_RETIRED, names.TAG_HELD: "unknown"}


@pytest.fixture(autouse=True)
def _two_masters_and_a_database(recovery: Recovery) -> None:
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.add("i-m2", names.ROLE_MASTER)
    recovery.cloud.api.node_items[OTHER_NODE] = node_item(OTHER_NODE)
    add_database(recovery.cloud.api)


def offer(recovery: Recovery, source: str = "", *, lost: bool = False) -> RecoveryPlan:
    recovery.back_up(of=recovery.old if source else None)
    key, request = add_to_index(recovery.cloud, recovery.record), RecoverRequest(source=source)
    task = OfferTask(cluster=key, request=request, wanted_masters=1, only_while_lost=lost)
    return recovery.run(RecoveryOffers(recovery.cloud.clients()).offer_recovery, task)


def recover(recovery: Recovery, *, automatic: bool) -> tuple[str, ...]:
    """Run the stages that concern the old machines. Return the Nodes that are deleted in any case."""
    cloud, new = recovery.cloud, recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
    task = recovery.task(recovery.back_up(), new).model_copy(update={"automatic": automatic})
    cloud.machines.outputs["list-nodes"] = "".join(f"wdrip-node {name}\n" for name in cloud.api.node_items)
    old = OldMachines(cloud.clients())
    ids = recovery.run(old.stop_old_machines, task)
    gone = recovery.run(RecoveryMasters(cloud.clients()).remove_stale_nodes, task)
    retire = RetireTask(cluster=task.cluster, instance_ids=ids, attempt_id=ATTEMPT, automatic=automatic)
    for _ in range(2):
        recovery.run(old.retire_old_machines, retire)
    return gone


def list_held(recovery: Recovery) -> dict[str, str]:
    machines = recovery.cloud.machines.machines.values()
    return {one.instance_id: one.status for one in machines if names.TAG_HELD in one.tags}


def test_plan_names_the_volumes_and_an_approval_covers_no_others(recovery):
    plan = offer(recovery)
    assert "local data that is deleted: claim default/data of pod db-0 on i-m1" in describe_plan(plan)
    recovery.cloud.api.volumes.clear()
    without = offer(recovery)
    assert "local" not in describe_plan(without)
    assert not plan.is_equivalent_to(without)


def test_volumes_of_worker_nodes_are_lost_only_with_the_backup_of_another_cluster(recovery):
    recovery.cloud.machines.tag_instances(["i-m1"], {names.TAG_ROLE: names.ROLE_WORKER})
    assert offer(recovery).local_volumes == ()
    assert offer(recovery, OLD).local_volumes == ("claim default/data of pod db-0 on i-m1",)


@pytest.mark.parametrize("lost", [False, True])
def test_plan_says_that_unreadable_volumes_are_unknown_and_names_held_machines(recovery, lost):
    recovery.cloud.machines.tag_instances(["i-m1"], HELD)
    recovery.cloud.api.down = 99
    plan = offer(recovery, lost=lost)
    assert plan.loss.endswith("any local volumes of the old machines (unknown)")
    assert plan.local_volumes == ("the data of the held machine i-m1",)


def test_approved_recovery_deletes_all_old_machines(recovery):
    recovery.cloud.machines.tag_instances(["i-m2"], HELD)
    assert recover(recovery, automatic=False) == (NODE, OTHER_NODE)
    assert list(recovery.cloud.machines.machines) == ["i-new"]


def test_automatic_recovery_leaves_a_machine_with_data_stopped_with_its_node(recovery):
    assert recover(recovery, automatic=True) == ()
    assert NODE in recovery.script("clean-after-restore")
    assert list(recovery.cloud.machines.machines) == ["i-m1", "i-new"]
    assert (list_held(recovery), list(recovery.cloud.api.node_items)) == ({"i-m1": "Stopped"}, [NODE])


def test_automatic_recovery_deletes_no_machine_whose_volumes_are_unknown(recovery, monkeypatch):
    monkeypatch.setattr(recovery.cloud.api, "list_volumes", fail_to_list)
    recover(recovery, automatic=True)
    assert list_held(recovery) == {"i-m1": "Stopped", "i-m2": "Stopped"}


@pytest.mark.parametrize("in_backup", [True, False])
def test_automatic_recovery_does_not_touch_a_held_machine(recovery, in_backup):
    recovery.cloud.machines.tag_instances(["i-m1"], HELD)
    if not in_backup:
        recovery.cloud.api.delete_node(NODE)
    recover(recovery, automatic=True)
    assert list_held(recovery) == {"i-m1": "Running"}
    assert NODE not in recovery.script("clean-after-restore")
    assert (recovery.cloud.machines.machines["i-m1"].tags[names.TAG_HELD] != NODE_LOST) is in_backup


@pytest.mark.parametrize("has_volumes", [True, False])
def test_master_that_the_backup_lacks_is_held_if_the_cluster_has_local_volumes(recovery, has_volumes):
    recovery.cloud.api.delete_node(OTHER_NODE)
    if not has_volumes:
        recovery.cloud.api.volumes.clear()
    recover(recovery, automatic=True)
    assert ("i-m2" in recovery.cloud.machines.machines) is ("i-m2" in list_held(recovery)) is has_volumes
