"""The steps of masters on an in-memory cloud."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.healing.steps import MachineSteps
from activities.masters.steps import MasterSteps
from activities.pools.steps import PoolSteps
from activities.support.load_balancer import get_backends
from tests.activities.change.actions.changes import NEW, OLD, UPGRADE, running
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud, node_item
from tests.activities.step_helpers import (
    cloud,
    indexed,
    masters,
    outcomes,
    record,
    report,
    tags,
    task,
)
from tests.world.addons import addon_item, addon_pod_item
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.errors import OutdatedError, PermanentError, StalledError
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Launch
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.steps import STEP_SPECS

__all__ = ["cloud", "record"]


@pytest.mark.parametrize("kind", [StepKind.RESTART_SERVICES, StepKind.RENEW_CERTIFICATES])
def test_expired_kubelet_certificate_is_replaced(
    kind: StepKind, cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    first = kind.name.lower().replace("_", "-")
    cloud.machines.outputs[first] = "wdrip-kubelet-certificate ended"
    steps = MachineSteps(cloud.clients())
    step = steps.renew_certificates if kind is StepKind.RENEW_CERTIFICATES else steps.restart_services
    (attempt,) = run(step, task(record, kind, instance_id="i-m1")).attempts
    assert attempt.outcome is Outcome.DONE
    again = ["renew-certificates"] if kind is StepKind.RENEW_CERTIFICATES else []
    sent = [name for _, name, _ in cloud.machines.commands]
    assert sent == [first, "prepare-identity", "receive-secrets", "restart-services", *again]
    assert not [key for key in cloud.oss.objects if key.startswith(names.TRANSIT_PREFIX)]


@pytest.mark.parametrize(("count", "outcome"), [(1, Outcome.DONE), (2, Outcome.FAILED), (3, Outcome.DONE)])
def test_member_is_defragmented_only_if_the_others_have_a_quorum(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, count: int, outcome: Outcome
) -> None:
    steps = masters(cloud, record, count)
    result = run(steps.defragment, task(record, StepKind.DEFRAGMENT, instance_id="i-m1"))
    assert outcomes(result) == [("i-m1", outcome)]
    done = [where for where, name, _ in cloud.machines.commands if name == "defragment-etcd-member"]
    assert done == (["i-m1"] if outcome is Outcome.DONE else [])


def test_member_of_a_full_etcd_is_defragmented_even_if_the_quorum_needs_it(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record, 2)
    cloud.machines.report = report(2, full=True)
    result = run(steps.defragment, task(record, StepKind.DEFRAGMENT, instance_id="i-m1"))
    assert outcomes(result) == [("i-m1", Outcome.DONE)]


def test_one_master_is_launched_per_attempt(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    steps = MasterSteps(cloud.clients())
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    first, again = run(steps.launch_master, launch), run(steps.launch_master, launch)

    assert outcomes(first) == outcomes(again) == [("cn-hangzhou-k", Outcome.DONE)]
    (machine,) = cloud.machines.machines.values()
    own = {names.TAG_ROLE: names.ROLE_MASTER, names.TAG_SPEC: master_digest(record)}
    assert machine.tags == {**tags(record), **own}
    run(steps.launch_master, launch.model_copy(update={"attempt_id": "b"}))
    assert len(cloud.machines.machines) == 2


def test_masters_are_launched_in_parallel_in_their_zones(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """They are ready for their joins; a zone without stock holds no other up."""
    steps, zones = MasterSteps(cloud.clients()), ("cn-hangzhou-k", "cn-hangzhou-h")
    stack = cloud.stacks.stacks["stack-1"]
    outputs = {**cloud.outputs, "VSwitchIds": {zone: f"vsw-{zone}" for zone in zones}}
    cloud.stacks.stacks["stack-1"] = replace(stack, outputs=outputs)
    launch = task(record, StepKind.LAUNCH_MASTER, launches=tuple(Launch(zone_id=zone) for zone in zones))
    assert outcomes(run(steps.launch_master, launch)) == [(zone, Outcome.DONE) for zone in zones]
    machines = cloud.machines.machines.values()
    assert sorted(machine.zone_id for machine in machines) == sorted(zones)
    installed = [where for where, name, _ in cloud.machines.commands if name == "install-package"]
    assert sorted(installed) == sorted(machine.instance_id for machine in machines)

    cloud.machines.sold_out = {("ecs.c6.xlarge", zones[0])}
    again = run(steps.launch_master, launch.model_copy(update={"attempt_id": "b"}))
    assert outcomes(again) == [(zones[0], Outcome.FAILED), (zones[1], Outcome.DONE)]


def test_a_zones_attempt_names_every_master_that_was_launched(cloud, run, record) -> None:
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),) * 2)
    (attempt,) = run(MasterSteps(cloud.clients()).launch_master, launch).attempts
    assert len(attempt.launched) == 2
    assert set(attempt.launched) == set(cloud.machines.machines)


def test_failed_installation_does_not_count_against_the_zone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.failing = {"install-package"}
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    assert outcomes(run(MasterSteps(cloud.clients()).launch_master, launch)) == [
        ("cn-hangzhou-k", Outcome.DONE)
    ]


def test_zone_without_stock_is_a_failed_attempt(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    (attempt,) = run(MasterSteps(cloud.clients()).launch_master, launch).attempts
    assert (attempt.outcome, attempt.detail) == (Outcome.FAILED, "no ecs.c6.xlarge in cn-hangzhou-k")


def test_membership_commands_run_on_another_healthy_member(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", member_id="1", zone_id="cn-hangzhou-k")
    assert outcomes(run(steps.remove_member, removal)) == [("i-m1", Outcome.DONE)]
    by_name = [(where, name) for where, name, _ in cloud.machines.commands]
    assert ("i-m2", "remove-etcd-member") in by_name
    assert ("i-m1", "leave-cluster") in by_name


@pytest.mark.parametrize(
    ("unhealthy", "zone_id", "why"),
    [
        (2, "cn-hangzhou-k", "1 of 2 voters would be healthy, 2 needed"),
        (None, "", "machine i-m1 still exists"),
    ],
    ids=["another master has just died", "its machine was thought to be gone"],
)
def test_member_is_not_removed_if_the_reason_no_longer_holds(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, unhealthy: int | None, zone_id: str, why: str
) -> None:
    steps = masters(cloud, record, 3)
    healthy = f'"url": "https://192.168.0.{unhealthy}:2379", "health": true'
    cloud.machines.report = report(3).replace(healthy, healthy.replace("true", "false"))
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", member_id="1", zone_id=zone_id)
    (attempt,) = run(steps.remove_member, removal).attempts
    assert attempt.outcome is Outcome.FAILED
    assert why in attempt.detail
    assert not {"remove-etcd-member", "leave-cluster"} & {name for _, name, _ in cloud.machines.commands}


def test_removing_a_missing_member_succeeds(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    steps = masters(cloud, record)
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-gone", member_id="9")
    assert outcomes(run(steps.remove_member, removal)) == [("i-gone", Outcome.DONE)]
    assert "remove-etcd-member" not in [name for _, name, _ in cloud.machines.commands]


def test_oldest_master_is_asked_for_the_members(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """A learner would take seconds to reject a query, and a joining master has no etcd yet."""
    steps = masters(cloud, record)
    oldest = cloud.machines.machines["i-m2"]
    cloud.machines.machines["i-m2"] = replace(oldest, created=record.created - timedelta(days=1))
    run(steps.promote_member, task(record, StepKind.PROMOTE_MEMBER, instance_id="i-m1", member_id="1"))
    asked = [where for where, name, _ in cloud.machines.commands if name == "list-etcd-members"]
    assert asked == ["i-m2"]


def test_nothing_is_changed_if_no_master_lists_the_members(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    cloud.machines.broken = {"i-m1", "i-m2"}
    promotion = task(record, StepKind.PROMOTE_MEMBER, instance_id="i-m2", member_id="2")
    assert outcomes(run(steps.promote_member, promotion)) == [("i-m2", Outcome.FAILED)]
    assert {name for _, name, _ in cloud.machines.commands} == {"list-etcd-members"}


def test_new_member_is_added_on_a_voter_and_started_on_its_machine(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    cloud.machines.add("i-new", tags(record), names.ROLE_MASTER)
    assert outcomes(run(steps.join_etcd, task(record, StepKind.JOIN_ETCD, instance_id="i-new"))) == [
        ("i-new", Outcome.DONE)
    ]
    by_name = {name: where for where, name, _ in cloud.machines.commands}
    assert by_name["add-etcd-learner"] == "i-m1"
    assert by_name["start-joining-etcd"] == by_name["receive-secrets"] == "i-new"
    assert [key for key in cloud.oss.objects if key.startswith(names.TRANSIT_PREFIX)] == []


def test_new_master_loads_the_old_images_while_its_etcd_starts_and_not_at_its_launch(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.oss.objects.update({OLD.key: b"old", NEW.key: b"new"})
    record = indexed(cloud, running(record).with_template(UPGRADE))
    steps = masters(cloud, record)
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    run(steps.launch_master, launch)
    (new,) = {instance_id for instance_id, _, _ in cloud.machines.commands}
    assert sorted(name for _, name, _ in cloud.machines.commands) == ["install-package", "prepare-identity"]
    assert outcomes(run(steps.join_etcd, task(record, StepKind.JOIN_ETCD, instance_id=new))) == [
        (new, Outcome.DONE)
    ]
    (script,) = (script for _, name, script in cloud.machines.commands if name == "load-images")
    assert OLD.sha256 in script


def test_machine_of_another_cluster_is_not_touched(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.add("i-theirs", {**tags(record), names.TAG_CLUSTER_UID: "other"}, names.ROLE_MASTER)
    steps = MachineSteps(cloud.clients())
    run(steps.delete_machine, task(record, StepKind.DELETE_MACHINE, instance_id="i-theirs"))
    assert "i-theirs" in cloud.machines.machines
    result = run(steps.reboot, task(record, StepKind.REBOOT, instance_id="i-theirs"))
    assert outcomes(result) == [("i-theirs", Outcome.FAILED)]


@pytest.mark.parametrize(("tries", "error"), [(1, OutdatedError), (2, StalledError)])
@pytest.mark.parametrize("kind", [step for step in StepKind if step.traits.destructive])
def test_destructive_step_is_rejected_if_its_decision_is_stale(
    cloud: ScriptedCloud, record: ClusterRecord, kind: StepKind, tries: int, error: type[PermanentError]
) -> None:
    """The Temporal workers or the cloud were down; the machine may be healthy again."""
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    step_method = STEP_SPECS[kind].activity
    assert step_method is not None
    owners = MachineSteps, MasterSteps, PoolSteps
    steps = next(owner(cloud.clients()) for owner in owners if step_method in vars(owner).values())
    environment, now = ActivityEnvironment(), datetime.now(UTC)
    scheduled = now - timedelta(minutes=5)
    environment.info = replace(environment.info, started_time=now, scheduled_time=scheduled, attempt=tries)
    with pytest.raises(error):
        environment.run(step_method, steps, task(record, kind, instance_id="i-m1"))
    assert (cloud.machines.commands, cloud.machines.rebooted, cloud.api.changes) == ([], [], [])


def test_destructive_step_that_has_begun_is_retried_however_late(
    cloud: ScriptedCloud, record: ClusterRecord
) -> None:
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    environment, now = ActivityEnvironment(), datetime.now(UTC)
    environment.info = replace(
        environment.info,
        started_time=now,
        scheduled_time=now - timedelta(minutes=5),
        schedule_to_close_timeout=timedelta(minutes=10),
        heartbeat_details=["it is going"],
    )
    step = task(record, StepKind.DELETE_MACHINE, instance_id="i-m1")
    environment.run(MachineSteps(cloud.clients()).delete_machine, step)
    assert not cloud.machines.machines


def test_backends_can_be_set_back_to_an_earlier_list(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens: list[str] = []
    update = cloud.stacks.update_parameters

    def noting(stack_id: str, template: Any, parameters: Any, client_token: str, **_: Any) -> None:
        tokens.append(client_token)
        update(stack_id, template, parameters, client_token)

    monkeypatch.setattr(cloud.stacks, "update_parameters", noting)
    steps = MasterSteps(cloud.clients())
    for attempt_id, ids in (("a", ("i-1",)), ("b", ("i-1", "i-2")), ("c", ("i-1",)), ("d", ("i-1",))):
        step = task(record, StepKind.SET_BACKENDS, attempt_id, instance_ids=ids)
        assert run(steps.set_master_backends, step).attempts[0].outcome is Outcome.DONE
    assert len(set(tokens)) == 4
    assert cloud.stacks.parameters["stack-1"]["MasterInstanceIds"] == "i-1"


@pytest.mark.parametrize(("ids", "moved"), [(("i-1",), []), (("i-1", "i-2"), [("evict", "kube-system/a")])])
def test_coredns_is_spread_when_there_is_a_second_master(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, ids: tuple[str, ...], moved: list[Any]
) -> None:
    cloud.api.system["deployments"] = {"coredns": addon_item("coredns", 2)}
    cloud.api.system_pods = [addon_pod_item(name, "coredns") for name in ("a", "b")]
    cloud.api.node_items = {name: node_item(name) for name in ("n1", "n2")}
    run(
        MasterSteps(cloud.clients()).set_master_backends,
        task(record, StepKind.SET_BACKENDS, instance_ids=ids),
    )
    assert [change for change in cloud.api.changes if change[0] == "evict"] == moved


@pytest.mark.parametrize(
    ("status", "parameters", "expected"),
    [
        ("UPDATE_COMPLETE", {"MasterInstanceIds": "i-1,i-2"}, ("i-1", "i-2")),
        ("ROLLBACK_COMPLETE", {"MasterInstanceIds": "i-1"}, ("i-1",)),
        ("CREATE_COMPLETE", {"MasterInstanceIds": ""}, ()),
        ("UPDATE_IN_PROGRESS", {"MasterInstanceIds": "i-1"}, None),
        ("UPDATE_FAILED", {"MasterInstanceIds": "i-1"}, None),
        ("CHECK_FAILED", {"MasterInstanceIds": "i-1"}, ("i-1",)),
        ("UPDATE_COMPLETE", {}, None),
    ],
)
def test_backends_are_unknown_during_a_stack_update(
    status: str, parameters: dict[str, str], expected: tuple[str, ...] | None
) -> None:
    assert get_backends(Stack("s", "n", status, "", {}, {}, parameters)) == expected


def test_the_launch_does_not_wait_for_the_images_but_the_etcd_join_does(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    def waits_for_images() -> list[bool]:
        commands = cloud.machines.commands
        return ["WDRIP_MILESTONE=''" in script for _, name, script in commands if name == "install-package"]

    steps = masters(cloud, record)
    run(
        steps.launch_master, task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    )
    assert waits_for_images() == [False]
    run(steps.join_etcd, task(record, StepKind.JOIN_ETCD, instance_id=cloud.machines.commands[0][0]))
    assert waits_for_images() == [False, False, True]
