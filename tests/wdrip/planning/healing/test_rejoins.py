"""A machine whose data disk cannot be mounted with a new system disk joins once a user has repaired it."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW
from tests.wdrip.planning.pools.observations import ZONES, a_pool, attempt, machine, ready, removed, seen
from tests.world.planes import plane
from tests.world.planners import heal_workers, plan_pool
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.pools import NodeLoad, PoolObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import record_pauses
from wdrip.planning.healing.holds import record_held

POOL = a_pool(1, infra={"dataDisks": [{"size": "40G", "type": "cloud_essd", "mountPath": "/mnt/data"}]})
DAMAGED, STAND_IN = (machine(number).model_copy(update={"data_disks": 1}) for number in (1, 2))
FACTS = PoolObservation(loads={STAND_IN.node_name: NodeLoad(pods=3, bare=0)})


class HeldMachine:
    """Three joins have failed, and the pool has launched another machine."""

    def __init__(self):
        steps = (StepKind.DRAIN, StepKind.REPLACE_SYSTEM_DISK)
        done = [attempt("i-1", step, Outcome.DONE, 20) for step in steps]
        joins = [attempt("i-1", StepKind.JOIN_WORKER, Outcome.FAILED, ago) for ago in (4, 2, 0)]
        self.memory = Memory(attempts=(*done, *joins), first_seen={"unready/i-1": DAMAGED.created})
        self.at = NOW
        assert self.heal(0) == Settled()
        assert self.memory.held == ("i-1",)

    def observe(self, minutes, health=Health.UNHEALTHY, status="Running", **node):
        self.at += timedelta(minutes=minutes)
        machines = [DAMAGED.model_copy(update={"status": status}), STAND_IN]
        nodes = [ready(DAMAGED, health, **node), ready(STAND_IN)]
        observation = seen([POOL], machines, nodes, at=self.at, node_data={DAMAGED.node_name: NodeData()})
        memory = record_pauses(refresh_memory(self.memory, observation), observation, None)
        self.memory = record_held(plane(observation, memory))
        return plane(observation, self.memory)

    def heal(self, minutes, **state):
        return heal_workers(self.observe(minutes, **state))

    def join(self, outcome, minutes=1):
        started, self.at = self.at, self.at + timedelta(minutes=minutes)
        times = {"started": started, "finished": self.at}
        join = attempt("i-1", StepKind.JOIN_WORKER, outcome, 0).model_copy(update=times)
        self.memory = self.memory.record(join)


@pytest.mark.parametrize("minutes", [10, 3 * 24 * 60])
def test_a_held_machine_joins_after_a_late_repair(minutes):
    held = HeldMachine()
    step = held.heal(minutes)
    assert isinstance(step, Act)
    assert (step.step, step.target.instance_id) == (StepKind.JOIN_WORKER, "i-1")


def test_the_pool_keeps_the_repaired_machine_although_it_runs_no_pods():
    held = HeldMachine()
    held.heal(10)
    held.join(Outcome.DONE)
    assert removed(plan_pool(held.observe(1, Health.HEALTHY), POOL, FACTS, ZONES)) == ["i-2"]


@pytest.mark.parametrize(("duration", "pause"), [(0.2, 10), (20, 200)])
def test_a_join_that_keeps_failing_leaves_time_for_other_steps_and_the_machine_stays_held(duration, pause):
    held = HeldMachine()
    for _ in range(5):
        held.join(Outcome.FAILED, duration)
        assert held.heal(pause - 1) == Settled()
        assert plan_pool(held.observe(0), POOL, FACTS, ZONES).reason_code == Reason.MACHINE_HELD
        assert held.heal(1).step is StepKind.JOIN_WORKER


@pytest.mark.parametrize("state", [{"paused": True}, {"status": "Stopped"}])
def test_no_join_is_due_on_a_held_machine_that_a_user_has_paused_or_stopped(state):
    assert HeldMachine().heal(60, **state) == Settled()


def test_consent_deletes_the_held_machine_instead():
    assert HeldMachine().heal(60, delete_local_volumes=True).step is StepKind.DELETE_MACHINE
