"""What preempts a running step, and what waits for its end."""

from collections.abc import Callable

import pytest

from tests.world.machines import Host
from tests.world.planes import config, plane
from tests.world.planned import PlannedCluster
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.remediation import CONFIRM_AFTER, UNHEALTHY_AFTER
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.reconcile.decide import decide
from wdrip.planning.reconcile.preemption import why_preempted

OF_MASTERS = [
    StepKind.LAUNCH_MASTER,
    StepKind.JOIN_ETCD,
    StepKind.PROMOTE_MEMBER,
    StepKind.JOIN_CONTROL_PLANE,
    StepKind.BACK_UP,
    StepKind.DRAIN,
]
OF_OBJECTS = [StepKind.RESTORE_DEFINITIONS, StepKind.CHECK_MASTER, StepKind.RUN_STAGE]
OF_POOLS = [StepKind.JOIN_WORKER, StepKind.GROW_POOLS, StepKind.SHRINK_POOL]


def running(step: StepKind, *machines: Host) -> Act:
    return Act(
        step=step,
        target=Target(instance_ids=tuple(machine.id for machine in machines)),
        reason="it was wanted",
    )


def why(seen, memory, step: Act) -> str:
    return why_preempted(plane(seen, memory), decide(Observed(observation=seen), memory, config()), step)


def preemption_reason(cluster: PlannedCluster, step: Act) -> str:
    """Observe during a step until a symptom counts, and return why the step is preempted."""
    for _ in range(3):
        seen = cluster.look()
        cluster.memory = refresh_memory(cluster.memory, seen)
        cluster.advance(2 * UNHEALTHY_AFTER)
    return why(seen, cluster.memory, step)


def lose_two(cluster: PlannedCluster) -> None:
    for master in cluster.masters()[:2]:
        cluster.lose(master.id)


def stop_two(cluster: PlannedCluster) -> None:
    for machine in cluster.masters()[:2]:
        machine.status = "Stopped"


def break_one_master(cluster: PlannedCluster) -> None:
    cluster.masters()[0].fault = StepKind.RESTART_SERVICES


def break_a_worker(cluster: PlannedCluster) -> None:
    next(machine for machine in cluster.hosts.values() if machine.node_pool).fault = StepKind.RESTART_SERVICES


def nothing(cluster: PlannedCluster) -> None:
    """No fault."""


@pytest.mark.parametrize(
    ("trouble", "given_up"),
    [
        (nothing, []),
        (break_a_worker, [StepKind.SHRINK_POOL, StepKind.RUN_STAGE]),
        (break_one_master, [*OF_POOLS, *OF_OBJECTS]),
        (stop_two, [*OF_MASTERS, *OF_POOLS, *OF_OBJECTS]),
        (lose_two, [*OF_MASTERS, *OF_POOLS, *OF_OBJECTS]),
    ],
)
def test_step_is_preempted_by_more_urgent_work(
    trouble: Callable[[PlannedCluster], None], given_up: list[StepKind]
) -> None:
    gave_way = set()
    for step in StepKind:
        cluster = PlannedCluster.of(3)
        cluster.start_workers("a", 5)
        cluster.decide()
        trouble(cluster)
        if preemption_reason(cluster, running(step)):
            gave_way.add(step)
    assert gave_way == set(given_up)


def test_transient_problem_preempts_nothing() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    stop_two(cluster)
    cluster.advance(CONFIRM_AFTER / 2)
    seen = cluster.look()
    assert not why(seen, refresh_memory(cluster.memory, seen), running(StepKind.JOIN_ETCD))


def test_steps_own_machines_do_not_preempt_it() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    first, second, third = cluster.masters()
    first.status = "Stopped"
    second.fault = StepKind.DELETE_MACHINE
    assert not preemption_reason(cluster, running(StepKind.JOIN_CONTROL_PLANE, first))
    assert first.id in preemption_reason(cluster, running(StepKind.JOIN_CONTROL_PLANE, third))


def test_lost_quorum_preempts_the_join_of_a_surviving_master() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    lose_two(cluster)
    (survivor,) = cluster.masters()
    assert "lost its quorum" in preemption_reason(cluster, running(StepKind.JOIN_CONTROL_PLANE, survivor))
