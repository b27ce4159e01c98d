"""Helpers for tests that run the planners against a simulated cluster."""

from tests.world.machines import Host
from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.decision import Settled, Wait
from wdrip.models.reconcile.step_kind import StepKind

ORDER = [StepKind.RESTART_SERVICES, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE]
"""The order of remediations."""


def remediations(cluster: PlannedCluster, machine: Host | None = None) -> list[StepKind]:
    """The remediations that were tried, on one machine or on all."""
    return [
        act.step
        for act in cluster.log
        if act.step in ORDER and (machine is None or act.target.instance_id == machine.id)
    ]


def last_wait(cluster: PlannedCluster, turns: int = 60) -> Wait:
    """What the loop ends up waiting for, when it never settles."""
    waits = [decision for decision in (cluster.turn() for _ in range(turns)) if isinstance(decision, Wait)]
    assert waits
    return waits[-1]


def pool_of(size: int) -> tuple[PlannedCluster, list[Host]]:
    cluster = PlannedCluster.of(3)
    return cluster, cluster.start_workers("a", size)


def assert_converges(cluster: PlannedCluster) -> None:
    """The target is reached, and nothing is left over."""
    assert cluster.run() == Settled()
    machines = cluster.masters()
    assert cluster.master_set is not None and len(machines) == cluster.master_set.replicas
    assert {member.name for member in cluster.members.values()} == {machine.node_name for machine in machines}
    assert not any(member.learner for member in cluster.members.values())
    assert set(cluster.backends) == {machine.id for machine in machines}
    assert all(
        machine.works and cluster.is_ready(machine) and not cluster.is_cordoned(machine)
        for machine in machines
    )
    assert not cluster.stale_nodes()
