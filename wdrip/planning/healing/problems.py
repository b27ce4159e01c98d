"""What is wrong with a control plane although its API server and etcd are healthy.

The MasterSet reports these as conditions, and `wdrip status` as obstacles.
"""

import textwrap

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.reconcile.memory import Memory, Obstacle, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.healing import leases, retries
from wdrip.planning.topology import masters_of

CONTROLLERS_RUNNING = "ControllersRunning"
"""Condition type: a controller manager and a scheduler renew their leader leases."""
JOINABLE = "Joinable"
"""Condition type: the objects that `kubeadm join` needs are intact, and no master's join is refused."""

CONTROLLERS_STALLED = "ControllersStalled"
"""Reason: the leader lease of controller manager or scheduler is not renewed."""
JOINS_BROKEN = "JoinsBroken"
"""Reason: no machine could join now."""
JOIN_REFUSED = "JoinRefused"
"""Reason: a webhook, a policy or RBAC refuses a master's join."""


def find_problems(observation: ClusterObservation, memory: Memory) -> tuple[Obstacle, ...]:
    """Each one makes the cluster unhealthy."""
    found = {
        Reason.CONTROLLERS_STALLED: describe_controllers(observation, memory),
        Reason.JOINS_BROKEN: describe_damage(observation, memory),
        Reason.JOIN_REFUSED: _describe_refused_join(observation, memory),
    }
    return tuple(
        Obstacle(reason=reason, message=message, serious=True) for reason, message in found.items() if message
    )


def describe_controllers(observation: ClusterObservation, memory: Memory) -> str:
    """Which of controller manager and scheduler is stalled, and why the last restart failed."""
    stalled = leases.describe_stalled(observation, memory)
    return stalled and _with_failure(stalled, StepKind.RESTART_CONTROLLERS, observation, memory)


def describe_damage(observation: ClusterObservation, memory: Memory) -> str:
    """What is damaged of the objects that joins need, and why the last repair failed."""
    damage = observation.join_problem
    return damage and _with_failure(damage, StepKind.REPAIR_JOINS, observation, memory)


def why_joins_fail(observation: ClusterObservation, memory: Memory) -> str:
    """Why no machine could join now; empty if nothing is known to prevent it."""
    if observation.join_problem:
        return observation.join_problem
    if "kube-controller-manager" in leases.stalled(observation, memory):
        return "no kube-controller-manager runs that would issue a new kubelet's certificate"
    return ""


def _describe_refused_join(observation: ClusterObservation, memory: Memory) -> str:
    for master in masters_of(observation):
        refusal = retries.refusal(memory, master.id, StepKind.JOIN_CONTROL_PLANE)
        if refusal is not None and not master.behind:
            return refusal.describe(f"master {master.id} cannot join: ")
    return ""


def _with_failure(problem: str, step: StepKind, observation: ClusterObservation, memory: Memory) -> str:
    last = next((attempt for attempt in reversed(memory.attempts) if attempt.step is step), None)
    if last is None or last.outcome is Outcome.DONE or observation.at - last.finished > 2 * retries.RECENT:
        return problem
    refusal = find_refusal(last.detail)
    if refusal is None:
        return f"{problem}; {step.value} failed: {last.detail}"
    # The refuser and the remedy must fit into a Text.
    return refusal.describe(f"{textwrap.shorten(problem, 80, placeholder=' …')}; ")
