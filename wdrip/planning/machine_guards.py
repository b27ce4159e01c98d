"""Which machines exist, although the cloud's lists may lag, lose tags or not answer.

A machine that is known from memory, from the index, from a Node or from an etcd member, but that ECS does not
list by the cluster's tags, is looked up by id before it counts as gone:

* found: it exists. Its role and pool come from its tags or else from memory;
* found with another cluster's uid, or set aside by a recovery: it is gone from this cluster;
* not found: it is gone, unless its Node or its etcd member still answers. The Node of a machine that wdrip
  has just deleted does not count: it stays Ready for up to a minute;
* lookup failed: nothing is known.

A machine without its tags, or of which nothing is known, is included wherever machines are counted, and
nothing destructive is done to it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from typing import TypeVar

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import UNKNOWN_STATUS, Discovery, MachineState, NodeState
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Target, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import MASTERS, KnownMachine, Memory, Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import leases, symptoms
from wdrip.planning.healing.problems import why_joins_fail
from wdrip.planning.healing.remediation import UNHEALTHY_AFTER
from wdrip.planning.topology import address_of, describe_machines, instance_of, is_alive

LOOKED_FOR = timedelta(hours=1)
"""How long a machine that only the memory knows is looked up by id; ECS's lists lag by minutes."""

RETAG_AFTER = timedelta(minutes=5)
"""How long tags may be missing before they are restored, so that wdrip does not fight a person who is
changing them."""

MOST_TAGGED = 20
"""Machines whose tags are restored in one step: anything more urgent waits for its end."""

LOOK_AGAIN = timedelta(minutes=1)

BUCKET_SILENT = "BucketSilent"
"""Condition of a step that waits for the bucket to answer."""

JUST_DELETED = timedelta(minutes=2)
"""How long the Node of a machine that wdrip has deleted may still look alive."""

_JOINS = frozenset(
    {
        StepKind.LAUNCH_MASTER,
        StepKind.JOIN_ETCD,
        StepKind.JOIN_CONTROL_PLANE,
        StepKind.GROW_POOLS,
        StepKind.JOIN_WORKER,
    }
)

_Decision = TypeVar("_Decision", Act | Wait | Settled, Act | Wait | Settled | QuorumLost)


@dataclass(frozen=True)
class LookupResult:
    """What ECS says of machines by their ids; one in none of these does not exist."""

    found: tuple[MachineState, ...] = ()
    """Role and pool as their tags have them, empty when these are missing."""
    foreign: frozenset[str] = frozenset()
    """They carry another cluster's uid, or a recovery has set them aside."""
    silent: Mapping[str, str] = field(default_factory=dict)
    """Instance id to why it could not be looked up."""

    def and_also(self, other: "LookupResult") -> "LookupResult":
        """Both together."""
        return LookupResult(
            (*self.found, *other.found), self.foreign | other.foreign, {**self.silent, **other.silent}
        )


