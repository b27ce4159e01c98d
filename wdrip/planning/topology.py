"""Which machine, etcd member and Node belong together, and which are orphans."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from urllib.parse import urlsplit

from wdrip import names
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodeState
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import MASTERS
from wdrip.models.reconcile.step_kind import StepKind

LEASE_FRESH = timedelta(seconds=40)
"""A kubelet renews its lease every 10 s; the controller manager waits 40 s for it
(`--node-monitor-grace-period`)."""

_NODE_NAME = re.compile(r"(\d{1,3}(?:\.\d{1,3}){3})\.(i-[a-z0-9-]+)")
"""What `names.node_name` makes; a Node with another name is not wdrip's and is left alone."""


@dataclass(frozen=True)
class Master:
    """A master's machine and what belongs to it."""

    machine: MachineState
    member: EtcdMember | None = None
    node: NodeState | None = None
    behind: bool = False
    """It is behind the load balancer."""

    @property
    def id(self) -> str:
        """Its instance id."""
        return self.machine.instance_id

    @property
    def running(self) -> bool:
        """Whether its machine is up."""
        return self.machine.status == "Running"

    @property
    def votes(self) -> bool:
        """Whether it is a voting member."""
        return self.member is not None and not self.member.learner

    @property
    def lost_data(self) -> bool:
        """Whether its member's data is gone: that member can never come back."""
        return self.member is not None and self.member.data_missing

    @property
    def etcd_healthy(self) -> bool:
        """Whether its member is known to be healthy; an unstarted one is not."""
        return self.member is not None and self.member.started and self.member.health is Health.HEALTHY

    @property
    def leads(self) -> bool:
        """Whether its member leads etcd."""
        return self.member is not None and self.member.leader

    @property
    def target(self) -> Target:
        """A step's target, with everything known of the master."""
        return Target(
            instance_id=self.id,
            node_name=self.node.name if self.node is not None else "",
            member_id=self.member.id if self.member is not None else "",
            zone_id=self.machine.zone_id,
        )

    def act(self, step: StepKind, reason: str) -> Act:
        """The decision to carry out the step on this master."""
        return Act(step=step, target=self.target, reason=reason, group=MASTERS)


def masters_of(observation: ClusterObservation) -> tuple[Master, ...]:
    """Every master's machine, oldest first."""
    members, nodes = observation.members or (), nodes_by_name(observation)
    backends = observation.backends or ()
    machines = [each for each in observation.machines if each.role == names.ROLE_MASTER]
    return tuple(
        Master(
            machine,
            next((each for each in members if belongs(each, machine)), None),
            nodes.get(machine.node_name),
            machine.instance_id in backends,
        )
        for machine in sorted(machines, key=lambda each: (each.created, each.instance_id))
    )


def belongs(member: EtcdMember, machine: MachineState) -> bool:
    """Whether the member is this machine's.

    A started one by its name: its address may have gone to a later machine. An unstarted one by its address,
    since it has nothing else.
    """
    if member.started:
        return member.name == machine.node_name
    return bool(machine.private_ip) and urlsplit(member.peer_url).hostname == machine.private_ip


def members_without_machine(observation: ClusterObservation) -> tuple[EtcdMember, ...]:
    """Orphaned members: their machine is gone."""
    machines = observation.machines
    return tuple(
        member
        for member in observation.members or ()
        if not any(belongs(member, machine) for machine in machines)
    )


def nodes_without_machine(observation: ClusterObservation) -> tuple[NodeState, ...]:
    """Orphaned Nodes: their machine is gone. One that only finalizers still hold has been dealt with."""
    machines = {each.instance_id: each.private_ip for each in observation.machines}
    nodes = (node for node in observation.nodes or () if node.deleted is None)
    return tuple(node for node in nodes if is_orphaned(node.name, machines))


def is_orphaned(node_name: str, machines: Mapping[str, str]) -> bool:
    """Whether wdrip named the Node and its machine is gone. machines: instance id to private address, empty
    while unknown: then a Node of any address may belong to the machine."""
    instance, address = instance_of(node_name), address_of(node_name)
    return bool(instance) and machines.get(instance) not in ("", address)


def instance_of(node_name: str) -> str:
    """The instance id in a Node's name; empty when wdrip did not name it."""
    match = _NODE_NAME.fullmatch(node_name)
    return match.group(2) if match else ""


def address_of(node_name: str) -> str:
    """The address in a Node's name; empty when wdrip did not name it."""
    match = _NODE_NAME.fullmatch(node_name)
    return match.group(1) if match else ""


def nodes_by_name(observation: ClusterObservation) -> dict[str, NodeState]:
    """The Nodes by name; none when they could not be read."""
    return {each.name: each for each in observation.nodes or ()}


def is_well(node: NodeState, at: datetime) -> bool:
    """Whether a Node is Ready, or its kubelet renews its lease and only the controller manager does not see
    that."""
    if node.crashing:
        return False
    if node.ready is Health.UNKNOWN:
        return node.lease_renewed is not None and at - node.lease_renewed < LEASE_FRESH
    return node.ready is Health.HEALTHY


def is_alive(node: NodeState, at: datetime) -> bool:
    """Whether the Node is alive: it is Ready, or its kubelet renews its lease."""
    renewed = node.lease_renewed
    return node.ready is Health.HEALTHY or (renewed is not None and at - renewed < LEASE_FRESH)


def describe_machines(machines: Sequence[MachineState]) -> str:
    """The first few instance ids, for a sentence."""
    return abbreviate_list([each.instance_id for each in machines])


def in_words(masters: Sequence[Master]) -> str:
    """Their instance ids, for a sentence."""
    return ", ".join(each.id for each in masters)
