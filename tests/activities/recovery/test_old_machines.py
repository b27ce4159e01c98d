"""Which old machines a recovery stops, restarts and deletes, and which it never touches."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from activities.recovery.old_machines import OldMachines
from activities.store.records import read_record
from activities.tasks import RecoverTask, RetireTask
from tests.activities.indexed import add_to_index
from tests.activities.recovery.memories import remember
from tests.activities.recovery.offers import UNHEALTHY_REPORT
from tests.activities.recovery.recoveries import ATTEMPT, Recovery
from tests.activities.step_helpers import REPORT
from wdrip import names
from wdrip.clients.oss import ObjectContent
from wdrip.errors import PermanentError, QuorumBackError, TemporaryError
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.recovery.last_changes import LastChanges

MASTER, WORKER = (names.ROLE_MASTER, "Running"), (names.ROLE_WORKER, "Running")
COMING, RETIRED = (names.ROLE_COMING, "Running"), (names.ROLE_RETIRED, "Stopped")


@pytest.fixture
def old(recovery: Recovery) -> OldMachines:
    """Two masters, one of them stopped, and a worker; further a machine of another cluster."""
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.add("i-m2", names.ROLE_MASTER, "Stopped")
    recovery.add("i-w", names.ROLE_WORKER)
    theirs = {**recovery.tags(), names.TAG_CLUSTER_UID: "uid-theirs"}
    recovery.cloud.machines.add("i-theirs", theirs, names.ROLE_MASTER)
    remember(recovery, dict.fromkeys(recovery.cloud.machines.machines, ()))
    return OldMachines(recovery.cloud.clients())


@pytest.fixture
def in_place_task(recovery: Recovery, old: OldMachines) -> RecoverTask:
    """A recovery in place that has built its master."""
    new = recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
    return recovery.task(recovery.back_up(), new)


def state(recovery: Recovery) -> dict[str, tuple[str, str]]:
    return {machine: recovery.machine(machine) for machine in recovery.cloud.machines.machines}


def test_in_place_only_the_masters_are_stopped(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    first = recovery.run(old.stop_old_machines, in_place_task)
    assert recovery.run(old.stop_old_machines, in_place_task) == first == ("i-m1", "i-m2")
    assert state(recovery) == {
        "i-m1": RETIRED,
        "i-m2": RETIRED,
        "i-w": WORKER,
        "i-theirs": MASTER,
        "i-new": COMING,
    }


def test_nothing_is_stopped_while_the_owner_is_unknown(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another installation may have taken it over, and its masters serve."""
    before = state(recovery)
    read_record(recovery.cloud.clients(), in_place_task.cluster)

    def silent(key: str, _known: str = "") -> ObjectContent:
        raise TemporaryError(f"no answer for {key}")

    monkeypatch.setattr(recovery.cloud.oss, "read", silent)
    with pytest.raises(TemporaryError):
        recovery.run(old.stop_old_machines, in_place_task)
    assert state(recovery) == before


@pytest.mark.parametrize("tags", [4, 18, 19, 20])
def test_onto_another_cluster_all_machines_are_stopped_and_can_be_restarted(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask, tags: int
) -> None:
    """Also a worker node that has as many tags as ECS allows."""
    ecs = recovery.cloud.machines
    ecs.tag_instances(["i-w"], {names.TAG_NODE_POOL: "p", **{f"t{number}": "" for number in range(4, tags)}})
    transfer = in_place_task.model_copy(
        update={"plan": recovery.task(recovery.back_up(of=recovery.old)).plan}
    )
    assert recovery.run(old.stop_old_machines, transfer) == ("i-m1", "i-m2", "i-w")
    assert state(recovery)["i-w"] == RETIRED
    assert (state(recovery)["i-new"], state(recovery)["i-theirs"]) == (COMING, MASTER)
    assert tags <= len(ecs.machines["i-w"].tags) <= 20
    recovery.run(old.restart_old_machines, transfer)
    assert (state(recovery)["i-m1"], state(recovery)["i-w"]) == (MASTER, WORKER)