@dataclass(frozen=True)
class MachineInventory:
    """Everything that one observation knows of machines."""

    at: datetime
    record: ClusterRecord
    memory: Memory
    listed: Sequence[MachineState]
    """By the cluster's tags."""
    nodes: Sequence[NodeState] | None
    members: Sequence[EtcdMember] | None

    def to_look_up(self) -> tuple[str, ...]:
        """Ids of the machines that are known and not listed."""
        listed = {each.instance_id for each in self.listed}
        return tuple(sorted(instance for instance in self._known if instance not in listed))

    def machines(self, looked_up: LookupResult) -> tuple[MachineState, ...]:
        """Every machine that exists or may exist. looked_up: those of `to_look_up`."""
        there = [_completed(each, self._known) for each in (*self.listed, *looked_up.found)]
        settled = {each.instance_id for each in there} | looked_up.foreign
        doubted = ((set(looked_up.silent) & self._known.keys()) | self._alive) - settled
        return (*there, *(_remembered(each, self._known[each]) for each in sorted(doubted)))

    @cached_property
    def _known(self) -> dict[str, KnownMachine]:
        known: dict[str, KnownMachine] = {}
        for instance, fact in self._facts():
            before = known.get(instance)
            filled = {name: value for name, value in fact if value != ""}
            known[instance] = fact if before is None else before.model_copy(update=filled)
        return {instance: fact for instance, fact in known.items() if instance}

    def _facts(self) -> Iterator[tuple[str, KnownMachine]]:
        """What each source knows, the most reliable source last."""
        born, at = self.record.created, self.at
        named = set()
        for member in self.members if self.members is not None else self.memory.last_members:
            ip = address_of(member.name)
            fact = KnownMachine(role=names.ROLE_MASTER, private_ip=ip, created=born, seen=at)
            yield instance_of(member.name), fact
            named.add(instance_of(member.name))
        for each in self.record.machines:
            ip, zone = each.private_ip, each.zone_id
            fact = KnownMachine(role=each.role, zone_id=zone, private_ip=ip, created=born, seen=at)
            yield each.instance_id, fact
            named.add(each.instance_id)
        for node in self.nodes or ():
            yield instance_of(node.name), _fact_of(node, node.created or born, at)
            named.add(instance_of(node.name))
        yield from self._launched()
        for instance, machine in self.memory.machines.items():
            recent = machine.seen > at - LOOKED_FOR and not symptoms.removed_by_us(self.memory, instance)
            if recent or instance in named:
                yield instance, machine

    def _launched(self) -> Iterator[tuple[str, KnownMachine]]:
        """Machines launched by growth steps: one whose growth failed and that is not listed yet needs no
        replacement."""
        for attempt in self.memory.attempts:
            launched = attempt.step is StepKind.GROW_POOLS and attempt.subject.startswith("i-")
            recent = attempt.finished > self.at - LOOKED_FOR
            if launched and recent and not symptoms.removed_by_us(self.memory, attempt.subject):
                pool, start = attempt.group.removeprefix(pool_group("")), attempt.started
                fact = KnownMachine(role=names.ROLE_WORKER, node_pool=pool, created=start, seen=start)
                yield attempt.subject, fact

    @cached_property
    def _alive(self) -> set[str]:
        """Ids of machines whose Node or etcd member answers."""
        nodes = {instance_of(node.name) for node in self.nodes or () if self._answers(node)}
        healthy = (each for each in self.members or () if each.health is Health.HEALTHY)
        return (nodes | {instance_of(each.name) for each in healthy}) - {""}

    def _answers(self, node: NodeState) -> bool:
        if not is_alive(node, self.at) or leases.has_stopped(node, self.memory.first_seen):
            return False
        last = self.memory.last(instance_of(node.name), StepKind.DELETE_MACHINE, StepKind.SHRINK_POOL)
        if last is None or last.outcome is not Outcome.DONE or self.at - last.finished > JUST_DELETED:
            return True
        return node.lease_renewed is not None and node.lease_renewed > last.finished


def guard_step(plane: ControlPlane, decision: _Decision) -> _Decision | Wait:
    """The decision; a wait instead of a step that would harm a machine not known for certain to be the
    cluster's, or any machine on the word of an API server that answers with old data, that needs the
    bucket while that is silent, or that depends on a join while no machine can join."""
    if not isinstance(decision, Act):
        return decision
    if decision.step.traits.needs_bucket and not plane.observation.bucket_reachable:
        return Wait(
            message=f"{decision.step.value} waits: the bucket does not answer. Another installation may have "
            "taken the cluster over, and new machines get their software from the bucket",
            until=plane.at + LOOK_AGAIN,
            reason_code=Reason.BUCKET_SILENT,
        )
    if _depends_on_join(decision) and (why := why_joins_fail(plane.observation, plane.memory)):
        return Wait(
            message=f"{decision.step.value} waits until machines can join again: {why}",
            until=plane.at + LOOK_AGAIN,
            reason_code=Reason.JOINS_BROKEN,
        )
    wait = _before_harm(plane, decision) if decision.step.traits.destructive else None
    return wait or decision


def _before_harm(plane: ControlPlane, decision: Act) -> Wait | None:
    if old := _old_answer(plane):
        return Wait(
            message=f"{decision.step.value} waits: {old}",
            until=plane.at + LOOK_AGAIN,
            reason_code=Reason.API_STALE,
        )
    harmed = {decision.target.instance_id, *decision.target.instance_ids}
    found = [
        each for each in plane.observation.machines if each.instance_id in harmed and not each.is_confirmed
    ]
    if not found:
        return None
    return Wait(
        message=f"{decision.step.value} waits: {_why(plane, found)}",
        until=plane.at + LOOK_AGAIN,
        reason_code=_condition(found),
    )


def _depends_on_join(act: Act) -> bool:
    """True if it adds a machine, or gives one up for a replacement. Scaling down has no group."""
    return act.step in _JOINS or (act.step.traits.replaces and bool(act.group))


def _old_answer(plane: ControlPlane) -> str:
    """How the API server shows that its answers are old; empty when it does not.

    Every kubelet renews its lease every 10 s, and a Node whose kubelet does not is soon marked NotReady. So a
    Node that is Ready while no lease changes is old data. Their clocks are not compared with ours.
    """
    since = symptoms.unchanged_since(plane.memory)
    ready = any(each.is_ready for each in plane.observation.nodes or ())
    if since is None or plane.at - since < UNHEALTHY_AFTER or not ready:
        return ""
    return f"the API server answers with old data: no kubelet's lease has changed since {since:%H:%M:%S} UTC"


