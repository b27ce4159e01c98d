"""Builds pools, machines and attempts."""

from typing import Any

from tests.wdrip.planning.pods_and_nodes import NOW, ago
from wdrip.errors import PermanentError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.observation.cluster import (
    ClusterObservation,
    CrdState,
    MachineState,
    NodePoolState,
    NodeState,
)
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act, Decision
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind

DEFINED = (
    CrdState(name=MASTER_SET_CRD, uid="1"),
    CrdState(name=NODE_POOL_CRD, uid="2"),
)
K, H, J = "cn-hangzhou-k", "cn-hangzhou-h", "cn-hangzhou-j"
ZONES = (K, H, J)


def machine(number: int, pool: str = "a", zone: str = K, minutes: float = 60) -> MachineState:
    """Started some minutes ago."""
    return MachineState(
        instance_id=f"i-{number}",
        private_ip=f"192.168.0.{number}",
        zone_id=zone,
        role="worker",
        node_pool=pool,
        status="Running",
        created=ago(minutes=minutes),
    )


def ready(machine: MachineState, health: Health = Health.HEALTHY, **more: Any) -> NodeState:
    return NodeState(name=machine.node_name, ready=health, created=machine.created, **more)


def a_pool(desired: int, name: str = "a", deleting: bool = False, **spec: Any) -> NodePoolState:
    infra = {"desiredCapacity": desired, **spec.pop("infra", {})}
    return NodePoolState(
        name=name,
        generation=2,
        desired=desired,
        deleting=deleting,
        spec=NodePoolSpec.read({"infra": infra, **spec}),
    )


def seen(
    pools: list[NodePoolState],
    machines: list[MachineState],
    nodes: list[NodeState] | None = None,
    **more: Any,
) -> ClusterObservation:
    """By default every machine has a Ready Node."""
    return ClusterObservation(
        **{
            "at": NOW,
            "api": Health.HEALTHY,
            "machines": tuple(machines),
            "nodes": tuple(nodes if nodes is not None else map(ready, machines)),
            "node_pools": tuple(pools),
            "crds": DEFINED,
            **more,
        }
    )


def attempt(subject: str, step: StepKind, outcome: Outcome, minutes: float, **more: Any) -> Attempt:
    """One that ended some minutes ago, a minute after its start."""
    if detail := more.get("detail"):
        more.setdefault("cause", Cause.from_error(PermanentError(detail)))
    return Attempt(
        subject=subject,
        group=pool_group("a"),
        step=step,
        started=ago(minutes=minutes + 1),
        finished=ago(minutes=minutes),
        outcome=outcome,
        **more,
    )


def grow_failed(subject: str, minutes: float, **more: Any) -> Attempt:
    return attempt(subject, StepKind.GROW_POOLS, Outcome.FAILED, minutes, **more)


def removed(decision: Decision) -> list[str]:
    assert isinstance(decision, Act), decision
    assert decision.step is StepKind.SHRINK_POOL
    return list(decision.target.instance_ids)
