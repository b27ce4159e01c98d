"""A recovery holds the old machines that have local data, whoever approved it, and deletes the others."""

import dataclasses
from datetime import UTC, datetime

import pytest
from temporalio.testing import ActivityEnvironment

from activities.recovery.masters import RecoveryMasters
from activities.recovery.old_machines import OldMachines
from activities.tasks import RetireTask
from starters.view.offers import describe_plan
from tests.activities.masters.databases import NODE, add_database, fail_to_list, give_consent
from tests.activities.recovery.memories import remember
from tests.activities.recovery.offers import UNHEALTHY_REPORT, make_offer
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, OLD
from tests.activities.scripted import node_item, pod_item, pool_item
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.backup.index import Quality
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.recovery.last_changes import LastChanges
from wdrip.planning.masters.held import NODE_LOST, SUBSCRIPTION
from wdrip.planning.recovery.local_data import with_local_volumes

OTHER_NODE = "192.168.0.2.i-m2"
VOLUME = LocalVolume(name="pv-1", claim="default/data")
HELD = {"i-m1": NODE_LOST}
BOTH = {"i-m1": NODE_LOST, "i-m2": NODE_LOST}
STATES = pytest.mark.parametrize(
    "state", [{}, {"date": NEWEST}, {"source": OLD}], ids=["newest", "a backup", "another cluster"]
)


@pytest.fixture(autouse=True)
def api(recovery):
    """Two masters that were last seen without data. The first has got a database since."""
    recovery.record = recovery.record.model_copy(update={"created": datetime(2021, 1, 1, tzinfo=UTC)})
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.add("i-m2", names.ROLE_MASTER)
    recovery.back_up()
    recovery.back_up(of=recovery.old)
    remember(recovery, {"i-m1": (), "i-m2": ()})
    recovery.cloud.api.node_items[OTHER_NODE] = node_item(OTHER_NODE)
    add_database(recovery.cloud.api)
    return recovery.cloud.api


def clear(api):
    api.volumes.clear()
    api.claims.clear()
    api.pods.clear()


def lose_everything(api):
    """Make the cluster look as if the restored state had neither the database nor the old Nodes."""
    clear(api)
    api.node_items.clear()


def add_writer(api, node):
    pod = pod_item("cache", node)
    pod["spec"]["volumes"] = [{"name": "data", "hostPath": {"path": "/srv/cache"}}]
    pod["spec"]["containers"] = [{"name": "c", "volumeMounts": [{"name": "data"}]}]
    api.pods.append(pod)


def lose_quorum(recovery):
    recovery.cloud.api.down, recovery.cloud.machines.report = 999, UNHEALTHY_REPORT


def consent(plan):
    return plan.model_copy(update={"deletes_volumes": True})


def stop(recovery, plan, last_changes=None, memory_version=1):
    """Stop the old machines, and return the task that retires them."""
    new = recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
    task = recovery.task(plan.backup, new)
    task = task.model_copy(
        update={"plan": plan, "last_changes": last_changes, "memory_version": memory_version}
    )
    ids = recovery.run(OldMachines(recovery.cloud.clients()).stop_old_machines, task)
    recovery.cloud.api.down = 0
    consented = plan.consented_volumes
    return RetireTask(
        cluster=task.cluster,
        instance_ids=ids,
        attempt_id=ATTEMPT,
        in_place=plan.in_place,
        consented=consented,
    )


def retire(recovery, task, attempt=1):
    """Return the hold of each old machine that is left."""
    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(
        environment.info, attempt=attempt, scheduled_time=datetime.now(UTC)
    )
    for _ in range(2):
        (environment.run if attempt > 1 else recovery.run)(
            OldMachines(recovery.cloud.clients()).retire_old_machines, task
        )
    left = [
        machine for machine in recovery.cloud.machines.machines.values() if machine.instance_id != "i-new"
    ]
    return {machine.instance_id: machine.tags.get(names.TAG_HELD) for machine in left}


def recover(recovery, plan, restore=lose_everything):
    task = stop(recovery, plan)
    restore(recovery.cloud.api)
    return retire(recovery, task)


# --- the offer ------------------------------------------------------------------------------------


def test_the_offer_names_the_volumes_and_says_that_their_machines_are_held(recovery, api):
    plan = make_offer(recovery)
    assert "local data: claim default/data of pod db-0 on i-m1\nthese machines are held" in describe_plan(
        plan
    )
    clear(api)
    without = make_offer(recovery)
    assert "local data:" not in describe_plan(without)
    assert not plan.is_equivalent_to(without)


