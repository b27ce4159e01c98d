"""Updating the memory from an observation: which symptoms exist since when, and which machines are known."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from hashlib import sha256
from types import MappingProxyType

from wdrip import names
from wdrip.models.observation.cluster import ClusterObservation, Discovery, MachineState, NodePoolState
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import RETENTION, KnownMachine, Memory, Outcome, PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.consistency import comparisons, last_comparison
from wdrip.planning.healing import leases
from wdrip.planning.topology import (
    belongs,
    is_well,
    members_without_machine,
    nodes_by_name,
    nodes_without_machine,
)

API_DOWN = "api-away"
STOPPED = "stopped"
UNREADY = "unready"
NODE_MISSING = "node-missing"
MEMBER_ILL = "member-ill"
LEARNER = "learner"
MEMBER_WITHOUT_MACHINE = "member-without-machine"
NODE_WITHOUT_MACHINE = "node-without-machine"
GONE = "gone"
"""A machine that had a Node no longer exists, and wdrip did not delete it."""
UNTAGGED = "untagged"
DEFINITION_MISSING = "definition-missing"
API_UNLISTED = "api-unlisted"
"""A master's API server is missing from the Endpoints of the Service `kubernetes`, which list another one."""
JOINS_DAMAGED = "joins-damaged"
"""Makes the next observation read the objects that joins need, too."""
API_AS_OF = leases.API_AS_OF

JOIN_DEADLINE = timedelta(minutes=10)
"""From the start of a machine to its Ready Node; 90 s is usual. Cluster API allows a node the same time."""

_CLOCKS = timedelta(minutes=1)
"""What is remembered of a time that is further ahead is from a clock that was wrong."""

MOST_ABSENT = 200
"""Machines that are remembered in addition to those that exist."""


def symptom(kind: str, subject: str = "") -> str:
    """The key of a symptom in `Memory.first_seen`."""
    return f"{kind}/{subject}"


def since(memory: Memory, kind: str, subject: str = "") -> datetime | None:
    """Since when the subject has shown the symptom; None when the last look did not show it."""
    return memory.first_seen.get(symptom(kind, subject))


def unchanged_since(memory: Memory) -> datetime | None:
    """Since when the API server has shown the same leases; None when nothing is wrong, or it shows none."""
    return leases.unchanged_since(memory.first_seen)


def refresh_memory(
    memory: Memory,
    observation: ClusterObservation,
    pools: Mapping[str, PoolObservation] = MappingProxyType({}),
) -> Memory:
    """The memory after one more observation. Call it before every decision.

    What it has of a later time was written while a clock was wrong, and would hold up everything until then:
    waiting starts again.

    outlooks: of the pools that this observation could read, by name.

    A symptom that this observation does not show is forgotten, also when its source could not be read: once
    the API server is back, waiting starts again, since its Nodes need a moment to recover as well.
    """
    memory = _without_future(memory, observation.at)
    machines = _machines(memory, observation)
    joined = _joined(memory, observation, machines)
    first_seen = _first_seen(memory, observation, machines, joined)
    different, compared = last_comparison(memory, observation.members or ())
    failed = memory.comparison_failed
    if observation.different_members is not None:
        different, compared, failed = observation.different_members, observation.at, False
    elif observation.comparison_failed:
        compared, failed = observation.at, True
    return memory.at(observation.at).model_copy(
        update={
            "machines": machines,
            "joined": joined,
            "first_seen": first_seen,
            "unelected": leases.unelected(memory, first_seen, observation),
            "last_members": observation.members or memory.last_members,
            "members_read": _members_read(memory, observation),
            "split": bool(observation.split) or (memory.split and not _is_one_cluster(observation)),
            "different_members": different,
            "data_compared": compared,
            "comparison_failed": failed,
            "comparisons": comparisons(memory, observation),
            "certificates": {
                machine: each
                for machine, each in {**memory.certificates, **observation.certificates}.items()
                if machine in machines and machines[machine].seen == observation.at
            },
            "addons": memory.addons
            if observation.addons is None
            else {each: each in observation.addons for each in sorted({*memory.addons, *observation.addons})},
            "pools": _pools(memory, observation, pools),
        }
    )


