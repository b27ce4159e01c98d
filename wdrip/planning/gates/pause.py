"""Which steps wait while a cluster or a Node is paused, and which timers restart when the pause ends."""

from collections.abc import Iterator
from datetime import datetime
from typing import TypeVar

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import describe_unfinished_change, has_quorum, voters
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.topology import instance_of

_Decision = TypeVar("_Decision", Act | Wait | Settled, Act | Wait | Settled | QuorumLost)

_TIMED_SYMPTOMS = frozenset(
    {
        symptoms.STOPPED,
        symptoms.STOPPED_WITHOUT_NODE,
        symptoms.UNREADY,
        symptoms.NODE_MISSING,
        symptoms.MEMBER_UNHEALTHY,
        symptoms.LEARNER,
        symptoms.MEMBER_WITHOUT_MACHINE,
        symptoms.NODE_WITHOUT_MACHINE,
        symptoms.UNTAGGED,
    }
)
"""The symptoms whose age counts towards a grace period, a deadline or a circuit breaker."""

_ALLOWED_IF_PAUSED = frozenset({StepKind.SET_BACKENDS, StepKind.TAG_MACHINES})
"""Steps that name machines without touching them. A master under repair must leave the load balancer."""


def record_pauses(memory: Memory, observation: ClusterObservation, pause: Pause | None) -> Memory:
    """Return the memory with the cluster's pause. Call it after `refresh_memory`.

    When a pause ends, the timers of the paused machines restart. Otherwise a learner would be removed
    because wdrip was not allowed to promote it, and a machine that a user has just repaired would get no time
    to become Ready.
    """
    at, resumed_at = observation.at, memory.resumed_at
    resumed_now = memory.select(lambda known: known.resumed == at)
    if memory.pause is not None and pause is None:
        # The empty subject stands for the whole cluster.
        resumed_at, resumed_now = at, {*resumed_now, ""}
    return memory.model_copy(
        update={
            "pause": pause,
            "resumed_at": resumed_at if resumed_at and at - RECENT < resumed_at <= at else None,
            "first_seen": _restart_timers(memory, resumed_now, at),
        }
    )


def _restart_timers(memory: Memory, resumed: set[str], at: datetime) -> dict[str, datetime]:
    """Return when each symptom was first seen, with the timed symptoms of resumed machines reset to `at`.

    resumed: the ids of the machines whose pause has just ended. An empty id stands for the whole cluster.
    """
    timed_kinds = set(_TIMED_SYMPTOMS)
    # During an outage, keep the timers of missing machines: the offered recovery depends on them.
    if not symptoms.since(memory, symptoms.API_DOWN):
        timed_kinds.add(symptoms.GONE)
    is_cluster_resumed = "" in resumed
    first_seen = dict(memory.first_seen)
    for key in memory.first_seen:
        kind, _, subject = key.partition("/")
        if kind in timed_kinds and (is_cluster_resumed or subject in resumed):
            first_seen[key] = at
    return first_seen


def hold_if_paused(memory: Memory, decision: _Decision) -> _Decision | Wait:
    """Return the decision, or a wait if it is a step and the cluster is paused."""
    if memory.pause is None or not isinstance(decision, Act):
        return decision
    message = f"{decision.step.value} is held by the pause: {decision.reason}"
    return Wait(message=message, until=memory.pause.until, reason_code=Reason.PAUSED)


def spare_paused_nodes(memory: Memory, decision: _Decision) -> _Decision | Act | Wait:
    """Remove the machines of paused Nodes from the step. Return a wait if the step needs them."""
    if not isinstance(decision, Act) or decision.step in _ALLOWED_IF_PAUSED:
        return decision
    target: Target = decision.target
    named = {target.instance_id, *target.instance_ids, *(launch.instance_id for launch in target.launches)}
    paused = sorted(id_ for id_ in named if id_ in memory.machines and memory.machines[id_].is_paused)
    if not paused:
        return decision
    ids = tuple(instance_id for instance_id in target.instance_ids if instance_id not in paused)
    launches = tuple(launch for launch in target.launches if launch.instance_id not in paused)
    # A step that also sets the pool's size must remove all of its machines or none.
    if (ids or launches) and target.instance_id not in paused and target.desired is None:
        rest = target.model_copy(update={"instance_ids": ids, "launches": launches})
        return decision.model_copy(update={"target": rest})
    return wait_for_annotation(f"{decision.step.value} of {abbreviate_list(paused)} is held")


def report_paused_masters(memory: Memory, observation: ClusterObservation) -> Wait | Settled:
    """Return a wait if an unhealthy master is not healed because its Node is paused. The planners skip such a
    master, so that it does not delay the healing of the others."""
    kinds = (symptoms.STOPPED, symptoms.UNREADY, symptoms.MEMBER_UNHEALTHY)
    api_down = symptoms.since(memory, symptoms.API_DOWN)
    working = _find_masters_that_only_lack_peers(observation)
    unhealthy = [
        instance_id
        for instance_id in sorted(
            memory.select(lambda known: known.is_paused and known.role == names.ROLE_MASTER)
        )
        if instance_id not in working
        and (api_down or any(symptoms.since(memory, kind, instance_id) for kind in kinds))
    ]
    if not unhealthy:
        return Settled()
    wait = wait_for_annotation(f"healing of master {abbreviate_list(unhealthy)} is held")
    if not api_down:
        return wait
    remedy = (
        "you cannot remove the annotation while the API server is down, so repair the machine yourself, or "
        "start or reboot it in the ECS console"
    )
    return wait.model_copy(update={"message": f"{wait.message}; {remedy}"})


def _find_masters_that_only_lack_peers(observation: ClusterObservation) -> set[str]:
    """Return the masters whose etcd answers while there is no quorum. Repairing them would not help."""
    members = observation.members or ()
    if has_quorum(members) or len(voters(members)) < 2:
        return set()
    return {instance_of(member.name) for member in members if member.revision is not None}


def wait_for_annotation(held: str) -> Wait:
    """Return a wait for a paused Node. held: the start of the message, which names what is delayed."""
    message = f"{held} by the annotation {names.ANNOTATION_PAUSED} on its Node"
    return Wait(message=message, reason_code=Reason.NODE_PAUSED)


def is_node_pause(decision: Decision) -> bool:
    """True if wdrip waits only because a user has paused a Node."""
    return isinstance(decision, Wait) and decision.reason_code == Reason.NODE_PAUSED


def pause_blockers(memory: Memory, observation: ClusterObservation) -> Iterator[Problem]:
    """Yield blockers for paused Nodes, and for an etcd membership change that the pause interrupts."""
    paused = sorted(
        machine.node_name for machine in observation.machines if memory.machine(machine.instance_id).is_paused
    )
    if paused:
        message = (
            f"wdrip neither heals nor removes Node {abbreviate_list(paused, 2)}; to resume, run "
            f"`kubectl annotate node {paused[0]} {names.ANNOTATION_PAUSED}-`"
        )
        yield Problem(reason=Reason.NODE_PAUSED, message=message)
    if memory.pause is not None and (unfinished := describe_unfinished_change(memory.last_members)):
        yield Problem(reason=Reason.PAUSED, message=unfinished)
