"""A cluster in memory: machines, etcd, Nodes and wdrip's own objects, and what an observation shows.

It is as strict as the real one: `broken_rules` holds what must never happen, such as a lost quorum.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count
from threading import Condition
from typing import Any

from tests.world.credentials import FIRST_TRUST, Interruption
from tests.world.machines import NEWEST, ZONES, Host, Machines, Member, Node
from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.change_state.rotation import Trust
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.observation.cluster import (
    LEADER_LEASES,
    ClusterObservation,
    CrdState,
    Discovery,
    MachineState,
    MasterSetState,
    NodePoolState,
    NodeState,
    Observed,
)
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import describe_quorum, has_quorum
from wdrip.planning.facts.etcd_health import confirmed_members
from wdrip.planning.facts.machine_inventory import LookupResult, MachineInventory


@dataclass(frozen=True)
class ApiAnswer:
    """What the API server returns in one observation."""

    nodes: tuple[NodeState, ...]
    master_set: MasterSetState | None
    pools: tuple[NodePoolState, ...]
    crds: tuple[CrdState, ...]
    objects: StoredObjects | None
    terminating_pools: tuple[StoredObject, ...]
    ready_api_servers: frozenset[str]
    leaders: dict[str, datetime | None]


@dataclass
class SimulatedCluster(Machines):
    """One cluster. Everything that changes it holds `changed` and notifies it."""

    master_set: MasterSetState | None = None
    pools: dict[str, NodePoolState] = field(default_factory=dict)
    definitions: dict[str, CrdState] = field(default_factory=dict)
    """By name; one that is gone is not in it."""
    backends: tuple[str, ...] = ()
    backups: int = 0
    broken_rules: list[str] = field(default_factory=list)
    changed: Condition = field(default_factory=Condition)
    fenced: set[str] = field(default_factory=set)
    """Instance ids of masters whose API server a recovery has stopped."""
    untagged: set[str] = field(default_factory=set)
    """Instance ids of machines that have lost their tags."""
    unseen: set[str] = field(default_factory=set)
    """Instance ids of machines that ECS does not show, neither by tag nor by id."""
    without_address: set[str] = field(default_factory=set)
    """Instance ids of machines that ECS lists without their address."""
    lookup_failure: str = ""
    """Why ECS does not answer when machines are looked up by id; empty when it does."""
    stack_failed: str = ""
    """The stack's status when an update ended halfway."""
    in_stock: bool = True
    """Whether the cloud has machines to start."""
    leaders_renewed: datetime | None = None
    """When controller manager and scheduler last renewed their leases, as far as anybody has observed."""
    join_problem: str = ""
    """What is damaged of the objects that `kubeadm join` reads; every join fails meanwhile."""
    joinable: str = ""
    """The digest of the software that kubeadm-config names, which a joining master needs; empty: any."""
    bad_specs: dict[str, StepKind] = field(default_factory=dict)
    """The step that always fails on a machine, by a master's spec or by either part of a worker node's."""
    ticked: datetime = datetime(2000, 1, 1, tzinfo=UTC)
    """When a test last called `tick`."""
    bundle: Trust = field(default_factory=lambda: FIRST_TRUST)
    """The credentials in the bucket, with which machines join."""
    published: Trust = field(default_factory=lambda: FIRST_TRUST)
    """The credentials in the cluster's objects and add-ons."""
    interruptions: list[Interruption | None] = field(default_factory=list)
    """Where the next updates of a machine's credentials fail; None: that one does not."""

    def __post_init__(self) -> None:
        self._numbers = count(1)
        self._uids = count(1)
        self._make_definitions()
        self._origin = self._since = datetime.now(UTC)
        self._speed = 1.0
        self._jump = timedelta()
        self._former: tuple[dict[str, Member], dict[str, Node], str] | None = None

    # --- how it begins --------------------------------------------------------------------------

    def start_masters(self, masters: int) -> None:
        """Add healthy masters, spread over the zones and a day old, and declare them in the MasterSet."""
        with self.changed:
            for host in self._start("master", masters, names.ROLE_MASTER):
                self._add_member(host, learner=False, leader=not self.members, revision=NEWEST)
            self.scale(masters)
            self.set_backends([master.id for master in self.masters()])

    def start_workers(self, pool: str, workers: int) -> list[Host]:
        """Add healthy workers, spread over the zones and a day old, and declare them in a NodePool."""
        with self.changed:
            self.apply_pool(pool, workers)
            return list(self._start(f"{pool}-", workers, names.ROLE_WORKER, pool))

    def add_masters(self, amount: int) -> None:
        """Add healthy masters that were started just now, and declare them in the MasterSet."""
        with self.changed:
            for number in range(amount):
                host = self.add_host(f"added-master{number}", ZONES[0])
                self._add_member(host, learner=False, leader=False, revision=NEWEST)
                self.nodes[host.node_name] = Node(ready=True)
            self.master_set = MasterSetState(replicas=len(self.masters()), generation=1)

    def add_workers(self, pool: str, amount: int) -> None:
        """Add a NodePool with healthy workers that were started just now."""
        with self.changed:
            self.apply_pool(pool, amount)
            for number in range(amount):
                host = self.add_host(f"added-{pool}{number}", ZONES[0], names.ROLE_WORKER, pool)
                self.nodes[host.node_name] = Node(ready=True)

    def _start(self, token: str, amount: int, role: str, pool: str = "") -> Iterator[Host]:
        for number in range(amount):
            host = self.add_host(f"{token}{number}", ZONES[number % len(ZONES)], role, pool)
            host.created -= timedelta(days=1) - timedelta(minutes=number)
            self.nodes[host.node_name] = Node(ready=True, created=host.created)
            yield host

    # --- what users do --------------------------------------------------------------------------

    def scale(self, replicas: int) -> None:
        """`kubectl scale masterset`."""
        with self.changed:
            generation = self.master_set.generation + 1 if self.master_set else 1
            self.master_set = MasterSetState(replicas=replicas, generation=generation)
            self.changed.notify_all()

    def apply_pool(self, name: str, desired: int, deleting: bool = False) -> None:
        """`kubectl apply` of a NodePool, or `kubectl delete`."""
        with self.changed:
            before = self.pools.get(name)
            self.pools[name] = NodePoolState(
                name=name,
                generation=before.generation + 1 if before else 1,
                desired=desired,
                deleting=deleting,
                spec=NodePoolSpec.read({"infra": {"desiredCapacity": desired}}),
            )
            self.changed.notify_all()

    def delete_crds(self, *names: str) -> None:
        """`kubectl delete crd`: the objects go with it, pools as soon as their finalizers are off."""
        with self.changed:
            for name in names:
                self.definitions[name] = self.definitions[name].model_copy(update={"terminating": True})
            if MASTER_SET_CRD in names:
                self.master_set = None
            if NODE_POOL_CRD in names:
                for pool in self.pools.values():
                    self.pools[pool.name] = pool.model_copy(
                        update={"deleting": True, "generation": pool.generation + 1}
                    )
            self._end_definitions()
            self.changed.notify_all()

    def lose_crds(self) -> None:
        """An API server that never knew the kinds."""
        with self.changed:
            self.definitions, self.pools, self.master_set = {}, {}, None
            self.changed.notify_all()

    def recreate_crds(self) -> None:
        """`kubectl apply` of the CRDs, without their objects."""
        with self.changed:
            self._make_definitions()
            self.changed.notify_all()

    def restore_objects(self, replicas: int, pools: Mapping[str, int]) -> None:
        """What the API server returns is what a backup contains."""
        with self.changed:
            self.pools = {}
            self.scale(replicas)
            for name, desired in pools.items():
                self.apply_pool(name, desired)

    def find_again(self, host: Host) -> None:
        """A machine that was lost is back, with its data."""
        with self.changed:
            self.hosts[host.id] = host
            self.changed.notify_all()

    def break_machine(self, instance_id: str) -> None:
        """Its kubelet and its etcd answer no more."""
        with self.changed:
            host = self.hosts[instance_id]
            host.fault = StepKind.RESTART_SERVICES
            self.nodes[host.node_name].ready = False
            self.nodes[host.node_name].changed = self.now()
            self.changed.notify_all()

    def hang(self, instance_id: str) -> None:
        """Nothing on the machine runs on, and the cloud says that it is Running."""
        with self.changed:
            self.hosts[instance_id].hung = True
            self.break_machine(instance_id)

    def set_unreachable(self, unreachable: bool = True) -> None:
        """Make the API server and Cloud Assistant of a healthy cluster unreachable, or reachable again."""
        with self.changed:
            self.api_up = self.assistant_up = not unreachable
            self.changed.notify_all()

    def lose(self, instance_id: str) -> None:
        """The machine is gone, with its data and without a word."""
        with self.changed:
            self._release(instance_id)

    def untag(self, instance_ids: Iterable[str]) -> None:
        """Remove all tags from the machines."""
        with self.changed:
            self.untagged.update(instance_ids)
            self.changed.notify_all()

    def tag(self, instance_ids: Iterable[str]) -> None:
        """They have their tags again."""
        with self.changed:
            self.untagged.difference_update(instance_ids)
            self.changed.notify_all()

    def hurry(self, speed: float) -> None:
        """Let the cluster's clock run faster from now on."""
        with self.changed:
            self._origin, self._since, self._speed = self.now(), datetime.now(UTC), speed

    def fast_forward(self, seconds: float) -> None:
        """From now on, advance the cluster's clock by this much after each observation."""
        with self.changed:
            self._jump = timedelta(seconds=seconds)

    def stop_clock(self, at: datetime) -> None:
        """Let it be that time, until `advance`."""
        with self.changed:
            self._origin, self._speed = at, 0.0

    def advance(self, time: timedelta) -> None:
        """Let so much time pass at once."""
        with self.changed:
            self._origin += time

    def reset_clock(self) -> None:
        """Return the clock to real time. Nothing may have stored a later time."""
        with self.changed:
            self._origin = self._since = datetime.now(UTC)
            self._speed, self._jump = 1.0, timedelta()

    def tick(self) -> None:
        """End every watch that has been scheduled, even if it has not started yet."""
        with self.changed:
            self.ticked = datetime.now(UTC)
            self.changed.notify_all()

    # --- what is there --------------------------------------------------------------------------

    def now(self) -> datetime:
        """By the cluster's own clock."""
        return self._origin + (datetime.now(UTC) - self._since) * self._speed

    def voting(self) -> int:
        """How many members vote."""
        return len(self.voters())

    def seen(self) -> dict[str, str]:
        """What a watch compares."""
        with self.changed:
            found = {f"nodes/{name}": str(node.ready) for name, node in self.nodes.items()}
            found |= {f"nodepools/{pool.name}": str(pool.generation) for pool in self.pools.values()}
            if self.master_set:
                found["mastersets/masterset"] = str(self.master_set.generation)
            return found

    def objects(self, cluster_uid: str) -> StoredObjects | None:
        """MasterSet and NodePools as the API server gives them."""
        with self.changed:
            well = len(self.definitions) == 2 and not any(
                definition.terminating for definition in self.definitions.values()
            )
            if self.master_set is None or not well:
                return None
            return StoredObjects.of(
                cluster_uid,
                self.now(),
                {"metadata": {"name": "masterset"}, "spec": {"replicas": self.master_set.replicas}},
                list(map(_as_json, self.pools.values())),
                {definition.name: definition.uid for definition in self.definitions.values()},
            )

    def observed(self, record: ClusterRecord, memory: Memory) -> Observed:
        """Observe once. Whatever takes time advances one step with each observation."""
        with self.changed:
            listed = self._listed()
            health, api = self._read_api(record.uid)
            at = self._worker_time()
            confirmed = self._confirmed(memory, at, listed, api) if api else None
            members, heard = (confirmed, ()) if confirmed else self._report_members()
            sightings = MachineInventory(
                at=at,
                record=record,
                memory=memory,
                listed=listed,
                nodes=api.nodes if api else None,
                members=members,
            )
            looked_up = self._looked_up(sightings.unlisted_ids())
            observation = ClusterObservation(
                at=sightings.at,
                api=health,
                machines=sightings.machines(looked_up),
                nodes=sightings.nodes,
                members=members,
                members_read=confirmed is None,
                responding_masters=heard,
                commands_refused=self.commands_refused,
                bucket_reachable=self.bucket_up,
                lookup_failure="; ".join(sorted(set(looked_up.failed.values()))),
                master_set=api.master_set if api else None,
                node_pools=api.pools if api else None,
                crds=api.crds if api else None,
                backends=self._seen_backends(),
                stack_failed=self.stack_failed,
                leaders=api.leaders if api else None,
                join_problem=self.join_problem if api else "",
            )
            self._time_passes()
        zones = record.config.iaas.all_zones
        return Observed(
            observation=observation,
            vswitch_ids={zone: f"vsw-{zone}" for zone in zones},
            objects=api.objects if api else None,
            terminating_pools=api.terminating_pools if api else (),
        )

    # What each source answers.

    def _worker_time(self) -> datetime:
        """Return the time by the clock of the worker that observes."""
        return self.now()

    def _confirmed(
        self, memory: Memory, at: datetime, listed: Sequence[MachineState], api: ApiAnswer
    ) -> tuple[EtcdMember, ...] | None:
        return confirmed_members(memory, at, listed, api.nodes, api.master_set, api.ready_api_servers)

    def _report_members(self) -> tuple[tuple[EtcdMember, ...] | None, tuple[str, ...]]:
        """etcd's members as its masters list them, and which masters answered."""
        heard = self.heard()
        listed = bool(heard) and any(map(self.is_well, self.members.values()))
        return self.seen_members() if listed else None, heard

    def _read_api(self, cluster_uid: str) -> tuple[Health, ApiAnswer | None]:
        if not self.serves():
            return Health.UNHEALTHY, None
        pools_end = NODE_POOL_CRD in self.definitions and (self.definitions[NODE_POOL_CRD].terminating)
        if leader := self.leading_master():
            self.leaders_renewed = self.now() + leader.ahead
        return Health.HEALTHY, ApiAnswer(
            leaders=dict.fromkeys(LEADER_LEASES, self.leaders_renewed),
            nodes=self.seen_nodes(),
            master_set=self.master_set,
            pools=tuple(self.pools.values()),
            crds=self._seen_definitions(),
            objects=self.objects(cluster_uid),
            terminating_pools=tuple(
                StoredObject.of(_as_json(pool)) for pool in self.pools.values() if pools_end
            ),
            ready_api_servers=frozenset(voter.name for voter in self.voters() if self.is_well(voter)),
        )

    def serves(self) -> bool:
        """Whether a master behind the load balancer answers wdrip.

        An API server needs its own etcd, and outlives a kubelet that has failed.
        """
        behind = (self.member_of(self.hosts[backend]) for backend in self.backends if backend in self.hosts)
        able = any(item is not None and self.is_well(item) and not item.learner for item in behind)
        return self.api_up and able and self.is_quorate()

    def _seen_backends(self) -> tuple[str, ...] | None:
        return self.backends

    def _listed(self) -> tuple[MachineState, ...]:
        hidden = self.untagged | self.unseen
        return tuple(
            each.state.model_copy(update={"private_ip": ""}) if key in self.without_address else each.state
            for key, each in self.hosts.items()
            if _has_role(each) and key not in hidden
        )

    def _looked_up(self, instance_ids: Iterable[str]) -> LookupResult:
        if self.lookup_failure:
            return LookupResult(failed=dict.fromkeys(instance_ids, self.lookup_failure))
        found = [self.hosts[item] for item in instance_ids if item in self.hosts and item not in self.unseen]
        return LookupResult(
            found=tuple(
                _without_tags(item.state) if item.id in self.untagged else item.state
                for item in found
                if _has_role(item)
            ),
            foreign=frozenset(item.id for item in found if not _has_role(item)),
        )

    def _seen_definitions(self) -> tuple[CrdState, ...]:
        names = (MASTER_SET_CRD, NODE_POOL_CRD)
        return tuple(self.definitions.get(name, CrdState(name=name)) for name in names)

    def _make_definitions(self) -> None:
        for name in (MASTER_SET_CRD, NODE_POOL_CRD):
            self.definitions.setdefault(name, CrdState(name=name, uid=f"uid-{next(self._uids)}"))

    def _end_definitions(self) -> None:
        held = {NODE_POOL_CRD} if self.pools else set()
        self.definitions = {
            name: each for name, each in self.definitions.items() if not each.terminating or name in held
        }

    def _time_passes(self) -> None:
        self._origin += self._jump
        for host in self.hosts.values():
            node = self.nodes.get(host.node_name)
            if node and host.kubelet_works and not node.ready:
                node.ready, node.changed = True, self.now()
        for member in self.members.values():
            member.revision = min(member.revision + NEWEST // 2, NEWEST)

    def define(self) -> None:
        """The default objects, once."""
        with self.changed:
            if self.master_set is None:
                self.scale(1)
                self.apply_pool("default-nodepool", 0)

    # --- what wdrip does ------------------------------------------------------------------------

    def restore_definitions(self, kept: StoredObjects) -> None:
        """Remove the finalizers, then recreate the CRDs and their objects."""
        with self.changed:
            ending = self.definitions.get(NODE_POOL_CRD)
            if ending is not None and ending.terminating:
                self.pools = {}
            self._end_definitions()
            self._make_definitions()
            if self.master_set is None:
                self.scale(kept.master_set.spec["replicas"])
            for pool in kept.node_pools:
                if pool.name not in self.pools:
                    desired = pool.spec["infra"]["desiredCapacity"]
                    self.apply_pool(pool.name, desired, deleting=pool.name in kept.deleted)

    def add_host(self, token: str, zone: str, role: str = names.ROLE_MASTER, node_pool: str = "") -> Host:
        """Start a machine; the same token gives the same machine."""
        with self.changed:
            known = next((host for host in self.hosts.values() if host.token == token), None)
            if known:
                return known
            number = next(self._numbers)
            host = Host(f"i-{role}{number}", f"192.168.0.{number}", zone, self.now(), role=role)
            host.node_pool, host.token, host.trust = node_pool, token, self.bundle
            self.hosts[host.id] = host
            return host

    def adopt(self, machine: MachineRecord) -> Host:
        """A machine that was started."""
        with self.changed:
            host = Host(machine.instance_id, machine.private_ip, machine.zone_id, self.now(), machine.role)
            host.trust = self.bundle
            self.hosts[host.id] = host
            return host

    def found(self, instance_id: str) -> None:
        """Make the machine a cluster of one."""
        with self.changed:
            host = self.hosts[instance_id]
            if self.members:
                return
            self._add_member(host, learner=False, leader=True, revision=NEWEST)
            self.nodes[host.node_name] = Node(ready=True)

    def reborn(self, instance_id: str) -> None:
        """Everybody is led to a restored cluster of one, which knows the workers that are there."""
        with self.changed:
            workers = [host for host in self.hosts.values() if host.role == names.ROLE_WORKER]
            self._former = (self.members, self.nodes, self.leader)
            self.members = {}
            self.nodes = {worker.node_name: Node(ready=True) for worker in workers}
            self.found(instance_id)
            self.changed.notify_all()

    def switch_back_to_old(self) -> None:
        """Everybody is led back."""
        with self.changed:
            self.members, self.nodes, self.leader = self._former or (self.members, self.nodes, self.leader)
            self._former = None
            self.changed.notify_all()

    def add_learner(self, instance_id: str) -> None:
        """Let the machine's etcd join."""
        with self.changed:
            if self._member_on(instance_id):
                return
            self._rule(not any(member.learner for member in self.members.values()), "one learner at a time")
            self._add_member(self.hosts[instance_id], learner=True, leader=False, revision=0)

    def announce(self, host: Host) -> Member:
        """Add the machine as a learner that has not started."""
        with self.changed:
            id_ = self._add_member(host, learner=True, leader=False, revision=0)
            self.members[id_].name = ""
            return self.members[id_]

    def promote(self, instance_id: str) -> str:
        """Let the learner vote; returns why not, when etcd rejects it."""
        with self.changed:
            member = self._member_on(instance_id)
            if member is None or member.revision < NEWEST * 0.9:
                return "the learner is not in sync with the leader"
            member.learner = False
            self._rule_of_quorum(f"promoting {instance_id}")
            return ""

    def remove_member(self, member_id: str) -> None:
        """Take a member out of etcd."""
        with self.changed:
            self.members.pop(member_id, None)
            self._rule_of_quorum(f"removing {member_id}")

    def lead(self, member_id: str) -> None:
        """Give etcd's leadership to this member."""
        with self.changed:
            self.leader = member_id

    def add_node(self, instance_id: str, ready: bool = False) -> None:
        """A kubelet registers its Node."""
        with self.changed:
            self.hosts[instance_id].awaits_join = False
            self.nodes.setdefault(self.hosts[instance_id].node_name, Node(ready=ready, created=self.now()))
            self.changed.notify_all()

    def cordon(self, node_name: str, unschedulable: bool) -> None:
        """Cordon or uncordon."""
        with self.changed:
            if node_name in self.nodes:
                self.nodes[node_name].unschedulable = unschedulable

    def delete_node(self, node_name: str) -> None:
        """Delete the Node."""
        with self.changed:
            self.nodes.pop(node_name, None)
            self.changed.notify_all()

    def delete_host(self, instance_id: str) -> None:
        """Release the machine."""
        with self.changed:
            member = self._member_on(instance_id)
            self._rule(instance_id not in self.untagged, f"{instance_id} has its tags when it is deleted")
            self._rule(member is None or member.learner, f"{instance_id} leaves etcd before it is deleted")
            self._rule(instance_id not in self.backends, f"{instance_id} gets no request when it is deleted")
            self._release(instance_id)

    def _release(self, instance_id: str) -> None:
        host = self.hosts.pop(instance_id, None)
        if host and host.node_name in self.nodes:
            self.nodes[host.node_name].ready = False
        self.changed.notify_all()

    def set_backends(self, instance_ids: Sequence[str]) -> None:
        """The masters behind the load balancer."""
        with self.changed:
            self._rule(bool(instance_ids), "a machine is behind the load balancer")
            self.backends = tuple(instance_ids)

    def back_up(self) -> None:
        """Take a backup."""
        with self.changed:
            self.backups += 1

    def _add_member(self, host: Host, learner: bool, leader: bool, revision: int) -> str:
        id_ = f"{next(self._numbers):x}"
        self.members[id_] = Member(id_, host.ip, host.node_name, learner=learner, revision=revision)
        if leader:
            self.leader = id_
        return id_

    def _member_on(self, instance_id: str) -> Member | None:
        host = self.hosts.get(instance_id)
        return self.member_of(host) if host else None

    def _rule_of_quorum(self, doing: str) -> None:
        members = self.seen_members()
        self._rule(has_quorum(members), f"quorum stands after {doing}: {describe_quorum(members)}")

    def _rule(self, kept: bool, rule: str) -> None:
        if not kept:
            self.broken_rules.append(rule)


def _without_tags(machine: MachineState) -> MachineState:
    return machine.model_copy(update={"role": "", "node_pool": "", "spec": "", "discovery": Discovery.BY_ID})


def _has_role(host: Host) -> bool:
    return host.role in (names.ROLE_MASTER, names.ROLE_WORKER)


def _as_json(pool: NodePoolState) -> dict[str, Any]:
    metadata = {"name": pool.name, **({"deletionTimestamp": "a moment ago"} if pool.deleting else {})}
    return {"metadata": metadata, "spec": pool.spec.model_dump(mode="json", exclude_defaults=True)}
