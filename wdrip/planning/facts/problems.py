"""Problems of a control plane whose API server and etcd are healthy.

The MasterSet reports them as conditions, and `wdrip status` as reasons why the cluster is unhealthy.
"""

import textwrap

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.memory import Memory, Obstacle, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases, retries
from wdrip.planning.facts.topology import list_masters


def find_problems(observation: ClusterObservation, memory: Memory) -> tuple[Obstacle, ...]:
    found = {
        Reason.CONTROLLERS_STALLED: describe_controllers(observation, memory),
        Reason.JOINS_BROKEN: describe_damage(observation, memory),
        Reason.JOIN_REFUSED: _describe_refused_join(observation, memory),
    }
    return tuple(
        Obstacle(reason=reason, message=message, serious=True) for reason, message in found.items() if message
    )


def describe_controllers(observation: ClusterObservation, memory: Memory) -> str:
    """Say which of controller manager and scheduler is stalled, and why the last restart failed."""
    stalled = leases.describe_stalled(observation, memory)
    return stalled and _with_failure(stalled, StepKind.RESTART_CONTROLLERS, observation, memory)


def describe_damage(observation: ClusterObservation, memory: Memory) -> str:
    """Say which objects that joins need are damaged, and why the last repair failed."""
    damage = observation.join_problem
    return damage and _with_failure(damage, StepKind.REPAIR_JOINS, observation, memory)


def why_joins_fail(observation: ClusterObservation, memory: Memory) -> str:
    """Return why no machine could join now; empty if nothing is known to prevent it."""
    if observation.join_problem:
        return observation.join_problem
    if "kube-controller-manager" in leases.find_stalled(observation, memory):
        return "no kube-controller-manager is running to issue a new kubelet's certificate"
    return ""


def _describe_refused_join(observation: ClusterObservation, memory: Memory) -> str:
    for master in list_masters(observation):
        refusal = retries.last_refusal(memory, master.id, StepKind.JOIN_CONTROL_PLANE)
        if refusal is not None and not master.is_backend:
            return refusal.describe(f"master {master.id} cannot join: ")
    return ""


def _with_failure(problem: str, step: StepKind, observation: ClusterObservation, memory: Memory) -> str:
    last = next((attempt for attempt in reversed(memory.attempts) if attempt.step is step), None)
    if last is None or last.outcome is Outcome.DONE or observation.at - last.finished > 2 * retries.RECENT:
        return problem
    refusal = last.refusal
    if refusal is None:
        return f"{problem}; {step.value} failed: {last.detail}"
    # Shortened, so that the refusal and its advice fit into a Text.
    return refusal.describe(f"{textwrap.shorten(problem, 80, placeholder=' …')}; ")
