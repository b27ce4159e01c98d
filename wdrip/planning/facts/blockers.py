"""Blockers: problems that keep wdrip from working although the API server is healthy.

The MasterSet reports them as conditions, and `wdrip status` lists them.
"""

import textwrap
from collections.abc import Iterable, Sequence
from datetime import timedelta
from typing import NamedTuple

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.refusal import Refusal
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases, retries
from wdrip.planning.facts.topology import list_masters

FINALIZER_GRACE = timedelta(minutes=1)
"""How long a deleted Node may be terminating before its finalizers are reported."""

MAX_PER_KIND = 5
"""How many failed writes, and how many sets of finalizers, are reported."""


class FailedWrite(NamedTuple):
    """A write to the API server that failed, and the webhook or policy that rejected it, if one did."""

    message: str
    refusal: Refusal | None


def find_problems(observation: ClusterObservation, memory: Memory) -> tuple[Problem, ...]:
    """Return a blocker each for stalled controllers, damaged join configuration and a rejected join."""
    messages = {
        Reason.CONTROLLERS_STALLED: describe_controllers(observation, memory),
        Reason.JOINS_BROKEN: describe_damage(observation, memory),
        Reason.JOIN_REFUSED: _describe_refused_join(observation, memory),
    }
    return tuple(
        Problem(reason=reason, message=message, kind=EventKind.UNHEALTHY)
        for reason, message in messages.items()
        if message
    )


def describe_controllers(observation: ClusterObservation, memory: Memory) -> str:
    """Say which of controller manager and scheduler is stalled, and why the last restart failed."""
    stalled = leases.describe_stalled(observation, memory)
    return _with_failure(stalled, StepKind.RESTART_CONTROLLERS, observation, memory) if stalled else ""


def describe_damage(observation: ClusterObservation, memory: Memory) -> str:
    """Say which objects needed by `kubeadm join` are damaged, and why the last repair failed."""
    damage = observation.join_problem
    return _with_failure(damage, StepKind.REPAIR_JOINS, observation, memory) if damage else ""


def why_joins_fail(observation: ClusterObservation, memory: Memory) -> str:
    """Return why no machine could join now; empty if nothing is known to prevent it."""
    if observation.join_problem:
        return observation.join_problem
    if "kube-controller-manager" in leases.find_stalled(observation, memory):
        return "no kube-controller-manager is running to issue a new kubelet's certificate"
    return ""


def observed_blockers(observation: ClusterObservation) -> tuple[Problem, ...]:
    """Return the failed reads, and the deleted Nodes that finalizers block."""
    reads = [
        Problem(reason=Reason.READ_FAILED, message=error, kind=EventKind.UNHEALTHY)
        for _, error in sorted(observation.unreadable.items())
    ]
    blocked: dict[tuple[str, ...], list[str]] = {}
    for node in observation.nodes or ():
        if node.finalizers and node.deleted is not None and observation.at - node.deleted >= FINALIZER_GRACE:
            blocked.setdefault(node.finalizers, []).append(node.name)
    return (
        *reads,
        *(finalizer_blocker(sorted(blocked[key]), key) for key in sorted(blocked)[:MAX_PER_KIND]),
    )


def recovery_blockers(addons: AddonHealth | None) -> tuple[Problem, ...]:
    """Return what is still wrong after the last recovery, such as a DNS server that does not start."""
    if addons is None or addons.ok:
        return ()
    return (
        Problem(kind=EventKind.UNHEALTHY, reason=addons.reason, subject="add-ons", message=addons.message),
    )


def write_blockers(failures: Iterable[FailedWrite]) -> tuple[Problem, ...]:
    """Turn failed writes into blockers: one for each webhook or policy that refused, one per other error."""
    by_cause: dict[str, Problem] = {}
    for message, refusal in failures:
        reason = Reason.WRITE_REFUSED if refusal else Reason.WRITE_FAILED
        denied = refusal is not None and not refusal.unreachable
        kind = EventKind.UNHEALTHY if refusal else None
        blocker = Problem(kind=kind, reason=reason, message=message, denied=denied)
        by_cause.setdefault(refusal.refuser if refusal else message, blocker)
    return tuple(by_cause.values())[:MAX_PER_KIND]


def select_write_blockers(blockers: Iterable[Problem]) -> tuple[Problem, ...]:
    return tuple(
        blocker for blocker in blockers if blocker.reason in (Reason.WRITE_REFUSED, Reason.WRITE_FAILED)
    )


def finalizer_blocker(nodes: Sequence[str], finalizers: Sequence[str]) -> Problem:
    """Return the blocker for deleted Nodes that these finalizers hold."""
    patch = '{"metadata":{"finalizers":null}}'
    message = (
        f"finalizer {abbreviate_list(finalizers)} holds Node {abbreviate_list(nodes, 1)}; "
        "check its controller, or remove the finalizer with "
        f"`kubectl patch node {nodes[0]} --type merge -p '{patch}'`"
    )
    return Problem(reason=Reason.NODE_TERMINATING, message=message)


def _describe_refused_join(observation: ClusterObservation, memory: Memory) -> str:
    for master in list_masters(observation):
        refusal = retries.last_refusal(memory, master.id, StepKind.JOIN_CONTROL_PLANE)
        if refusal is not None and not master.is_backend:
            return refusal.describe(f"master {master.id} cannot join: ")
    return ""


def _with_failure(problem: str, step: StepKind, observation: ClusterObservation, memory: Memory) -> str:
    """Append the error of the step's last attempt to `problem`, if that attempt failed recently."""
    last = next((attempt for attempt in reversed(memory.attempts) if attempt.step is step), None)
    if last is None or last.outcome is Outcome.DONE or observation.at - last.finished > 2 * retries.RECENT:
        return problem
    refusal = last.refusal
    if refusal is None:
        return f"{problem}; {step.value} failed: {last.detail}"
    # Shorten the problem, so that the message's length limit does not cut off the refusal and its advice.
    return refusal.describe(f"{textwrap.shorten(problem, 80, placeholder=' …')}; ")


def with_failed_writes(problems: Sequence[Problem], failures: Iterable[FailedWrite]) -> tuple[Problem, ...]:
    """Return the verdict with these failed writes in place of the earlier ones."""
    earlier = select_write_blockers(problems)
    updated = (*(problem for problem in problems if problem not in earlier), *write_blockers(failures))
    return tuple(sorted(updated, key=lambda problem: not problem.is_unhealthy))
