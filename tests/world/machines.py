"""The machines of a simulated cluster, what runs on them, and what an observation shows."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum
from functools import cached_property

from tests.world.credentials import FIRST_TRUST, are_peers, can_connect
from wdrip import names
from wdrip.models.change_state.rotation import Trust
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.remediation import REMEDIATIONS

ZONES = ("cn-hangzhou-k", "cn-hangzhou-h", "cn-hangzhou-i")

NEWEST = 1000
"""Revision of every member that is in sync."""


class Load(StrEnum):
    """How much a master lacks CPU. Each degree includes the previous one, and no remediation helps."""

    HIGH = "high"
    """Its kubelet reports too late."""
    STARVED = "starved"
    """Its etcd and its API server are too slow for wdrip, but answer a patient client on the machine."""
    SILENT = "silent"
    """Its API server answers nobody."""

    def __repr__(self) -> str:
        return f"Load.{self.name}"


@dataclass
class Host:
    """A machine, and what is wrong with it."""

    id: str
    ip: str
    zone: str
    created: datetime
    role: str = names.ROLE_MASTER
    node_pool: str = ""
    status: str = "Running"
    fault: StepKind | None = None
    """The mildest remediation that repairs it; DELETE_MACHINE: none does."""
    etcd_hit: bool = True
    """Whether the fault takes etcd away, too."""
    kubelet_hit: bool = True
    """Whether the fault takes the kubelet away, too."""
    hung: bool = False
    """Nothing on it runs on, its Cloud Assistant neither, until it is rebooted."""
    cut_off: bool = False
    """Its etcd reaches no other master, and none reaches it."""
    loops: bool = False
    """It reboots in a loop, whatever is done to it: each observation finds it just started."""
    load: Load | None = None
    blank: bool = False
    """Its system disk is fresh: no kubelet runs before it has joined again."""
    awaits_join: bool = False
    """True from its launch until `kubeadm join`. A kubelet that starts before that registers no Node."""
    controllers: bool = True
    """False on a master whose manifests of controller manager and scheduler are gone."""
    ahead: timedelta = timedelta()
    """How far its clock is ahead."""
    token: str = ""
    """The client token that it was launched with."""
    minor: int = 0
    """Its minor version of Kubernetes; 0 where that plays no part."""
    spec: str = ""
    """The digest of what it was made from."""
    has_spec_tag: bool = True
    spot: bool = False
    has_notice: bool = False
    """True once ECS has announced that it reclaims the machine."""
    ends: datetime | None = None
    subscribed_until: datetime | None = None
    trust: Trust = field(default_factory=lambda: FIRST_TRUST)
    half_updated: bool = False
    """Its certificates do not match its keys. Only another update or a new disk repairs that."""
    rejected: bool = False
    """Its credentials do not work with the masters'; see `Machines.check_trust`."""
    local_data: NodeData = field(default_factory=NodeData)
    """What the commands are told about its local data."""
    released: bool = False
    """True if it has the tag that is consent to the loss of that data."""

    @cached_property
    def node_name(self) -> str:
        return names.node_name(self.ip, self.id)

    @property
    def runs(self) -> bool:
        return self.status == "Running" and not self.hung

    @property
    def works(self) -> bool:
        return self.runs and self.fault is None and not self.load and not self.rejected

    @property
    def kubelet_works(self) -> bool:
        is_broken = self.rejected or (self.fault and self.kubelet_hit)
        return self.runs and not self.blank and not self.load and not is_broken

    @property
    def etcd_works(self) -> bool:
        is_broken = self.rejected or (self.fault and self.etcd_hit)
        return self.runs and self.load in (None, Load.HIGH) and not is_broken

    @property
    def record(self) -> MachineRecord:
        """As the index has it."""
        return MachineRecord(instance_id=self.id, private_ip=self.ip, zone_id=self.zone, role=self.role)

    def cure(self, remedy: StepKind) -> None:
        """Apply a remediation."""
        self.hung = self.hung and remedy is StepKind.RESTART_SERVICES
        if self.fault in REMEDIATIONS and REMEDIATIONS.index(remedy) >= REMEDIATIONS.index(self.fault):
            self.fault = None

    @property
    def state(self) -> MachineState:
        """As ECS lists it."""
        return MachineState(
            instance_id=self.id,
            private_ip=self.ip,
            zone_id=self.zone,
            role=self.role,
            node_pool=self.node_pool,
            status=self.status,
            created=self.created,
            spot=self.spot,
            lock=names.LOCK_RECLAIMED if self.has_notice else "",
            subscribed_until=self.subscribed_until,
            spec=self.spec if self.has_spec_tag else "",
            delete_local_volumes=self.released,
        )


@dataclass
class Member:
    """A member of etcd, whatever is known of it."""

    id: str
    ip: str
    name: str = ""
    """Empty until it has started."""
    learner: bool = False
    data: bool = True
    revision: int = NEWEST


@dataclass
class Node:
    """A Node of the API."""

    ready: bool = False
    unschedulable: bool = False
    changed: datetime | None = None
    paused: bool = False
    """True if it has the annotation `wdrip/paused`."""
    created: datetime | None = None
    proxy_turn: str = ""
    credentials: str = ""