def test_rollback_restores_roles_and_starts_the_machines(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    recovery.run(old.stop_old_machines, in_place_task)
    recovery.add("i-other", names.ROLE_RETIRED, "Stopped", recovery="another attempt")
    for _ in range(2):
        recovery.run(old.restart_old_machines, in_place_task)
    assert state(recovery) == {
        "i-m1": MASTER,
        "i-m2": MASTER,
        "i-w": WORKER,
        "i-theirs": MASTER,
        "i-new": COMING,
        "i-other": RETIRED,
    }


def test_out_of_stock_machine_regains_its_role_and_does_not_block_others(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    """wdrip starts stopped masters, but only those that are tagged as such."""
    recovery.run(old.stop_old_machines, in_place_task)
    recovery.cloud.machines.sold = {"i-m1"}
    for _ in range(2):
        with pytest.raises(PermanentError, match="NoStock"):
            recovery.run(old.restart_old_machines, in_place_task)
    assert (state(recovery)["i-m1"], state(recovery)["i-m2"]) == ((names.ROLE_MASTER, "Stopped"), MASTER)
    recovery.cloud.machines.sold = set()
    recovery.run(old.restart_old_machines, in_place_task)
    assert state(recovery)["i-m1"] == MASTER


def test_machine_retired_by_an_earlier_recovery_is_stopped_but_not_cleared_for_deletion(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    recovery.add("i-other", names.ROLE_RETIRED, recovery="another attempt")
    recovery.add("i-unused", names.ROLE_COMING, recovery="another attempt")
    for _ in range(2):
        assert recovery.run(old.stop_old_machines, in_place_task) == ("i-m1", "i-m2", "i-unused")
    assert state(recovery)["i-other"] == RETIRED


def test_only_what_is_still_retired_is_deleted(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    ids = recovery.run(old.stop_old_machines, in_place_task)
    recovery.cloud.machines.tag_instances(["i-m2"], {names.TAG_ROLE: names.ROLE_MASTER})
    recovery.cloud.machines.tag_instances(["i-theirs"], {names.TAG_ROLE: names.ROLE_RETIRED})
    task = RetireTask(
        cluster=add_to_index(recovery.cloud, recovery.record),
        instance_ids=(*ids, "i-theirs", "i-w"),
        attempt_id=ATTEMPT,
    )
    for _ in range(2):
        recovery.run(old.retire_old_machines, task)
    assert set(state(recovery)) == {"i-m2", "i-w", "i-theirs", "i-new"}


def test_retired_subscription_is_held(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    ids, machines = recovery.run(old.stop_old_machines, in_place_task), recovery.cloud.machines.machines
    machines["i-m1"] = replace(
        machines["i-m1"], charge_type="PrePaid", expires=datetime(2999, 1, 1, tzinfo=UTC)
    )
    cluster = add_to_index(recovery.cloud, recovery.record)
    recovery.run(old.retire_old_machines, RetireTask(cluster=cluster, instance_ids=ids, attempt_id=ATTEMPT))
    assert "i-m2" not in machines
    assert machines["i-m1"].tags[names.TAG_HELD] == "subscription"


def test_retired_machine_outside_the_task_is_not_deleted(recovery: Recovery, old: OldMachines) -> None:
    recovery.add("i-other", names.ROLE_RETIRED, "Stopped", recovery="another attempt")
    task = RetireTask(
        cluster=add_to_index(recovery.cloud, recovery.record), instance_ids=("i-m1",), attempt_id=ATTEMPT
    )
    recovery.run(old.retire_old_machines, task)
    assert {"i-other", "i-m1"} <= set(state(recovery))


def test_master_without_tags_is_stopped_and_restarted(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    """Left running, it would serve what the cluster was before."""
    lost = recovery.cloud.machines.machines["i-m1"]
    recovery.cloud.machines.machines["i-m1"] = replace(lost, tags={})
    machine = MachineRecord(
        instance_id="i-m1", private_ip=lost.private_ip, zone_id=lost.zone_id, role=names.ROLE_MASTER
    )
    add_to_index(recovery.cloud, recovery.record.model_copy(update={"machines": [machine]}))
    ids = recovery.run(old.stop_old_machines, in_place_task)
    assert set(ids) == {"i-m1", "i-m2"}
    assert state(recovery)["i-m1"] == RETIRED
    recovery.run(old.restart_old_machines, in_place_task)
    assert state(recovery)["i-m1"] == MASTER


def without_role(recovery: Recovery, instance_id: str, **left: str) -> None:
    """Remove the machine's role tag, or give it another value."""
    own = recovery.cloud.machines.machines[instance_id]
    kept = {key: value for key, value in own.tags.items() if key != names.TAG_ROLE}
    recovery.cloud.machines.machines[instance_id] = replace(own, tags={**kept, **left})


@pytest.mark.parametrize("left", [{}, {names.TAG_ROLE: ""}, {names.TAG_ROLE: "Worker"}])
@pytest.mark.parametrize("indexed", [True, False])
def test_in_place_a_worker_without_its_role_keeps_running(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask, indexed: bool, left: dict[str, str]
) -> None:
    without_role(recovery, "i-w", **left)
    worker = MachineRecord(instance_id="i-w", private_ip="192.168.0.9", zone_id="z", role=names.ROLE_WORKER)
    add_to_index(recovery.cloud, recovery.record.model_copy(update={"machines": [worker] if indexed else []}))
    assert recovery.run(old.stop_old_machines, in_place_task) == ("i-m1", "i-m2")
    own = recovery.cloud.machines.machines["i-w"]
    assert (own.status, own.tags.get(names.TAG_ROLE, "")) == ("Running", left.get(names.TAG_ROLE, ""))


def test_recorded_master_without_its_role_is_stopped_and_restarted(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    without_role(recovery, "i-m1")
    master = MachineRecord(instance_id="i-m1", private_ip="192.168.0.9", zone_id="z", role=names.ROLE_MASTER)
    add_to_index(recovery.cloud, recovery.record.model_copy(update={"machines": [master]}))
    assert recovery.run(old.stop_old_machines, in_place_task) == ("i-m1", "i-m2")
    recovery.run(old.restart_old_machines, in_place_task)
    assert state(recovery)["i-m1"] == MASTER


@pytest.mark.parametrize("left", [{}, {names.TAG_ROLE: "Worker"}])
def test_onto_another_cluster_a_machine_of_unknown_role_is_restarted_too(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask, left: dict[str, str]
) -> None:
    without_role(recovery, "i-w", **left)
    transfer = in_place_task.model_copy(
        update={"plan": recovery.task(recovery.back_up(of=recovery.old)).plan}
    )
    assert "i-w" in recovery.run(old.stop_old_machines, transfer)
    assert state(recovery)["i-w"] == RETIRED
    recovery.run(old.restart_old_machines, transfer)
    assert state(recovery)["i-w"] == (left.get(names.TAG_ROLE, ""), "Running")


def test_deleted_former_role_tag_does_not_fail_the_rollback(
    recovery: Recovery, old: OldMachines, in_place_task: RecoverTask
) -> None:
    recovery.run(old.stop_old_machines, in_place_task)
    own = recovery.cloud.machines.machines["i-m1"]
    tags = {key: value for key, value in own.tags.items() if key != names.TAG_FORMER_ROLE}
    recovery.cloud.machines.machines["i-m1"] = replace(own, tags=tags)
    recovery.run(old.restart_old_machines, in_place_task)
    assert (state(recovery)["i-m1"], state(recovery)["i-m2"]) == (("", "Running"), MASTER)


@pytest.fixture
def lost(recovery: Recovery, in_place_task: RecoverTask) -> RecoverTask:
    """The same, with a lost quorum as the only reason."""
    recovery.cloud.api.down, recovery.cloud.machines.report = 99, UNHEALTHY_REPORT
    backup = in_place_task.plan.backup
    record = recovery.record.model_copy(update={"created": backup.taken_at})
    plan = in_place_task.plan.model_copy(update={"only_while_lost": True, "newest": True})
    return in_place_task.model_copy(update={"plan": plan, "cluster": add_to_index(recovery.cloud, record)})


def test_returned_quorum_leaves_every_machine_alone(
    recovery: Recovery, old: OldMachines, lost: RecoverTask
) -> None:
    """The Temporal worker may have been down since the previous stage checked it."""
    before = state(recovery)
    recovery.cloud.machines.report = REPORT
    with pytest.raises(QuorumBackError, match="2 of 2 voters"):
        recovery.run(old.stop_old_machines, lost)
    assert state(recovery) == before
    assert all(
        names.TAG_RECOVERY not in recovery.cloud.machines.machines[item].tags for item in ("i-m1", "i-m2")
    )


def test_a_quorum_that_was_fenced_and_read_does_not_end_the_recovery(
    recovery: Recovery, old: OldMachines, lost: RecoverTask
) -> None:
    """The recovery itself has started the members, in order to read them."""
    recovery.cloud.machines.report = REPORT
    taken = LastChanges(revision=103, time=recovery.record.updated, has_quorum=True)
    assert recovery.run(old.stop_old_machines, lost.model_copy(update={"last_changes": taken}))


def test_machines_are_stopped_while_the_quorum_is_still_lost(
    recovery: Recovery, old: OldMachines, lost: RecoverTask
) -> None:
    assert recovery.run(old.stop_old_machines, lost) == ("i-m1", "i-m2")
    assert state(recovery)["i-m1"] == RETIRED


def test_quorum_is_not_checked_after_the_first_machine_is_retired(
    recovery: Recovery, old: OldMachines, lost: RecoverTask
) -> None:
    recovery.cloud.machines.tag_instances(
        ["i-m1"],
        {
            names.TAG_RECOVERY: ATTEMPT,
            names.TAG_FORMER_ROLE: names.ROLE_MASTER,
            names.TAG_ROLE: names.ROLE_RETIRED,
        },
    )
    recovery.cloud.api.down = 0
    assert recovery.run(old.stop_old_machines, lost) == ("i-m1", "i-m2")
    assert (state(recovery)["i-m1"], state(recovery)["i-m2"]) == (RETIRED, RETIRED)