def wait_for_uncertain(plane: ControlPlane, machines: Sequence[MachineState]) -> Wait | None:
    """The wait for those machines that are not known for certain to be the cluster's; None when all are."""
    found = [each for each in machines if not each.is_confirmed]
    if not found:
        return None
    tagged = [_tagged_at(plane, each) for each in found if _can_be_tagged(each)]
    until = min(tagged, default=plane.at + LOOK_AGAIN)
    reason = _why(plane, found)
    if tagged:
        reason += f"; wdrip restores the tags at {until:%H:%M:%S} UTC"
    return Wait(message=reason, until=max(until, plane.at), reason_code=_condition(found))


def plan_tags(plane: ControlPlane) -> Act | Settled:
    """Restore the tags of machines that have lacked them for `RETAG_AFTER`: one role and pool at a time.
    Settled when there are none, or when it has just failed."""
    due = [
        each
        for each in plane.observation.machines
        if _can_be_tagged(each)
        and _tagged_at(plane, each) <= plane.at
        and plane.pause_until(each.instance_id, StepKind.TAG_MACHINES) is None
    ]
    if not due:
        return Settled()
    pool = due[0].node_pool
    together = [each for each in due if each.node_pool == pool][:MOST_TAGGED]
    return Act(
        step=StepKind.TAG_MACHINES,
        target=Target(node_pool=pool, instance_ids=tuple(each.instance_id for each in together)),
        reason=f"the tags of {describe_machines(together)} are missing",
        group=pool_group(pool) if pool else MASTERS,
    )


def _can_be_tagged(machine: MachineState) -> bool:
    """Whether its tags are missing but known."""
    known = machine.role == names.ROLE_MASTER or bool(machine.node_pool)
    return machine.discovery is Discovery.BY_ID and known


def _tagged_at(plane: ControlPlane, machine: MachineState) -> datetime:
    return (plane.since(symptoms.UNTAGGED, machine.instance_id) or plane.at) + RETAG_AFTER


def _condition(machines: Sequence[MachineState]) -> str:
    return (
        Reason.TAGS_MISSING
        if all(each.discovery is Discovery.BY_ID for each in machines)
        else Reason.MACHINES_UNCLEAR
    )


def _why(plane: ControlPlane, machines: Sequence[MachineState]) -> str:
    """What is wrong with machines not known for certain to be the cluster's."""
    words = []
    known = [each for each in machines if _can_be_tagged(each)]
    strange = [each for each in machines if each.discovery is Discovery.BY_ID and each not in known]
    unclear = [each for each in machines if each.discovery is Discovery.UNCLEAR]
    if known:
        words.append(
            f"the tags of {describe_machines(known)} are missing in ECS; the machines are left unchanged"
        )
    if strange:
        words.append(
            f"{describe_machines(strange)} have no wdrip tags, and their role is unknown; tag them with "
            f"{names.TAG_CLUSTER}, {names.TAG_CLUSTER_UID}, {names.TAG_ROLE} and {names.TAG_NODE_POOL}"
        )
    if unclear and plane.observation.lookup_failure:
        words.append(
            f"ECS does not list {describe_machines(unclear)}, and the lookup by id failed: "
            f"{plane.observation.lookup_failure}"
        )
    elif unclear:
        words.append(
            f"ECS does not have {describe_machines(unclear)}, but their Node or etcd member still answers; check "
            "whether the access key sees the cluster's resource group and region"
        )
    return "; ".join(words)


def _fact_of(node: NodeState, created: datetime, at: datetime) -> KnownMachine:
    role = names.ROLE_WORKER if node.node_pool else ""
    ip = address_of(node.name)
    return KnownMachine(role=role, node_pool=node.node_pool, private_ip=ip, created=created, seen=at)


def _completed(machine: MachineState, known: Mapping[str, KnownMachine]) -> MachineState:
    """The machine, with role and pool as remembered where its tags do not say, and with the address that it
    had where ECS shows none: without one, its Node and its member would belong to no machine."""
    fact = known.get(machine.instance_id)
    if fact is not None and not machine.private_ip:
        machine = machine.model_copy(update={"private_ip": fact.private_ip})
    missing = not machine.role or (machine.role == names.ROLE_WORKER and not machine.node_pool)
    if not missing and machine.is_confirmed:
        return machine
    role = machine.role or (fact.role if fact else "")
    pool = machine.node_pool or (fact.node_pool if fact and role == names.ROLE_WORKER else "")
    return machine.model_copy(update={"role": role, "node_pool": pool, "discovery": Discovery.BY_ID})


def _remembered(instance_id: str, known: KnownMachine) -> MachineState:
    return MachineState(
        instance_id=instance_id,
        private_ip=known.private_ip,
        zone_id=known.zone_id,
        role=known.role,
        node_pool=known.node_pool,
        status=UNKNOWN_STATUS,
        created=known.created,
        discovery=Discovery.UNCLEAR,
    )
