"""Which machine, etcd member and Node belong together, and which are orphans."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from urllib.parse import urlsplit

from wdrip import names
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodeState, RetiredMachine
from wdrip.models.observation.workload import INSTANCE_TYPE, REGION, SPOT_STRATEGY, ZONE
from wdrip.models.reconcile.attempt import MASTERS
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.step_kind import StepKind

LEASE_FRESH = timedelta(seconds=40)
"""A kubelet renews its lease every 10 s; the controller manager waits 40 s for it
(`--node-monitor-grace-period`)."""

_NODE_NAME = re.compile(r"(\d{1,3}(?:\.\d{1,3}){3})\.(i-[a-z0-9-]+)")
"""The format of `names.node_name`. A Node with another name is not wdrip's and is ignored."""


@dataclass(frozen=True)
class Master:
    """A master's machine, with its etcd member and its Node."""

    machine: MachineState
    member: EtcdMember | None = None
    node: NodeState | None = None
    is_backend: bool = False
    """True if it is a backend of the load balancer."""

    @property
    def id(self) -> str:
        return self.machine.instance_id

    @property
    def running(self) -> bool:
        return self.machine.status == "Running"

    @property
    def is_voter(self) -> bool:
        return self.member is not None and not self.member.learner

    @property
    def lost_data(self) -> bool:
        """True if its member's data is gone, so the member can never return."""
        return self.member is not None and self.member.data_missing

    @property
    def etcd_healthy(self) -> bool:
        return self.member is not None and self.member.started and self.member.health is Health.HEALTHY

    @property
    def is_healthy_voter(self) -> bool:
        return self.running and self.is_voter and self.etcd_healthy

    @property
    def is_leader(self) -> bool:
        return self.member is not None and self.member.leader

    @property
    def target(self) -> Target:
        return Target(
            instance_id=self.id,
            node_name=self.node.name if self.node is not None else "",
            member_id=self.member.id if self.member is not None else "",
            zone_id=self.machine.zone_id,
        )

    def act(self, step: StepKind, reason: str) -> Act:
        """Return the decision to run the step on this master."""
        return Act(step=step, target=self.target, reason=reason, group=MASTERS)


def list_masters(observation: ClusterObservation) -> tuple[Master, ...]:
    """Return the masters, oldest first."""
    members, nodes = observation.members or (), nodes_by_name(observation)
    backends = observation.backends or ()
    machines = [machine for machine in observation.machines if machine.role == names.ROLE_MASTER]
    return tuple(
        Master(
            machine,
            next((member for member in members if runs_on(member, machine)), None),
            nodes.get(machine.node_name),
            machine.instance_id in backends,
        )
        for machine in sorted(machines, key=lambda machine: (machine.created, machine.instance_id))
    )


def with_retired(observation: ClusterObservation, retired: Sequence[RetiredMachine]) -> ClusterObservation:
    """Add the retired machines to the observation. Remove their Nodes from `nodes`: they are not orphans."""
    if not retired or observation.nodes is None:
        return observation
    nodes = {instance_of(node.name): node for node in observation.nodes}
    matched = tuple(
        machine.model_copy(update={"node": node, "node_name": node.name})
        if (node := nodes.get(machine.instance_id))
        else machine
        for machine in retired
    )
    moved = {machine.node_name for machine in matched}
    others = tuple(node for node in observation.nodes if node.name not in moved)
    return observation.model_copy(update={"nodes": others, "retired": matched})


def runs_on(member: EtcdMember, machine: MachineState) -> bool:
    """True if the member runs on this machine.

    A started member is matched by name, since its address may have been reused. An unstarted one has only an
    address.
    """
    if member.started:
        return member.name == machine.node_name
    return bool(machine.private_ip) and urlsplit(member.peer_url).hostname == machine.private_ip


def members_without_machine(observation: ClusterObservation) -> tuple[EtcdMember, ...]:
    machines = observation.machines
    return tuple(
        member
        for member in observation.members or ()
        if not any(runs_on(member, machine) for machine in machines)
    )


def nodes_without_machine(observation: ClusterObservation) -> tuple[NodeState, ...]:
    """Return the orphaned Nodes, except those that are already terminating."""
    machines = {machine.instance_id: machine.private_ip for machine in observation.machines}
    nodes = (node for node in observation.nodes or () if node.deleted is None)
    return tuple(node for node in nodes if is_orphaned(node.name, machines))


def is_orphaned(node_name: str, machines: Mapping[str, str]) -> bool:
    """True if wdrip named the Node and its machine is gone.

    machines: the private address by instance id. An empty address matches every Node of that instance.
    """
    instance, address = instance_of(node_name), address_of(node_name)
    has_machine = machines.get(instance) in ("", address)
    return bool(instance) and not has_machine


def instance_of(node_name: str) -> str:
    """Return the instance id in a Node's name; empty if wdrip did not name the Node."""
    match = _NODE_NAME.fullmatch(node_name)
    return match.group(2) if match else ""


def address_of(node_name: str) -> str:
    """Return the address in a Node's name; empty if wdrip did not name the Node."""
    match = _NODE_NAME.fullmatch(node_name)
    return match.group(1) if match else ""


def nodes_by_name(observation: ClusterObservation) -> dict[str, NodeState]:
    return {node.name: node for node in observation.nodes or ()}


def is_node_healthy(node: NodeState, at: datetime) -> bool:
    """True if the Node is Ready, or is marked Unknown although its kubelet renews its lease."""
    if node.crashing:
        return False
    if node.ready is Health.UNKNOWN:
        return node.lease_renewed is not None and at - node.lease_renewed < LEASE_FRESH
    return node.ready is Health.HEALTHY


def has_fresh_lease(node: NodeState, at: datetime) -> bool:
    """True if the kubelet has certainly just renewed its lease. False also if its clock is wrong."""
    return node.lease_renewed is not None and abs(at - node.lease_renewed) < LEASE_FRESH


def is_alive(node: NodeState, at: datetime) -> bool:
    """True if the Node is Ready, or its kubelet renews its lease."""
    renewed = node.lease_renewed
    return node.ready is Health.HEALTHY or (renewed is not None and at - renewed < LEASE_FRESH)


def describe_machines(machines: Sequence[MachineState]) -> str:
    """List the first few instance ids, for a message."""
    return abbreviate_list([machine.instance_id for machine in machines])


def describe_masters(masters: Sequence[Master]) -> str:
    return ", ".join(master.id for master in masters)


def missing_labels(observation: ClusterObservation, region: str) -> dict[str, dict[str, str]]:
    """Return the region, zone, instance type and spot strategy labels that each Node lacks, by Node name.

    Earlier versions registered Nodes without them. An existing label is never changed: a cloud
    controller manager writes these labels too.
    """
    machines = {machine.node_name: machine for machine in observation.machines if machine.zone_id}
    missing = {}
    for node in observation.nodes or ():
        machine = machines.get(node.name)
        if machine is None or node.topology_labels is None:
            continue
        wanted = {REGION: region, ZONE: machine.zone_id, INSTANCE_TYPE: machine.instance_type}
        if machine.node_pool:
            wanted[SPOT_STRATEGY] = machine.spot_strategy
        labels = {key: value for key, value in wanted.items() if value and key not in node.topology_labels}
        if labels:
            missing[node.name] = labels
    return missing
