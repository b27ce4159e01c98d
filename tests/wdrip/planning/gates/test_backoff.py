"""A step that fails, has no effect or needs a failed read waits without blocking other steps."""

from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from tests.world.planes import config, plane
from tests.world.planned import RECORD, PlannedCluster
from tests.world.planners import plan_healing
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ApiRead
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.backoff import MAX_REPEATS, Pacer, count_repeat, drop_finished_repeats
from wdrip.planning.reconcile.decide import decide

DOWN = 'cannot delete node a: failed calling webhook "guard": context deadline exceeded'
HOUR = timedelta(hours=1)


@dataclass
class Loop:
    """Decides as a pass does. Every DeleteNode takes ten seconds and leaves its Node."""

    cluster: PlannedCluster
    outcome: Outcome = Outcome.DONE
    unreadable: tuple[ApiRead, ...] = ()
    deletions: list[str] = field(default_factory=list)
    wait: Wait | None = None

    def run(self, time):
        cluster, last, end = self.cluster, "", self.cluster.now() + time
        while cluster.now() < end:
            observed = self._observed()
            memory = count_repeat(
                refresh_memory(cluster.memory, observed.observation), last, 1, cluster.now()
            )
            result = decide(observed, memory, config())
            cluster.memory, chosen, last = drop_finished_repeats(memory, result.pending), result.chosen, ""
            if isinstance(chosen, Act):
                self._carry_out(chosen)
                last = chosen.key
            else:
                self.wait = chosen if isinstance(chosen, Wait) else None
                cluster.advance(timedelta(seconds=20))

    def _observed(self):
        observed = self.cluster.observed(RECORD, self.cluster.memory)
        seen, changes = observed.observation, {}
        if ApiRead.LEASES in self.unreadable:
            changes["nodes"] = tuple(node.model_copy(update={"lease_renewed": None}) for node in seen.nodes)
        for read, name in {"nodes": "nodes", "nodepools": "node_pools", "mastersets": "master_set"}.items():
            if read in self.unreadable:
                changes[name] = None
        changes["unreadable"] = {read.value: f"cannot list {read.value}: junk" for read in self.unreadable}
        return observed.model_copy(update={"observation": seen.model_copy(update=changes)})

    def _carry_out(self, act):
        if act.step is not StepKind.DELETE_NODE:
            self.cluster.carry_out(act)
            return
        started = self.cluster.now()
        self.cluster.advance(timedelta(seconds=10))
        self.deletions.append(act.target.instance_id)
        attempt = Attempt(
            subject=act.target.instance_id,
            step=act.step,
            started=started,
            finished=self.cluster.now(),
            outcome=self.outcome,
            detail=DOWN if self.outcome is Outcome.FAILED else "",
        )
        self.cluster.memory = self.cluster.memory.record(attempt)


def running(masters, workers, **more):
    cluster = PlannedCluster.of(masters)
    hosts = cluster.start_workers("a", workers)
    loop = Loop(cluster, **more)
    loop.run(timedelta(seconds=1))
    return loop, hosts


