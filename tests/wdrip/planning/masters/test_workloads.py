"""How local volumes and failed drains change the healing, replacement and scaling of masters."""

from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from tests.wdrip.planning.change.clusters import cluster, upgrade
from tests.wdrip.planning.healing_helpers import assert_converges
from tests.world.effects import Effects
from tests.world.machines import Host
from tests.world.planned import PlannedCluster
from wdrip.models.api.conditions import Reason
from wdrip.models.change.transitions import apply_step, begin_change, finish_stage
from wdrip.models.change_state.change import Change, ChangePhase, StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.system_events import SystemEvent, SystemEvents
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.masters.held import make_hold_tag
from wdrip.planning.reconcile.decide import decide
from wdrip.planning.reconcile.findings import Plan

DATA = NodeData(volumes=(LocalVolume(name="pv-1", claim="shop/data", pods=("shop/db-0",)),))
UNKNOWN = NodeData(unknown="cannot list the volumes")


@dataclass
class Masters(PlannedCluster):
    """Runs the whole of `decide`. DeleteMachine removes a machine from view, as holding it does too."""

    record: ClusterRecord = field(default_factory=cluster)
    data: dict[str, NodeData] = field(default_factory=dict)

    def play(self, until: StepKind | None = None) -> Plan:
        """Run passes until that step has run, or no step has for ten minutes."""
        self._effects, idle = Effects(self, record=lambda: self.record), 0
        for _ in range(300):
            plan = self.plan()
            if not isinstance(step := plan.chosen, Act):
                self.advance(timedelta(minutes=1))
                if (idle := idle + 1) > 10:
                    assert until is None
                    return plan
                continue
            idle = 0
            if step.target.stage:
                self.record = apply_step(self.record, step, self.now())
            else:
                self.carry_out(step)
            if step.step is until:
                return plan
        raise AssertionError(f"it does not end: {self.steps()[-20:]}")

    def plan(self) -> Plan:
        observed = self.observed(self.record, self.memory)
        observation = observed.observation.model_copy(update={"node_data": self.data})
        self.memory = refresh_memory(self.memory, observation)
        observed = observed.model_copy(update={"observation": observation})
        return decide(observed, self.memory, self.record.config, record=self.record)

    def begin_upgrade(self, **fields: bool) -> None:
        stages = upgrade(self.record, "1.37.3").stages
        self.record = begin_change(
            self.record, Change(id="a", summary="", started=self.now(), stages=stages, **fields)
        )
        while self.record.stage_kind is not StageKind.ROLL_MASTERS:
            self.record = finish_stage(self.record, self.now())

    def announce_maintenance(self) -> None:
        when, kind = self.now() + timedelta(hours=24), "SystemMaintenance.Redeploy"
        event = SystemEvent(instance_id=self.masters()[0].id, type=kind, status="Scheduled", not_before=when)
        events = SystemEvents(read=self.now(), events=[event])
        self.memory = self.memory.model_copy(update={"system_events": events})

    def list_deleted(self) -> dict[str, bool]:
        """Return whether each removed master was held instead of deleted, by instance id."""
        targets = (act.target for act in self.log if act.step is StepKind.DELETE_MACHINE)
        return {target.instance_id: bool(target.held_for) for target in targets}


def start(masters: int, data: NodeData | None = None) -> tuple[Masters, Host]:
    """Return a cluster that has been observed once, and its oldest master, which has the data."""
    world = Masters.of(masters)
    first = world.masters()[0]
    world.data = {first.node_name: data} if data else {}
    world.plan()
    return world, first


def list_held(plan: Plan) -> set[str]:
    waits = (finding.decision for finding in plan.findings if finding.decision.kind == "wait")
    return {wait.subject for wait in waits if wait.reason_code == Reason.MACHINE_HELD}


planned = pytest.mark.parametrize("begin", [Masters.begin_upgrade, Masters.announce_maintenance])


@pytest.mark.parametrize("data", [DATA, UNKNOWN])
def test_broken_master_with_data_leaves_etcd_as_early_as_another_and_gets_no_new_disk(data):
    left = []
    for world, broken in (start(3), start(3, data)):
        world.break_machine(broken.id)
        broken.fault = StepKind.REPLACE_SYSTEM_DISK
        world.play(until=StepKind.REMOVE_MEMBER)
        left.append(world.now())
    world.play()
    assert left[0] == left[1]
    assert StepKind.REPLACE_SYSTEM_DISK not in world.steps()
    assert world.list_deleted() == {broken.id: data is DATA}
    assert_converges(world)


def test_master_does_not_rejoin_after_the_step_has_refused_to_wipe_its_disk():
    world, broken = start(3)
    world.break_machine(broken.id)
    broken.fault, world.failing[StepKind.REPLACE_SYSTEM_DISK] = StepKind.REPLACE_SYSTEM_DISK, 1
    world.play(until=StepKind.REPLACE_SYSTEM_DISK)
    world.data[broken.node_name] = DATA
    assert world.plan().chosen.target.held_for == make_hold_tag(DATA)


