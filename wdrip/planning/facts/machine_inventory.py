"""Which machines exist, although ECS lists may lag or fail, and tags may be lost.

A machine that is known from memory, from the record, from a Node or from an etcd member, but that ECS does
not list by the cluster's tags, is looked up by id before it counts as gone:

* found: it exists. Its role and pool come from its tags or else from memory;
* found with another cluster's UID, or retired: it is gone from this cluster;
* not found: it is gone, unless its Node or its etcd member still responds. The Node of a machine that wdrip
  has just deleted does not count: it stays Ready for up to a minute;
* lookup failed: nothing is known.

A machine without its tags, or of which nothing is known, is included wherever machines are counted, and no
destructive step runs on it (`machine_guards.py`).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any

from wdrip import names
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import (
    UNKNOWN_STATUS,
    Discovery,
    MachineState,
    NodeState,
    RetiredMachine,
)
from wdrip.models.reconcile.attempt import pool_group
from wdrip.models.reconcile.machine import NEVER, KnownMachine
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases
from wdrip.planning.facts.known_machines import JUST_DELETED, was_removed_by_wdrip
from wdrip.planning.facts.topology import address_of, instance_of, is_alive

LOOKUP_PERIOD = timedelta(hours=1)
"""How long a machine known only from the memory is still looked up by id. ECS lists can lag by minutes."""


_Facts = dict[str, Any]
"""Fields of a `KnownMachine`. Few are ever used, so no model is built for each source and machine."""


@dataclass(frozen=True)
class LookupResult:
    """The result of looking up machines by id. A machine that is in no field does not exist."""

    found: tuple[MachineState, ...] = ()
    """The machines that exist. Role and pool come from their tags, and are empty if the tags are missing."""
    foreign: frozenset[str] = frozenset()
    """Ids of machines that have another cluster's UID, or that a recovery is building or has retired."""
    failed: Mapping[str, str] = field(default_factory=dict)
    """The error for each instance id that could not be looked up."""
    retired: tuple[RetiredMachine, ...] = ()
    """The machines in `foreign` that this cluster has retired."""

    def merge(self, other: "LookupResult") -> "LookupResult":
        retired = {machine.instance_id: machine for machine in (*self.retired, *other.retired)}
        return LookupResult(
            (*self.found, *other.found),
            self.foreign | other.foreign,
            {**self.failed, **other.failed},
            tuple(retired.values()),
        )