def test_the_offer_names_the_volumes_of_worker_nodes_only_if_they_are_replaced(recovery):
    recovery.cloud.machines.tag_instances(["i-m1"], {names.TAG_ROLE: names.ROLE_WORKER})
    assert make_offer(recovery).local_volumes == ()
    assert make_offer(recovery, OLD).local_volumes == ("claim default/data of pod db-0 on i-m1",)


def test_after_a_lost_quorum_the_offer_names_what_was_last_seen(recovery):
    remember(recovery, {"i-m1": [VOLUME]})
    lose_quorum(recovery)
    assert make_offer(recovery, only_while_lost=True).local_volumes == ("claim default/data on i-m1",)
    assert "unknown on i-m1, i-m2, which are held" in make_offer(recovery, date=NEWEST).local_volumes[-1]


def test_consent_covers_no_volume_that_the_offer_has_no_room_to_name(recovery):
    volumes = tuple(LocalVolume(name=f"pv-{number}", claim=f"shop/data-{number}") for number in range(12))
    plan = consent(with_local_volumes(make_offer(recovery), {"i-m1": NodeData(volumes=volumes)}))
    assert plan.consented_volumes == {"i-m1": tuple(volume.claim for volume in volumes[:10])}
    assert plan.local_volumes[-1].startswith("2 more volumes")


# --- held or deleted ------------------------------------------------------------------------------


@STATES
def test_an_approval_holds_the_machine_with_data_even_if_the_restored_state_lacks_its_volume(recovery, state):
    assert recover(recovery, make_offer(recovery, **state)) == HELD
    assert recovery.machine("i-m1") == (names.ROLE_RETIRED, "Stopped")


@STATES
def test_machines_without_data_leave_nothing_behind(recovery, api, state):
    clear(api)
    assert recover(recovery, make_offer(recovery, **state)) == {}


@pytest.mark.parametrize("was_seen", [True, False])
def test_after_a_lost_quorum_machines_without_data_leave_nothing_behind(recovery, api, was_seen):
    remember(recovery, {"i-m1": (), "i-m2": ()} if was_seen else {})
    lose_quorum(recovery)
    plan = make_offer(recovery, only_while_lost=True)
    assert recover(recovery, plan, clear) == {}
    assert api.node_items == {}


@pytest.mark.parametrize("is_retried", [False, True])
def test_after_an_outage_an_earlier_state_holds_machines_that_were_last_seen_empty(recovery, is_retried):
    lose_quorum(recovery)
    plan = consent(make_offer(recovery, date=NEWEST))
    if is_retried:
        stop(recovery, plan)
    assert recover(recovery, plan) == BOTH


@pytest.mark.parametrize("known_to", ["the memory", "the restored state"])
def test_after_a_lost_quorum_either_source_holds_the_machine(recovery, api, known_to):
    if known_to == "the memory":
        remember(recovery, {"i-m1": [VOLUME], "i-m2": ()})
    lose_quorum(recovery)
    restore = lose_everything if known_to == "the memory" else lambda _: None
    assert recover(recovery, make_offer(recovery, only_while_lost=True), restore) == HELD


@pytest.mark.parametrize("cause", ["an older state", "a doubt", "a newer machine", "an unreadable memory"])
def test_machines_are_held_if_data_cannot_be_ruled_out(recovery, cause):
    remember(recovery, {})
    if cause == "a doubt":
        recovery.back_up("20211002-1034", Quality.BAD)
    elif cause == "a newer machine":
        recovery.record = recovery.record.model_copy(update={"created": datetime(2022, 1, 1, tzinfo=UTC)})
    elif cause == "an unreadable memory":
        recovery.objects[names.memory_key("c1")] = b'{"version": "of a newer wdrip"}'
    lose_quorum(recovery)
    plan = make_offer(recovery, date=NEWEST if cause == "an older state" else None)
    assert recover(recovery, consent(plan)) == BOTH


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("is_consented", [False, True])
def test_old_machines_need_consent_if_the_memory_is_lost(recovery, api, is_down, is_consented):
    clear(api)
    del recovery.objects[names.memory_key("c1")]
    if is_down:
        lose_quorum(recovery)
    plan = make_offer(recovery, memory_version=1)
    assert plan.local_volumes[0].endswith("memory in the bucket was lost on i-m1")
    assert recover(recovery, consent(plan) if is_consented else plan) == ({} if is_consented else BOTH)


def test_a_recovery_before_the_first_pass_holds_no_empty_machine(recovery, api):
    clear(api)
    del recovery.objects[names.memory_key("c1")]
    plan = make_offer(recovery)
    assert not plan.local_volumes
    assert retire(recovery, stop(recovery, plan, memory_version=0)) == {}