def _first_seen(
    memory: Memory,
    observation: ClusterObservation,
    machines: Mapping[str, KnownMachine],
    joined: Sequence[str],
) -> dict[str, datetime]:
    def dated(keys: Iterable[str]) -> dict[str, datetime]:
        return {key: memory.first_seen.get(key, observation.at) for key in sorted(set(keys))}

    seen, as_of = list(leases.lease_symptoms(observation)), _as_of(observation)
    marked = leases.mark_stopped(observation, dated([*seen, *as_of]))
    seen += [*_symptoms(marked, frozenset(joined)), *_of_absent(memory, observation, machines, joined)]
    return dated([*seen, *as_of] if seen or _is_without_node(observation) else seen)


def _members_read(memory: Memory, observation: ClusterObservation) -> datetime | None:
    if observation.split:
        # The API servers of both sides are ready, and would confirm the remembered members.
        return None
    return observation.at if observation.members and observation.members_read else memory.members_read


def _is_one_cluster(observation: ClusterObservation) -> bool:
    """Whether every master has answered and has a healthy member: a side that is silent may still exist."""
    well = [each for each in observation.members or () if each.health is Health.HEALTHY]
    return bool(well) and all(
        each.instance_id in observation.responding_masters and any(belongs(member, each) for member in well)
        for each in observation.machines
        if each.role == names.ROLE_MASTER
    )


def _without_future(memory: Memory, at: datetime) -> Memory:
    latest = at + _CLOCKS
    changes = {
        "attempts": tuple(each for each in memory.attempts if each.finished <= latest),
        "first_seen": {key: since for key, since in memory.first_seen.items() if since <= latest},
        "certificates": {key: each for key, each in memory.certificates.items() if each.read <= latest},
    }
    wrong = any(len(kept) < len(getattr(memory, name)) for name, kept in changes.items())
    return memory.model_copy(update=changes) if wrong else memory


def keep_only_workers(memory: Memory) -> Memory:
    """What a recovery in place keeps: the memory of the workers that the last observation showed.

    They keep running while etcd goes back in time: a worker whose Node is not in the backup still had a Node.
    """
    newest = max((known.seen for known in memory.machines.values()), default=None)
    workers = {
        instance: known
        for instance, known in memory.machines.items()
        if known.role == names.ROLE_WORKER and known.seen == newest and not removed_by_us(memory, instance)
    }
    return Memory(machines=workers, joined=tuple(each for each in memory.joined if each in workers))


def removed_by_us(memory: Memory, instance_id: str) -> bool:
    """Whether wdrip's last step on the machine was to remove it from the cluster."""
    last = memory.last(instance_id, StepKind.SHRINK_POOL, StepKind.DELETE_MACHINE)
    return last is not None and last.outcome is Outcome.DONE


def _machines(memory: Memory, observation: ClusterObservation) -> dict[str, KnownMachine]:
    """What is remembered of each existing machine, and for a day of each that no longer exists."""
    at = observation.at
    there = {each.instance_id: _known(each, at) for each in observation.machines}
    absent = [
        (instance, known)
        for instance, known in memory.machines.items()
        if instance not in there and known.seen > at - RETENTION
    ]
    newest = sorted(absent, key=lambda each: (each[1].seen, each[0]))[-MOST_ABSENT:]
    return {**dict(newest), **there}


def _pools(
    memory: Memory, observation: ClusterObservation, pools: Mapping[str, PoolObservation]
) -> dict[str, PoolMemory] | None:
    """What is remembered of each pool; unchanged while pools or Nodes cannot be read."""
    if observation.node_pools is None or observation.nodes is None:
        return memory.pools
    before = memory.pools or {}
    return {
        pool.name: _pool(pool, pools.get(pool.name, PoolObservation()), before.get(pool.name))
        for pool in observation.node_pools
    }


def _pool(pool: NodePoolState, observed: PoolObservation, before: PoolMemory | None) -> PoolMemory:
    # Without a verdict, e.g. while pods cannot be listed, machines that did not help must not be forgotten.
    in_vain = before.in_vain if before and before.shape == pool.spec_digest else ()
    return PoolMemory(
        generation=pool.generation,
        shape=pool.spec_digest,
        instance_type=observed.instance_type,
        gpus=observed.gpus,
        refusal=observed.refusal,
        measured=observed.measured,
        changed=observed.changed,
        opened=observed.opened,
        under_used_since=observed.scale.under_used_since if observed.scale else {},
        in_vain=observed.scale.in_vain if observed.scale else in_vain,
    )