@pytest.mark.parametrize("masters", [1, 3])
def test_master_whose_node_is_deleted_is_replaced_and_held(masters):
    world, first = start(masters, DATA)
    world.delete_node(first.node_name)
    world.play()
    assert world.list_deleted() == {first.id: True}
    assert_converges(world)


@planned
@pytest.mark.parametrize("data", [DATA, UNKNOWN])
def test_working_master_is_replaced_only_once_it_has_no_data(begin, data):
    world, first = start(1, data)
    begin(world)
    assert (list_held(world.play()), world.steps()) == ({first.id}, [])
    world.data.clear()
    world.play()
    assert world.list_deleted() == {first.id: False}


def test_change_replaces_the_other_masters_and_waits():
    world, first = start(3, DATA)
    world.begin_upgrade()
    assert f"kubectl annotate node {first.node_name}" in world.play().chosen.message
    assert (len(world.list_deleted()), world.record.stage_kind) == (2, StageKind.ROLL_MASTERS)
    assert first.id in world.backends


def test_ignoring_the_preflight_check_is_no_consent():
    world, first = start(1, DATA)
    world.begin_upgrade(ignores_nodes=True)
    assert (list_held(world.play()), world.steps()) == ({first.id}, [])


@planned
def test_replacement_goes_instead_if_the_old_master_gets_data_meanwhile(begin):
    world, first = start(1)
    begin(world)
    world.play(until=StepKind.SET_BACKENDS)
    world.data[first.node_name] = DATA
    world.play()
    assert (world.masters(), list(world.list_deleted().values())) == ([first], [False])


@planned
@pytest.mark.parametrize("masters", [1, 3])
def test_master_that_cannot_be_drained_returns_to_service_and_its_replacement_goes(begin, masters):
    world, _ = start(masters)
    before = world.masters()
    begin(world)
    world.failing[StepKind.DRAIN] = 99
    world.play()
    assert world.masters() == before
    assert [act.target.watched for act in world.log if act.step is StepKind.DRAIN] == [True] * 4 + [False]
    assert_converges(world)
    if begin is Masters.begin_upgrade:
        assert world.record.change.phase is ChangePhase.STOPPED
        assert f"master {before[0].id} stays: broken on purpose" in world.record.change.message


@planned
def test_replacement_continues_when_a_later_drain_succeeds(begin):
    world, first = start(1)
    begin(world)
    world.failing[StepKind.DRAIN] = 2
    world.play()
    assert (world.steps().count(StepKind.DRAIN), world.list_deleted()) == (3, {first.id: False})


@pytest.mark.parametrize("masters", [1, 3])
def test_stop_uncordons_the_old_master_before_the_new_one_is_drained(masters):
    world, _ = start(masters)
    before = world.masters()
    world.begin_upgrade()
    world.play(until=StepKind.DRAIN)
    change = world.record.change.model_copy(update={"message": "stopped by a user"})
    world.record = world.record.model_copy(update={"change": change})
    world.play(until=StepKind.DRAIN)
    assert not any(map(world.is_cordoned, before))
    world.play()
    assert world.masters() == before
    assert_converges(world)


def test_scale_down_removes_the_masters_without_data_even_if_their_drains_fail():
    world, _ = start(3)
    newest = world.masters()[-1]
    world.data = {newest.node_name: DATA}
    world.failing[StepKind.DRAIN] = 99
    world.scale(1)
    assert (list_held(world.play()), world.masters()) == (set(), [newest])
    assert world.memory.masters_scaled_from == 1


@pytest.mark.parametrize("masters", [3, 5])
def test_scale_down_stops_at_the_odd_number_that_keeps_every_master_with_data(masters):
    world, _ = start(masters)
    with_data = world.masters()[-2:]
    world.data = {master.node_name: DATA for master in with_data}
    world.scale(1)
    plan = world.play()
    assert (list_held(plan), plan.masters_settled) == ({master.id for master in with_data}, True)
    assert len(world.backends) == len(world.masters()) == 3
    assert not any(world.is_cordoned(master) or master.id not in world.backends for master in with_data)
    del world.data[with_data[0].node_name]
    assert (list_held(world.play()), world.masters()) == (set(), with_data[1:])


def test_scale_down_neither_removes_nor_launches_a_master_while_volumes_cannot_be_read():
    world, _ = start(3)
    world.scale(1)
    world.play(until=StepKind.DELETE_MACHINE)
    world.data = {master.node_name: UNKNOWN for master in world.masters()}
    assert (len(list_held(world.play())), len(world.masters())) == (1, 2)
    world.data.clear()
    assert (list_held(world.play()), len(world.masters())) == (set(), 1)
    assert StepKind.LAUNCH_MASTER not in world.steps()


def test_wait_of_a_change_names_the_claim_the_pod_and_the_command_despite_long_names():
    pod = "prometheus-kube-prometheus-0"
    volume = LocalVolume(name="pv-1", claim=f"monitoring/database-{pod}", pods=(f"monitoring/{pod}",))
    world, first = start(1, NodeData(volumes=(volume, *DATA.volumes)))
    world.begin_upgrade()
    message = world.play().chosen.message
    assert f"claim {volume.claim} of pod {pod}" in message
    assert f"`kubectl annotate node {first.node_name} wdrip/delete-local-volumes=true`" in message