def test_a_recovered_cluster_that_cannot_be_read_is_tried_again_before_machines_are_held(recovery, api):
    clear(api)
    task = stop(recovery, make_offer(recovery))
    api.list_volumes = fail_to_list
    with pytest.raises(TemporaryError, match="cannot be read"):
        retire(recovery, task)
    assert retire(recovery, task, attempt=5) == BOTH


def test_the_volumes_of_another_cluster_hold_no_machine(recovery, api):
    clear(api)
    assert recover(recovery, make_offer(recovery, OLD), add_database) == {}


def test_a_worker_node_at_the_limit_of_tags_is_held_too(recovery):
    ecs = recovery.cloud.machines
    tags = {names.TAG_ROLE: names.ROLE_WORKER, names.TAG_NODE_POOL: "p", names.TAG_SPEC: "s"}
    ecs.tag_instances(["i-m1"], {**tags, **{f"t{number}": "" for number in range(15)}})

    def untag(_kind, ids, _tags, removed):
        (machine,) = map(ecs.machines.get, ids)
        kept = {key: value for key, value in machine.tags.items() if key not in removed}
        ecs.machines[machine.instance_id] = dataclasses.replace(machine, tags=kept)

    ecs.change_tags = untag
    assert recover(recovery, make_offer(recovery, OLD)) == HELD
    assert len(ecs.machines["i-m1"].tags) < 20, "the tag that releases it must fit too"


# --- consent --------------------------------------------------------------------------------------


@STATES
@pytest.mark.parametrize("restore", [lose_everything, lambda _: None], ids=["not restored", "restored"])
def test_consent_deletes_the_machine_with_the_volumes_that_were_shown(recovery, state, restore):
    assert recover(recovery, consent(make_offer(recovery, **state)), restore) == {}


@STATES
@pytest.mark.parametrize(("node", "held"), [(NODE, "i-m1"), (OTHER_NODE, "i-m2")])
def test_consent_does_not_cover_data_that_is_newer_than_the_offer(recovery, api, state, node, held):
    plan = consent(make_offer(recovery, **state))
    add_writer(api, node)
    # Only the newest state has what the old masters stored last.
    assert recover(recovery, plan, lose_everything if state else lambda _: None) == {held: NODE_LOST}


@pytest.mark.parametrize("given_by", ["the Node", "the pool", "the tag"])
def test_consent_from_before_the_recovery_counts(recovery, api, given_by):
    tags = {names.TAG_ROLE: names.ROLE_WORKER, names.TAG_NODE_POOL: "p"}
    if given_by == "the Node":
        give_consent(api)
    elif given_by == "the pool":
        api.pools["p"] = pool_item("p", drain={"deleteLocalVolumes": True})
    else:
        tags[names.TAG_DELETE_LOCAL_VOLUMES] = "true"
    recovery.cloud.machines.tag_instances(["i-m1"], tags)
    assert recover(recovery, make_offer(recovery, OLD)) == {}


@pytest.mark.parametrize("consents", [True, False])
def test_a_subscription_with_data_is_released_at_its_end_only_with_consent(recovery, consents):
    machines = recovery.cloud.machines.machines
    expires = datetime(2999, 1, 1, tzinfo=UTC)
    machines["i-m1"] = dataclasses.replace(machines["i-m1"], charge_type="PrePaid", expires=expires)
    plan = make_offer(recovery)
    held = recover(recovery, consent(plan) if consents else plan)
    assert held == {"i-m1": SUBSCRIPTION if consents else NODE_LOST}
    assert (names.TAG_DELETE_LOCAL_VOLUMES in machines["i-m1"].tags) is consents


@STATES
def test_a_machine_that_is_already_held_keeps_running_and_stays_held(recovery, api, state):
    recovery.cloud.machines.tag_instances(["i-m1"], {names.TAG_ROLE: names.ROLE_RETIRED, names.TAG_HELD: "a"})
    plan = consent(make_offer(recovery, **state))
    assert recover(recovery, plan, lambda _: None) == {"i-m1": NODE_LOST if state else "a"}
    assert recovery.machine("i-m1") == (names.ROLE_RETIRED, "Running")

    recovery.cloud.machines.outputs["list-nodes"] = f"wdrip-node {NODE}\n"
    task = recovery.task(plan.backup, recovery.cloud.machines.machines["i-new"])
    recovery.run(RecoveryMasters(recovery.cloud.clients()).remove_stale_nodes, task)
    assert NODE not in recovery.script("clean-after-restore")


def test_a_master_whose_last_changes_could_not_be_read_is_held(recovery, api):
    clear(api)
    unread = LastChanges(revision=100, time=datetime.now(UTC), unread=("i-m1",))
    assert retire(recovery, stop(recovery, make_offer(recovery), unread)) == HELD