@pytest.mark.parametrize(
    ("outcome", "shown"), [(Outcome.DONE, "times without effect"), (Outcome.FAILED, '"guard"')]
)
def test_undeletable_nodes_delay_no_other_step(outcome, shown):
    loop, workers = running(3, 6, outcome=outcome)
    cluster = loop.cluster
    for host in (*workers[:2], cluster.masters()[0]):
        cluster.lose(host.id)
    workers[2].fault = StepKind.REBOOT
    cluster.apply_pool("a", 8)

    loop.run(HOUR / 3)

    assert (len(cluster.voters()), len(cluster.backends), len(cluster.workers("a"))) == (3, 3, 8)
    assert workers[2].works
    assert shown in loop.wait.reason
    before = len(loop.deletions)
    loop.run(HOUR)
    assert 0 < len(loop.deletions) - before <= 3 * (HOUR // backoffs.NO_EFFECT.limit)


def test_retries_for_many_nodes_leave_time_for_other_work():
    loop, workers = running(1, 40, outcome=Outcome.FAILED)
    for host in workers[:15]:
        loop.cluster.lose(host.id)

    loop.run(timedelta(minutes=4))

    assert len(set(loop.deletions)) == 15
    assert StepKind.GROW_POOLS in loop.cluster.steps()


def test_step_without_effect_does_not_preempt_other_steps_while_it_waits():
    loop, workers = running(1, 3)
    loop.cluster.lose(workers[0].id)
    loop.run(HOUR / 4)

    decision = plan_healing(plane(loop.cluster.look(), loop.cluster.memory))

    assert decision.reason_code == Reason.NOT_SEEN_YET


def test_unobserved_etcd_change_blocks_the_next_one_but_no_worker_step():
    cluster = PlannedCluster.of(3)
    removal = Act(step=StepKind.REMOVE_MEMBER, target=Target(instance_id="i-1"), reason="gone")
    master = Act(step=StepKind.REBOOT, target=Target(instance_id="i-2"), reason="ill")
    worker = Act(step=StepKind.REBOOT, target=Target(instance_id="i-3", node_pool="a"), reason="ill")
    pacer = Pacer(plane(cluster.look(), count_repeat(Memory(), removal.key, 1, cluster.now())))

    wait, *others = map(pacer.pace, (removal, master, worker))

    assert (wait.reason_code, others) == (Reason.NOT_SEEN_YET, [wait, worker])


def test_repeats_are_counted_once_bounded_and_dropped_when_done():
    now = PlannedCluster.of(1).now()
    memory = count_repeat(Memory(), "key", 1, now)
    assert count_repeat(memory, "key", 1, now + HOUR) == memory
    for number in range(2 * MAX_REPEATS):
        memory = count_repeat(memory, str(number), 1, now)

    assert len(memory.repeats) == MAX_REPEATS
    assert drop_finished_repeats(memory, ()).repeats == {}


@pytest.mark.parametrize(
    ("read", "remediations", "grows"),
    [
        (ApiRead.EVENTS, [StepKind.RESTART_SERVICES, StepKind.DRAIN, StepKind.REBOOT], True),
        (ApiRead.MASTER_SET, [StepKind.RESTART_SERVICES, StepKind.DRAIN, StepKind.REBOOT], True),
        (ApiRead.LEASES, [StepKind.RESTART_SERVICES], True),
        (ApiRead.NODE_POOLS, [StepKind.RESTART_SERVICES], False),
        (ApiRead.NODES, [], False),
    ],
)
def test_only_what_needs_a_failed_read_waits(read, remediations, grows):
    loop, workers = running(1, 4)
    cluster, loop.unreadable = loop.cluster, (read,)
    workers[0].fault = StepKind.REBOOT
    cluster.apply_pool("a", 5)

    loop.run(HOUR / 4)

    steps = [step for step in cluster.steps() if step not in (StepKind.GROW_POOLS, StepKind.UNCORDON)]
    assert (steps, len(cluster.workers("a"))) == (remediations, 5 if grows else 4)
    assert read is ApiRead.EVENTS or f"cannot list {read.value}: junk" in loop.wait.reason


def test_no_master_is_rebooted_while_the_nodes_are_unknown():
    loop, _ = running(3, 0)
    loop.unreadable = (ApiRead.NODES,)
    loop.cluster.hang(loop.cluster.masters()[0].id)

    loop.run(HOUR / 4)

    assert loop.cluster.steps() == [StepKind.RESTART_SERVICES]


def test_master_with_a_broken_member_is_healed_while_the_leases_are_unknown():
    loop, _ = running(3, 0)
    loop.unreadable = (ApiRead.LEASES,)
    loop.cluster.hang(loop.cluster.masters()[0].id)

    loop.run(HOUR / 4)

    assert StepKind.REBOOT in loop.cluster.steps()