@dataclass(frozen=True)
class MachineInventory:
    """Everything that one observation knows about machines."""

    at: datetime
    record: ClusterRecord
    memory: Memory
    listed: Sequence[MachineState]
    """The machines that ECS lists by the cluster's tags."""
    nodes: Sequence[NodeState] | None
    members: Sequence[EtcdMember] | None

    def unlisted_ids(self) -> tuple[str, ...]:
        return tuple(sorted(self._known.keys() - {machine.instance_id for machine in self.listed}))

    def machines(self, looked_up: LookupResult) -> tuple[MachineState, ...]:
        """Return every machine that exists or may exist. looked_up: the result for `unlisted_ids`."""
        existing = [_fill_in(machine, self._known) for machine in (*self.listed, *looked_up.found)]
        resolved = {machine.instance_id for machine in existing} | looked_up.foreign
        failed_lookups = set(looked_up.failed) & self._known.keys()
        # A machine that ECS did not return may exist if its lookup failed, or its Node or member responds.
        uncertain = (failed_lookups | self._responding_ids) - resolved
        return (*existing, *(_uncertain_machine(id_, self._known[id_]) for id_ in sorted(uncertain)))

    @cached_property
    def _known(self) -> dict[str, _Facts]:
        """The facts about each known machine by instance id, merged from all sources."""
        known: dict[str, _Facts] = {}
        for instance, facts in self._list_known_facts():
            known.setdefault(instance, {}).update({name: value for name, value in facts.items() if value})
        # A Node or member that wdrip did not name has an empty instance id.
        return {instance: facts for instance, facts in known.items() if instance}

    def _list_known_facts(self) -> Iterator[tuple[str, _Facts]]:
        """Yield (instance id, facts) from etcd's members, the record, Nodes, recent launches and the memory.

        A machine can appear several times. The later sources are the more reliable ones.
        """
        # For machines known from etcd or the record, the cluster's creation time stands in for their own.
        times = {"created": self.record.created, "seen": self.at}
        referenced = set()
        for member in self.members if self.members is not None else self.memory.last_members:
            instance, ip = instance_of(member.name), address_of(member.name)
            yield instance, {"role": names.ROLE_MASTER, "private_ip": ip, **times}
            referenced.add(instance)
        for recorded in self.record.machines:
            ip, zone = recorded.private_ip, recorded.zone_id
            yield recorded.instance_id, {"role": recorded.role, "zone_id": zone, "private_ip": ip, **times}
            referenced.add(recorded.instance_id)
        for node in self.nodes or ():
            yield instance_of(node.name), _facts_of_node(node, node.created or self.record.created, self.at)
            referenced.add(instance_of(node.name))
        yield from self._list_launched()
        # A remembered machine matters if it may still exist, or if etcd, the record or a Node refers to it.
        for instance, machine in self.memory.machines.items():
            recent = machine.seen > self.at - LOOKUP_PERIOD
            may_exist = recent and not machine.steps.removed
            if machine.seen != NEVER and (may_exist or instance in referenced):
                yield instance, vars(machine)

    def _list_launched(self) -> Iterator[tuple[str, _Facts]]:
        """Yield the machines that were launched recently, even in a step that failed. ECS may not list
        them yet, and they must not be launched a second time."""
        for attempt in self.memory.attempts:
            if attempt.finished <= self.at - LOOKUP_PERIOD:
                continue
            ids, facts = attempt.launched, {"role": names.ROLE_MASTER, "zone_id": attempt.subject}
            if attempt.step is StepKind.GROW_POOLS and attempt.is_about_machine:
                pool = attempt.group.removeprefix(pool_group(""))
                ids, facts = (attempt.subject,), {"role": names.ROLE_WORKER, "node_pool": pool}
            for instance in ids:
                if not was_removed_by_wdrip(self.memory, instance):
                    yield instance, {**facts, "created": attempt.started, "seen": attempt.started}

    @cached_property
    def _responding_ids(self) -> set[str]:
        """Ids of machines whose Node or etcd member responds."""
        nodes = {instance_of(node.name) for node in self.nodes or () if self._node_responds(node)}
        healthy = (member for member in self.members or () if member.health is Health.HEALTHY)
        return (nodes | {instance_of(member.name) for member in healthy}) - {""}

    def _node_responds(self, node: NodeState) -> bool:
        """True if the Node is alive. After wdrip deletes its machine, only a later lease renewal counts."""
        first_seen = self.memory.first_seen
        if leases.has_stopped(node, first_seen) or not is_alive(
            leases.correct_renewal(node, first_seen), self.at
        ):
            return False
        removed = self.memory.machine(instance_of(node.name)).steps.removed
        if removed is None or self.at - removed > JUST_DELETED:
            return True
        return node.lease_renewed is not None and node.lease_renewed > removed


def _facts_of_node(node: NodeState, created: datetime, at: datetime) -> _Facts:
    role = names.ROLE_WORKER if node.node_pool else ""
    ip = address_of(node.name)
    return {"role": role, "node_pool": node.node_pool, "private_ip": ip, "created": created, "seen": at}


def _fill_in(machine: MachineState, known: Mapping[str, _Facts]) -> MachineState:
    """Fill in role, pool, address and spec from known facts where ECS lacks them. Without an address, the
    machine's Node and etcd member would look orphaned."""
    facts = known.get(machine.instance_id, {})
    if facts and not machine.private_ip:
        machine = machine.model_copy(update={"private_ip": facts.get("private_ip", "")})
    if facts.get("spec") and not machine.spec:
        machine = machine.model_copy(update={"spec": facts["spec"], "lost_spec": True})
    if facts.get("data_disks") and not machine.data_disks:
        machine = machine.model_copy(update={"data_disks": facts["data_disks"], "lost_data_disks": True})
    lacks_role_or_pool = not machine.role or (machine.role == names.ROLE_WORKER and not machine.node_pool)
    if not lacks_role_or_pool and machine.is_confirmed:
        return machine
    # The machine has lost ECS tags. `Discovery.BY_ID` tells the planner to restore them.
    role = machine.role or facts.get("role", "")
    pool = machine.node_pool or (facts.get("node_pool", "") if role == names.ROLE_WORKER else "")
    return machine.model_copy(update={"role": role, "node_pool": pool, "discovery": Discovery.BY_ID})


def _uncertain_machine(instance_id: str, facts: _Facts) -> MachineState:
    """Build a placeholder for a machine that may still exist, although ECS did not return it."""
    known = KnownMachine(**facts)
    return MachineState(
        instance_id=instance_id,
        private_ip=known.private_ip,
        zone_id=known.zone_id,
        role=known.role,
        node_pool=known.node_pool,
        data_disks=known.data_disks,
        status=UNKNOWN_STATUS,
        created=known.created,
        spec=known.spec,
        spot=known.spot,
        lock=names.LOCK_RECLAIMED if known.reclaim else "",
        discovery=Discovery.UNCLEAR,
    )
