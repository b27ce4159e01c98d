"""Inferring etcd's health from the API servers, while all masters are healthy.

Only a command on a master shows everything about etcd's members, and Cloud Assistant may have a daily
quota. While nothing is wrong, one command an hour is enough: each API server uses only its local member,
and its readiness probe reads through that member and the quorum every few seconds.
"""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.observation.cluster import MachineState, MasterSetState, NodeState
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases
from wdrip.planning.facts.symptoms import API_UNLISTED, NODE_WITHOUT_MACHINE
from wdrip.planning.facts.topology import has_fresh_lease, runs_on

READ_EVERY = timedelta(hours=1)
"""How often the masters are queried in any case: only they know alarms, sizes and the leader."""


_INVALIDATING_STEPS = frozenset(
    {StepKind.MOVE_LEADER, StepKind.DEFRAGMENT, StepKind.RENEW_CERTIFICATES, StepKind.UPDATE_CREDENTIALS}
)
"""Steps that change the leader, a size or a certificate, none of which the API server shows."""


def must_query_masters(memory: Memory, at: datetime) -> bool:
    """True if etcd must be queried on the masters: something is wrong, or the last result is outdated."""
    unhealthy = [
        member for member in memory.last_members if member.learner or member.full or not _is_healthy(member)
    ]
    read_at = memory.members_read
    symptoms = [symptom for symptom in memory.first_seen if not _is_unrelated(memory, symptom)]
    if symptoms or unhealthy or read_at is None or not timedelta() <= at - read_at < READ_EVERY:
        return True
    return any(
        attempt.step in _INVALIDATING_STEPS and attempt.finished > read_at for attempt in memory.attempts
    )


def has_joining_master(memory: Memory, machines: Sequence[MachineState]) -> bool:
    """True if a master has never had a Node, so that the API server cannot confirm etcd's members."""
    return any(
        machine.role == names.ROLE_MASTER and not memory.machine(machine.instance_id).joined
        for machine in machines
    )


def _is_unrelated(memory: Memory, symptom: str) -> bool:
    """True if the symptom says nothing about etcd, e.g. because it is a worker node's.

    Such a symptom may last for days, and querying etcd in every pass could use up a quota of commands.
    """
    kind, _, subject = symptom.partition("/")
    known = memory.machines.get(subject)
    of_worker = known is not None and known.role == names.ROLE_WORKER
    return of_worker or kind in {*leases.KINDS, API_UNLISTED, NODE_WITHOUT_MACHINE}


def confirmed_members(
    memory: Memory,
    at: datetime,
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    master_set: MasterSetState | None,
    ready_api_servers: Collection[str],
) -> tuple[EtcdMember, ...] | None:
    """Return the last known members if each is confirmed healthy; None if the masters must be queried.

    Call it only if the API server has just read from etcd.

    ready_api_servers: names of the Nodes whose API server pod is Ready. A Node counts only while its kubelet
    renews its lease.
    """
    members = memory.last_members
    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    serving_nodes = {node.name for node in nodes if _has_fresh_lease(node, at)}
    # A single master has sent the answer itself. Its pod's status lags behind after the kubelet has started.
    if len(masters) > 1:
        serving_nodes &= set(ready_api_servers)
    all_serve = all(
        machine.is_confirmed
        and machine.status == "Running"
        and machine.node_name in serving_nodes
        and any(runs_on(member, machine) for member in members)
        for machine in masters
    )
    if not all_serve or len(masters) != len(members):
        return None
    # A surplus master will be removed from etcd, which needs a query. A missing master needs none: its launch
    # changes nothing in etcd, and may be retried for days while no zone has stock.
    if master_set is None or len(masters) > master_set.replicas:
        return None
    return None if must_query_masters(memory, at) else members


def _is_healthy(member: EtcdMember) -> bool:
    return member.started and member.health is Health.HEALTHY


def _has_fresh_lease(node: NodeState, at: datetime) -> bool:
    """True if the Node is Ready and has just renewed its lease, so that its pods' status is up to date."""
    return node.is_ready and has_fresh_lease(node, at)