def _known(machine: MachineState, at: datetime) -> KnownMachine:
    return KnownMachine(
        role=machine.role,
        node_pool=machine.node_pool,
        zone_id=machine.zone_id,
        private_ip=machine.private_ip,
        created=machine.created,
        seen=at,
    )


def _joined(
    memory: Memory, observation: ClusterObservation, machines: Mapping[str, KnownMachine]
) -> tuple[str, ...]:
    """Includes machines that do not exist now: they may come back without their Nodes. Includes workers older
    than the memory: there is no evidence that they never joined."""
    nodes = nodes_by_name(observation)
    here = {each.instance_id for each in observation.machines if each.node_name in nodes}
    older = {each.instance_id for each in observation.machines if _is_older(memory, each, observation.at)}
    return tuple(sorted(here | older | (set(memory.joined) & set(machines))))


def _is_older(memory: Memory, machine: MachineState, at: datetime) -> bool:
    """Whether it is a worker that existed, and had its time to join, before this memory began."""
    begins = not memory.machines
    launched = memory.last(machine.instance_id, StepKind.GROW_POOLS) is not None
    in_time = at < machine.created + JOIN_DEADLINE
    return begins and machine.role == names.ROLE_WORKER and not launched and not in_time


def _of_absent(
    memory: Memory,
    observation: ClusterObservation,
    machines: Mapping[str, KnownMachine],
    joined: Sequence[str],
) -> Iterator[str]:
    there = {each.instance_id for each in observation.machines}
    for instance in joined:
        if instance in machines and instance not in there and not removed_by_us(memory, instance):
            yield symptom(GONE, instance)


def _symptoms(observation: ClusterObservation, joined: frozenset[str]) -> Iterator[str]:
    if observation.api is not Health.HEALTHY:
        yield symptom(API_DOWN)
    if observation.join_problem:
        yield symptom(JOINS_DAMAGED)
    yield from _of_machines(observation, joined)
    yield from _of_members(observation)
    yield from _of_api_servers(observation)
    for node in nodes_without_machine(observation):
        yield symptom(NODE_WITHOUT_MACHINE, node.name)
    for definition in observation.crds or ():
        if not definition.uid:
            yield symptom(DEFINITION_MISSING, definition.name)


def _is_without_node(observation: ClusterObservation) -> bool:
    """Whether a running machine has no Node: it is joining, unless the API server does not show that it has
    joined."""
    nodes = nodes_by_name(observation)
    running = (each for each in observation.machines if each.status == "Running")
    return observation.nodes is not None and any(each.node_name not in nodes for each in running)


def _as_of(observation: ClusterObservation) -> list[str]:
    renewed = [f"{each.name} {each.lease_renewed}" for each in observation.nodes or () if each.lease_renewed]
    digest = sha256("; ".join(sorted(renewed)).encode()).hexdigest()[:16]
    return [symptom(API_AS_OF, digest)] if renewed else []


def _of_machines(observation: ClusterObservation, joined: frozenset[str]) -> Iterator[str]:
    nodes = nodes_by_name(observation)
    for machine in observation.machines:
        if machine.discovery is Discovery.BY_ID:
            yield symptom(UNTAGGED, machine.instance_id)
        node = nodes.get(machine.node_name)
        if machine.status == "Stopped":
            yield symptom(STOPPED, machine.instance_id)
        elif machine.status == "Running" and observation.nodes is not None:
            if node is not None and not is_well(node, observation.at):
                yield symptom(UNREADY, machine.instance_id)
            if node is None and machine.instance_id in joined:
                yield symptom(NODE_MISSING, machine.instance_id)


def _of_api_servers(observation: ClusterObservation) -> Iterator[str]:
    listed = observation.api_servers or ()
    masters = [machine for machine in observation.machines if machine.role == names.ROLE_MASTER]
    if any(machine.private_ip in listed for machine in masters):
        for machine in masters:
            if machine.private_ip not in listed:
                yield symptom(API_UNLISTED, machine.instance_id)


def _of_members(observation: ClusterObservation) -> Iterator[str]:
    for member in members_without_machine(observation):
        yield symptom(MEMBER_WITHOUT_MACHINE, member.id)
    for machine in observation.machines:
        if machine.role != names.ROLE_MASTER:
            continue
        for member in observation.members or ():
            if not belongs(member, machine):
                continue
            if member.learner:
                yield symptom(LEARNER, member.id)
            elif member.health is not Health.HEALTHY:
                yield symptom(MEMBER_ILL, machine.instance_id)
