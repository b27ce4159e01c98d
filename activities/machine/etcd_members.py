"""etcd's members as its machines report them, and commands on a healthy member."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from activities.machine.run_command import query_machine, run_operation
from activities.support import clock
from activities.support.parallel import run_parallel
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd
from wdrip.nodes.certificate_report import parse_earliest_expiry
from wdrip.nodes.etcd_operations import (
    check_etcd_data,
    compare_etcd_data,
    data_is_gone,
    list_etcd_members,
)
from wdrip.nodes.etcd_report import has_several_leaders, read_hashes, read_report
from wdrip.nodes.launcher import NodeOperation
from wdrip.planning.etcd.consistency import find_differing_members
from wdrip.planning.etcd.quorum import choose_report, describe_disagreement, describe_split, has_quorum
from wdrip.planning.topology import belongs

LOOK_SECONDS = 20
"""How long one machine may take to list the members: a healthy one takes one second."""

MOST_ASKED_AT_ONCE = 7
"""The most masters that a cluster may have."""


@dataclass(frozen=True)
class MasterReports:
    """The answers of the masters' Cloud Assistants."""

    members: tuple[EtcdMember, ...] | None = None
    """None: no master lists them."""
    machines: tuple[str, ...] = ()
    """Ids of those that answered at all. While etcd has its quorum, not all are queried."""
    certificates: Mapping[str, CertificateEnd] = field(default_factory=dict)
    """By instance id, of those that reported one."""
    refused: str = ""
    """Why the cloud did not pass every query on; otherwise empty."""
    disagreement: str = ""
    """Which of the queried masters contradict the believed one; otherwise empty."""
    split: str = ""
    """Which of them belong to different clusters of etcd: then none is believed. Otherwise empty."""


@dataclass(frozen=True)
class Membership:
    """etcd's members, and the machines that they run on."""

    members: tuple[EtcdMember, ...]
    machines: tuple[MachineState, ...]

    def member_on(self, instance_id: str) -> EtcdMember | None:
        """The member of that machine."""
        return next(
            (
                member
                for machine in self.machines
                for member in self.members
                if machine.instance_id == instance_id and belongs(member, machine)
            ),
            None,
        )

    def healthy_voters(self, besides: Iterable[str] = ()) -> list[tuple[MachineState, EtcdMember]]:
        """Healthy voters on running machines, the leader first, without the members of those ids."""
        left_out = frozenset(besides)
        found = [
            (machine, member)
            for machine in self.machines
            for member in self.members
            if belongs(member, machine)
            and machine.status == "Running"
            and not member.learner
            and member.health is Health.HEALTHY
            and member.id not in left_out
        ]
        return sorted(found, key=lambda each: (not each[1].leader, each[0].instance_id))


