"""The steps on masters during a change, on an in-memory cloud."""

from dataclasses import replace

import pytest

from activities.healing.steps import MachineSteps
from activities.masters import steps
from activities.masters.steps import MasterSteps
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from tests.activities.step_helpers import cloud, indexed, masters, record, report, task
from tests.world.stocked import minor_package
from wdrip import names
from wdrip.clients.ecs_catalogue import Image
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]

NO_SECRETS = "wdrip-problem secrets it cannot read the Secrets"
NO_DNS = "wdrip-services the DNS does not answer"


@pytest.fixture
def changing(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """i-m1 is outdated, and i-m2 is new."""
    masters(cloud, record)
    old = record.with_template(Template(software=minor_package(35)))
    stage = ChangeStage(kind=StageKind.ROLL_MASTERS, title="", template=Template(software=minor_package(36)))
    new = begin_change(old, Change(id="1", summary="", started=record.created, stages=[stage]))
    cloud.machines.tag_instances(["i-m2"], {names.TAG_SPEC: master_digest(new)})
    cloud.machines.outputs["try-services"] = "wdrip-services ok"
    return indexed(cloud, new)


def commands(cloud: ScriptedCloud) -> list[tuple[str, str]]:
    return [(where, name) for where, name, _ in cloud.machines.commands if name != "list-etcd-members"]


@pytest.mark.parametrize(
    ("printed", "outcome", "detail"),
    [
        ({}, Outcome.DONE, ""),
        ({("i-m2", "try-services"): "wdrip-services none: there is no Service"}, Outcome.DONE, ""),
        ({("i-m2", "check-master"): NO_SECRETS}, Outcome.FAILED, "it cannot read the Secrets"),
        ({("i-m2", "try-services"): NO_DNS}, Outcome.FAILED, "the DNS does not answer"),
        ({("i-m2", "list-etcd-members"): report(3)}, Outcome.FAILED, "lists different members"),
        (
            {("i-m1", "try-services"): NO_DNS, ("i-m2", "try-services"): NO_DNS},
            Outcome.DONE,
            "also fails on the outdated masters: the DNS does not answer",
        ),
        (
            {("i-m1", "try-services"): NO_DNS, ("i-m2", "check-master"): NO_SECRETS},
            Outcome.FAILED,
            "it cannot read the Secrets",
        ),
    ],
)
def test_new_master_fails_its_check_for_what_works_on_an_old_one(
    cloud: ScriptedCloud,
    run: Run,
    changing: ClusterRecord,
    monkeypatch: pytest.MonkeyPatch,
    printed: dict[tuple[str, str], str],
    outcome: Outcome,
    detail: str,
) -> None:
    usual = cloud.machines.command_result

    def command_result(invocation_id: str, instance_id: str):
        result = usual(invocation_id, instance_id)
        _, name, _ = cloud.machines.commands[int(invocation_id.removeprefix("t-")) - 1]
        return replace(result, output=printed.get((instance_id, name), result.output))

    monkeypatch.setattr(cloud.machines, "command_result", command_result)
    monkeypatch.setattr(steps, "STARTUP_SECONDS", 0)
    step = task(changing, StepKind.CHECK_MASTER, instance_id="i-m2")
    (attempt,) = run(MasterSteps(cloud.clients()).check_master, step).attempts
    assert attempt.outcome is outcome
    assert detail in attempt.detail


@pytest.mark.parametrize(("fails", "last"), [(False, "leave-cluster"), (True, "restart-services")])
def test_api_server_ends_before_its_member_is_removed_and_returns_if_that_stays(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, fails: bool, last: str
) -> None:
    """Also without a change, as in a scale-down."""
    masters(cloud, record)
    cloud.machines.failing = {"remove-etcd-member"} if fails else set()
    step = task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", member_id="1", zone_id="cn-hangzhou-k")
    run(MasterSteps(cloud.clients()).remove_member, step)
    assert commands(cloud) == [("i-m1", "stop-api-server"), ("i-m2", "remove-etcd-member"), ("i-m1", last)]


def test_controllers_are_repaired_with_the_version_that_each_master_has(
    cloud: ScriptedCloud, run: Run, changing: ClusterRecord
) -> None:
    step = task(changing, StepKind.RESTART_CONTROLLERS, instance_ids=("i-m1", "i-m2"))
    run(MasterSteps(cloud.clients()).restart_controllers, step)
    sent = {where: script for where, name, script in cloud.machines.commands if name == "restart-controllers"}
    assert "kubernetesVersion: v1.35.1" in sent["i-m1"]
    assert "kubernetesVersion: v1.36.1" in sent["i-m2"]


def test_master_with_a_new_disk_is_tagged_with_the_new_software(
    cloud: ScriptedCloud, run: Run, changing: ClusterRecord
) -> None:
    cloud.machines.images["image"] = Image("image", "", "Available", 20)
    step = task(changing, StepKind.REPLACE_SYSTEM_DISK, instance_id="i-m1")
    run(MachineSteps(cloud.clients()).replace_system_disk, step)
    assert cloud.machines.machines["i-m1"].tags[names.TAG_SPEC] == master_digest(changing)
