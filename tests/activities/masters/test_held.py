"""A former master with local volumes is held and released, by the real observation, planner and steps."""

from dataclasses import dataclass, field

import pytest

from activities.delete.teardown import CloudResources
from activities.healing.steps import MachineSteps
from activities.machine.local_data import read_node_data
from activities.observation.cluster import observe
from tests.activities.conftest import Run
from tests.activities.masters.databases import NODE, add_database, fail_to_list, give_consent
from tests.activities.scripted import ScriptedCloud
from tests.activities.step_helpers import cloud, masters, record, task
from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.masters.held import make_hold_tag, plan_held

__all__ = ["cloud", "record"]


@dataclass
class FormerMaster:
    cloud: ScriptedCloud
    record: ClusterRecord
    run: Run
    memory: Memory = field(default_factory=Memory)

    @property
    def exists(self) -> bool:
        return "i-m1" in self.cloud.machines.machines

    def delete(self, **target: object) -> Attempt:
        step = task(self.record, StepKind.DELETE_MACHINE, instance_id="i-m1", **target)
        return self.run(MachineSteps(self.cloud.clients()).delete_machine, step).attempts[0]

    def delete_node(self) -> Attempt:
        step = task(self.record, StepKind.DELETE_NODE, instance_id="i-m1", node_name=NODE)
        return self.run(MachineSteps(self.cloud.clients()).delete_node, step).attempts[0]

    def observe(self) -> ControlPlane:
        observed = self.run(lambda record: observe(self.cloud.clients(), record, self.memory), self.record)
        return ControlPlane(observed.observation, self.memory, self.record.config)

    def reconcile(self) -> Attempt | Wait:
        (decision,) = plan_held(self.observe())
        return self.delete() if isinstance(decision, Act) else decision


@pytest.fixture
def master(cloud: ScriptedCloud, record: ClusterRecord, run: Run) -> FormerMaster:
    masters(cloud, record)
    add_database(cloud.api)
    return FormerMaster(cloud, record, run)


def test_held_machine_is_no_master_and_is_reported_with_claim_pod_and_command(master):
    assert [master.delete().outcome for _ in range(2)] == [Outcome.DONE] * 2
    plane, notice = master.observe(), master.reconcile()
    assert master.exists
    assert ([one.id for one in plane.masters], plane.orphaned_nodes) == (["i-m2"], ())
    assert (notice.reason_code, notice.subject) == (Reason.MACHINE_HELD, "i-m1")
    for part in ("billed", "claim default/data of pod db-0", f"kubectl annotate node {NODE}"):
        assert part in notice.message


@pytest.mark.parametrize(
    ("release", "note"),
    [
        (give_consent, "deleted local volumes: pv-1 (claim default/data)"),
        (lambda api: api.volumes.clear(), ""),
    ],
    ids=["consent", "volume deleted"],
)
def test_user_releases_a_held_machine(master, release, note):
    master.delete()
    release(master.cloud.api)
    assert master.reconcile().detail == note
    assert not master.exists


def test_deleting_the_pod_releases_nothing(master):
    master.delete()
    master.cloud.api.pods.clear()
    assert "claim default/data" in master.reconcile().message
    master.delete()
    assert master.exists


def test_volume_that_only_the_planner_remembers_holds_the_machine(master):
    remembered = read_node_data(master.cloud.api, NODE)
    master.cloud.api.pods.clear()
    master.delete(held_for=make_hold_tag(remembered))
    assert "claim default/data" in master.reconcile().message


def test_paused_node_delays_the_release(master):
    master.delete()
    give_consent(master.cloud.api)
    master.cloud.api.change_node(NODE, {"metadata": {"annotations": {names.ANNOTATION_PAUSED: "true"}}})
    assert master.reconcile().reason_code == Reason.NODE_PAUSED


def test_machine_is_held_only_while_its_volumes_are_unknown(master, monkeypatch):
    master.cloud.api.volumes.clear()
    with monkeypatch.context() as patch:
        patch.setattr(master.cloud.api, "list_volumes", fail_to_list)
        master.delete()
        assert "may have local data" in master.reconcile().message
    master.reconcile()
    assert not master.exists


def test_node_that_wdrip_deleted_while_ecs_hid_the_machine_releases_nothing(master):
    master.delete()
    assert master.delete_node().outcome is Outcome.FAILED
    hidden = master.cloud.machines.machines.pop("i-m1")
    master.memory = Memory(attempts=(master.delete_node(),))
    master.cloud.machines.machines["i-m1"] = hidden
    master.reconcile()
    master.memory = Memory()
    assert "wdrip release c1 i-m1" in master.reconcile().message


@pytest.mark.parametrize("held_first", [False, True])
def test_machine_whose_node_is_deleted_is_held_until_it_has_the_tag(master, held_first):
    if held_first:
        master.delete()
    master.cloud.api.delete_node(NODE)
    master.delete()
    master.cloud.api.pods.clear()
    assert "`wdrip release c1 i-m1`" in master.reconcile().message
    master.cloud.machines.tag_instances(["i-m1"], {names.TAG_DELETE_LOCAL_VOLUMES: "true"})
    master.reconcile()
    assert not master.exists


def test_held_machine_is_deleted_with_the_cluster(master):
    master.delete()
    master.run(CloudResources(master.cloud.clients()).delete_machines, master.record)
    assert not master.exists
