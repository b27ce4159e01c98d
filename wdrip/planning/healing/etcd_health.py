"""etcd's health by its API servers' own checks, while all masters are healthy.

Only commands on machines show everything about etcd's members, and the cloud limits those per day. While
nothing is wrong with a master, one an hour is enough: each API server uses only the member on its own
machine, and its readiness probe reads through that member and the quorum every few seconds.
"""

from collections.abc import Collection, Sequence
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.observation.cluster import MachineState, MasterSetState, NodeState
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.healing import leases
from wdrip.planning.healing.symptoms import API_UNLISTED, NODE_WITHOUT_MACHINE
from wdrip.planning.topology import LEASE_FRESH, belongs

READ_EVERY = timedelta(hours=1)
"""How often masters list the members in any case: only they know alarms, sizes and the leader."""


_CHANGE_REPORT = frozenset({StepKind.MOVE_LEADER, StepKind.DEFRAGMENT, StepKind.RENEW_CERTIFICATES})
"""Steps after which the API server shows the same, but the leader, a size or a certificate has changed."""


def must_query_masters(memory: Memory, at: datetime) -> bool:
    """Whether the members have to be read from the masters, whatever the API server says."""
    unwell = [each for each in memory.last_members if each.learner or each.full or not _is_healthy(each)]
    read = memory.members_read
    symptoms = [each for each in memory.first_seen if not _is_unrelated(memory, each)]
    if symptoms or unwell or read is None or not timedelta() <= at - read < READ_EVERY:
        return True
    changed = [each for each in memory.attempts if each.step in _CHANGE_REPORT and each.finished > read]
    return bool(changed)


def _is_unrelated(memory: Memory, symptom: str) -> bool:
    """True if it is no reason to doubt a member that its API server confirms. Such a symptom, e.g. of a
    worker, may last for days, with a pass each minute."""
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
    """The remembered members, if each is confirmed to be healthy; None when the masters have to be asked.

    ready_api_servers: names of the Nodes whose API server is Ready, by their kubelets. They count only while
    those report.
    """
    members = memory.last_members
    masters = [each for each in machines if each.role == names.ROLE_MASTER]
    reporting = {each.name for each in nodes if _reports(each, at)} & set(ready_api_servers)
    confirmed = all(
        each.is_confirmed
        and each.status == "Running"
        and each.node_name in reporting
        and any(belongs(member, each) for member in members)
        for each in masters
    )
    # Launching a master changes nothing in etcd, and may be tried for days while no zone has stock.
    all_stay = master_set is not None and master_set.replicas >= len(masters) == len(members)
    return members if confirmed and all_stay and not must_query_masters(memory, at) else None


def _is_healthy(member: EtcdMember) -> bool:
    return member.started and member.health is Health.HEALTHY


def _reports(node: NodeState, at: datetime) -> bool:
    """Whether its kubelet has renewed its lease just now: an API server may answer with old data."""
    renewed = node.lease_renewed
    return node.is_ready and renewed is not None and abs(at - renewed) < LEASE_FRESH