@dataclass
class Machines:
    """Machines, etcd's members and Nodes."""

    hosts: dict[str, Host] = field(default_factory=dict)
    """By instance id."""
    members: dict[str, Member] = field(default_factory=dict)
    """By id."""
    nodes: dict[str, Node] = field(default_factory=dict)
    """By name; those of machines that are gone are among them."""
    leader: str = ""
    """Id of the member that leads."""
    api_up: bool = True
    """Whether wdrip reaches the API server, if there is one that serves."""
    assistant_up: bool = True
    """Whether Cloud Assistant reaches any machine."""
    commands_refused: str = ""
    """Why the cloud passes no command on; empty: it does."""
    bucket_up: bool = True
    """Whether the bucket answers."""
    unclear: set[str] = field(default_factory=set)
    """Ids of members whose health is unknown."""

    def masters(self) -> list[Host]:
        """The machines of the masters."""
        return [host for host in self.hosts.values() if host.role == names.ROLE_MASTER]

    def voting_masters(self) -> list[Host]:
        """The machines whose members vote."""
        return [host for host in self.masters() if (own := self.member_of(host)) and not own.learner]

    def workers(self, pool: str) -> list[Host]:
        """The machines of a pool."""
        return [host for host in self.hosts.values() if host.node_pool == pool]

    def answers(self, host: Host) -> bool:
        """Whether its Cloud Assistant takes commands."""
        return self.assistant_up and not self.commands_refused and host.runs

    def check_trust(self) -> None:
        """Cut off each master that most voters reject, and each worker node that any other voter rejects."""
        voters = self.voting_masters()
        for host in self.masters():
            strangers = sum(not are_peers(host.trust, voter.trust) for voter in voters)
            host.rejected = host.half_updated or strangers > len(voters) // 2
        servers = [voter.trust for voter in voters if not voter.rejected]
        for host in self.hosts.values():
            if host.role == names.ROLE_WORKER:
                host.rejected = host.half_updated or not all(can_connect(host.trust, one) for one in servers)

    def heard(self) -> tuple[str, ...]:
        """The masters whose Cloud Assistant answers."""
        return tuple(master.id for master in self.masters() if self.answers(master))

    def stale_nodes(self) -> set[str]:
        """Names of the Nodes whose machine is gone."""
        return self.nodes.keys() - {host.node_name for host in self.hosts.values()}

    def is_ready(self, host: Host) -> bool:
        """Whether its Node is there and Ready."""
        node = self.nodes.get(host.node_name)
        return node is not None and node.ready and host.kubelet_works

    def is_cordoned(self, host: Host) -> bool:
        """Whether its Node is there and takes no pods."""
        node = self.nodes.get(host.node_name)
        return node is not None and node.unschedulable

    def member_of(self, host: Host) -> Member | None:
        """Its member: a started one by its name, else one of its address."""
        members = self.members.values()
        unstarted = (member for member in members if not member.name and member.ip == host.ip)
        return next((member for member in members if member.name == host.node_name), next(unstarted, None))

    def voters(self) -> list[Member]:
        """The members that vote."""
        return [member for member in self.members.values() if not member.learner]

    def is_well(self, member: Member) -> bool:
        """Whether it runs on its data."""
        host = self._host_named(member.name)
        return bool(member.name) and host is not None and member.data and host.etcd_works and not host.cut_off

    def is_quorate(self) -> bool:
        """Whether etcd takes a change."""
        votes = self.voters()
        return sum(map(self.is_well, votes)) > len(votes) // 2

    def leading_master(self) -> Host | None:
        """The master whose controller manager and scheduler hold the leases; None when none can."""
        able = (host for host in self.masters() if host.controllers and host.runs and not host.blank)
        return next((host for host in able if (own := self.member_of(host)) and self.is_well(own)), None)

    def seen_members(self) -> tuple[EtcdMember, ...]:
        """As a master that lists them sees them."""
        leader, quorate = self.members.get(self.leader), self.is_quorate()
        if quorate and (leader is None or not self.is_well(leader)):
            self.leader = next(voter.id for voter in self.voters() if self.is_well(voter))
        return tuple(self._seen_member(member, quorate) for member in self.members.values())

    def _seen_member(self, member: Member, quorate: bool) -> EtcdMember:
        answers = self.is_well(member)
        # A voter is healthy when it reads through the quorum.
        healthy = answers and (member.learner or quorate)
        health = Health.HEALTHY if healthy else Health.UNHEALTHY
        return EtcdMember(
            id=member.id,
            name=member.name,
            peer_url=f"https://{member.ip}:2380",
            learner=member.learner,
            leader=member.id == self.leader,
            health=Health.UNKNOWN if member.id in self.unclear else health,
            revision=member.revision if answers else None,
            data_missing=not member.data,
        )

    def seen_nodes(self) -> tuple[NodeState, ...]:
        """As the API server gives them."""
        hosts = {host.node_name: host for host in self.hosts.values()}
        return tuple(self._seen_node(name, node, hosts.get(name)) for name, node in self.nodes.items())

    def _seen_node(self, name: str, node: Node, host: Host | None) -> NodeState:
        ready = Health.UNKNOWN
        if host is not None and host.kubelet_works:
            ready = Health.HEALTHY if node.ready else Health.UNHEALTHY
        return NodeState(
            name=name,
            node_pool=host.node_pool if host else "",
            ready=ready,
            ready_changed=node.changed,
            created=node.created,
            crashing=host is not None and host.loops,
            unschedulable=node.unschedulable,
            paused=node.paused,
            proxy_turn=node.proxy_turn,
            credentials=node.credentials,
        )

    def _host_named(self, node_name: str) -> Host | None:
        return next((host for host in self.hosts.values() if host.node_name == node_name), None)