def query_masters(
    ecs: EcsClient,
    machines: Sequence[MachineState],
    also: Collection[str] = (),
    joined: Collection[str] = (),
    *,
    at_once: bool = False,
) -> MasterReports:
    """What the masters report of etcd's members.

    The oldest machine first: a joining master has no etcd yet, or a learner, which takes seconds to reject a
    query. Unless that machine reports a quorum, the others are queried as well: it may be the isolated one.
    So they are when it reports several leaders: one may lead a cluster of its own.
    For members that do not answer, their own machines are queried whether they still have their data.

    also: instance ids of masters to query in any case, e.g. for certificates. joined: of those that once
    had a Node. If the oldest lists no member of two of them, they may have a quorum of their own.
    at_once: one is suspected of being cut off, so all are queried together: each report then takes seconds.
    """
    running = [each for each in machines if each.role == names.ROLE_MASTER and each.status == "Running"]
    masters = sorted(running, key=lambda each: (each.created, each.instance_id))
    urls = [names.etcd_client_url(each.private_ip) for each in masters if each.private_ip]
    answering: list[str] = []
    certificates: dict[str, CertificateEnd] = {}
    refusals: list[str] = []
    several_leaders: list[bool] = []

    def asked(machine: MachineState) -> tuple[EtcdMember, ...] | None:
        found = query_machine(ecs, machine.instance_id, list_etcd_members(urls), LOOK_SECONDS)
        if found.answered:
            answering.append(machine.instance_id)
        if found.refused:
            refusals.append(found.refused)
        if found.output is None:
            return None
        if certificate := parse_earliest_expiry(found.output, clock.now()):
            certificates[machine.instance_id] = certificate
        several_leaders.append(has_several_leaders(found.output))
        return read_report(found.output)

    first = masters if at_once else masters[:1]
    lists = run_parallel([partial(asked, machine) for machine in first], MOST_ASKED_AT_ONCE)
    quorate = any(each and has_quorum(each) for each in lists)
    listed = [member for each in lists for member in each or ()]
    former = [each for each in masters if each.instance_id in joined]
    unlisted = [each for each in former if not any(belongs(member, each) for member in listed)]
    doubted = not quorate or len(unlisted) > 1 or any(several_leaders)
    others = [each for each in masters[len(first) :] if doubted or each.instance_id in also]
    lists += run_parallel([partial(asked, each) for each in others], MOST_ASKED_AT_ONCE)
    reports = dict(zip((each.instance_id for each in (*first, *others)), lists, strict=True))
    heard, refused = tuple(sorted(answering)), next(iter(refusals), "")
    if split := describe_split(reports):
        return MasterReports(None, heard, certificates, refused, split=split)
    members = choose_report(lists)
    if members is not None:
        members = _with_losses(ecs, members, masters)
    return MasterReports(members, heard, certificates, refused, describe_disagreement(reports))


def read_members(ecs: EcsClient, machines: Sequence[MachineState]) -> tuple[EtcdMember, ...] | None:
    """The members, from a master that reports a quorum, else from the oldest that lists them; None when none
    does.

    Raises TemporaryError when none reports a quorum, and the cloud did not let wdrip ask them all.
    """
    heard = query_masters(ecs, machines)
    if heard.refused and not has_quorum(heard.members or ()):
        raise TemporaryError(f"the masters cannot be asked for etcd's members: {heard.refused}")
    return heard.members


def different_members(ecs: EcsClient, etcd: Membership) -> tuple[str, ...] | None:
    """Ids of the members whose data differs from that of most, in two comparisons; None when no master
    compares them."""
    found: frozenset[str] = frozenset()
    well = etcd.healthy_voters()
    operation = compare_etcd_data([member.client_url for _, member in well])
    for _ in range(2):
        output = query_machine(ecs, well[0][0].instance_id, operation, LOOK_SECONDS).output
        hashes = None if output is None else read_hashes(output)
        if hashes is None:
            return None
        found = find_differing_members(hashes)
        if not found:
            break
    return tuple(sorted(found))


def _with_losses(
    ecs: EcsClient, members: Sequence[EtcdMember], masters: Sequence[MachineState]
) -> tuple[EtcdMember, ...]:
    """The members; those whose machine reports that the data is gone are marked."""

    def looked(member: EtcdMember) -> EtcdMember:
        machine = next((each for each in masters if belongs(member, each)), None)
        if not member.started or member.health is Health.HEALTHY or machine is None:
            return member
        output = query_machine(ecs, machine.instance_id, check_etcd_data(), LOOK_SECONDS).output
        return member.model_copy(update={"data_missing": output is not None and data_is_gone(output)})

    return tuple(run_parallel([partial(looked, each) for each in members], len(members)))


def membership(ecs: EcsClient, machines: Sequence[MachineState]) -> Membership:
    """The membership. Raises PermanentError when no master lists it."""
    members = read_members(ecs, machines)
    if members is None:
        raise PermanentError("no master lists etcd's members; its quorum may be lost")
    return Membership(members, tuple(machines))


def on_a_member(
    ecs: EcsClient, etcd: Membership, operation: NodeOperation, besides: Iterable[str] = ()
) -> str:
    """Carry the operation out on a healthy voter. Raises PermanentError when there is none."""
    well = etcd.healthy_voters(besides)
    if not well:
        raise PermanentError("etcd has no healthy voter to run the command on")
    return run_operation(ecs, well[0][0].instance_id, operation)
