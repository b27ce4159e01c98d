"""Reading etcd's members from the masters, and running commands on a healthy member."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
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
from wdrip.nodes.etcd_operations import check_etcd_data, compare_etcd_data, data_is_gone, list_etcd_members
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.reports import has_several_leaders, parse_earliest_expiry, read_hashes, read_report
from wdrip.planning.etcd.consistency import find_differing_members
from wdrip.planning.etcd.quorum import choose_report, describe_disagreement, describe_split, has_quorum
from wdrip.planning.facts.load_checks import EtcdQueries
from wdrip.planning.facts.topology import runs_on

QUERY_SECONDS = 20
"""How long one master may take to list the members; a healthy one takes a second."""

OVERLOADED_QUERY_SECONDS = 40
"""The same for an overloaded master. A pass has two minutes."""

_NO_OVERLOAD = EtcdQueries()

MAX_PARALLEL_QUERIES = 7
"""The largest recommended number of masters."""


@dataclass(frozen=True)
class MasterReports:
    """What the masters reported through Cloud Assistant."""

    members: tuple[EtcdMember, ...] | None = None
    """None if no master listed them."""
    machines: tuple[str, ...] = ()
    """Instance ids of the masters that responded. While etcd has a quorum, not all are queried."""
    certificates: Mapping[str, CertificateEnd] = field(default_factory=dict)
    """The earliest certificate expiry that each master reported, by instance id."""
    refused: str = ""
    """Why the cloud rejected a query; otherwise empty."""
    disagreement: str = ""
    """Which masters contradict the chosen report; otherwise empty."""
    split: str = ""
    """Which masters belong to different etcd clusters, so that no report is trusted; otherwise empty."""


@dataclass(frozen=True)
class Membership:
    """etcd's members, and the machines that they run on."""

    members: tuple[EtcdMember, ...]
    machines: tuple[MachineState, ...]

    def member_on(self, instance_id: str) -> EtcdMember | None:
        for machine in self.machines:
            for member in self.members:
                if machine.instance_id == instance_id and runs_on(member, machine):
                    return member
        return None

    def healthy_voters(self, besides: Iterable[str] = ()) -> list[tuple[MachineState, EtcdMember]]:
        """Return the healthy voters on running machines, the leader first. besides: member ids to omit."""
        omitted = frozenset(besides)
        voters = [
            (machine, member)
            for machine in self.machines
            for member in self.members
            if runs_on(member, machine)
            and machine.status == "Running"
            and not member.learner
            and member.health is Health.HEALTHY
            and member.id not in omitted
        ]
        return sorted(voters, key=lambda item: (not item[1].leader, item[0].instance_id))


class _MasterAnswers:
    """Asks masters for etcd's members, and accumulates their answers."""

    def __init__(self, ecs: EcsClient, masters: Sequence[MachineState], overloaded: Collection[str]) -> None:
        self._ecs, self._masters, self._overloaded = ecs, masters, overloaded
        self._urls = [names.etcd_client_url(machine.private_ip) for machine in masters if machine.private_ip]
        self._responding: list[str] = []
        self._certificates: dict[str, CertificateEnd] = {}
        self._refusals: list[str] = []
        self.reports: dict[str, tuple[EtcdMember, ...] | None] = {}
        """The members that each queried master listed, by instance id; None if it could not list them."""
        self.several_leaders = False
        """True if any master reported more than one leader."""

    def collect(self, masters: Sequence[MachineState]) -> None:
        """Query these masters in parallel."""
        reports = run_parallel([partial(self._query, machine) for machine in masters], MAX_PARALLEL_QUERIES)
        for machine, report in zip(masters, reports, strict=True):
            self.reports[machine.instance_id] = report

    def summarize(self) -> MasterReports:
        """Combine the answers. The members come from the most reliable report, unless etcd is split."""
        responded = tuple(sorted(self._responding))
        refused = self._refusals[0] if self._refusals else ""
        if split := describe_split(self.reports):
            return MasterReports(None, responded, self._certificates, refused, split=split)
        members = choose_report(list(self.reports.values()))
        if members is not None:
            # An overloaded master has reported that its etcd runs, which it would not without its data.
            unknown = [master for master in self._masters if master.instance_id not in self._overloaded]
            members = _mark_lost_data(self._ecs, members, unknown)
        disagreement = describe_disagreement(self.reports)
        return MasterReports(members, responded, self._certificates, refused, disagreement)

    def _query(self, machine: MachineState) -> tuple[EtcdMember, ...] | None:
        """Return the members that this master reports, and record the rest of its answer."""
        is_slow = machine.instance_id in self._overloaded
        operation = list_etcd_members(self._urls, is_overloaded=is_slow)
        seconds = OVERLOADED_QUERY_SECONDS if is_slow else QUERY_SECONDS
        result = query_machine(self._ecs, machine.instance_id, operation, seconds)
        if result.answered:
            self._responding.append(machine.instance_id)
        if result.refused:
            self._refusals.append(result.refused)
        if result.output is None:
            return None
        if certificate := parse_earliest_expiry(result.output, clock.now()):
            self._certificates[machine.instance_id] = certificate
        if has_several_leaders(result.output):
            self.several_leaders = True
        return read_report(result.output)


def query_masters(
    ecs: EcsClient,
    machines: Sequence[MachineState],
    also: Collection[str] = (),
    joined: Collection[str] = (),
    *,
    at_once: bool = False,
    overload: EtcdQueries = _NO_OVERLOAD,
) -> MasterReports:
    """Ask the masters for etcd's members.

    The oldest master is asked first, because a joining master has no etcd yet, or only a learner that takes
    seconds to reject a query. The other masters are asked if the oldest reports no quorum (it may be
    isolated) or several leaders (etcd may be split). The machines of unhealthy members are also checked for
    their data directory.

    also: instance ids of masters to query in any case, e.g. for certificates.
    joined: instance ids of masters that once had a Node. If the first report omits two of them, all masters
    are asked, because those two may have their own quorum.
    at_once: query all masters in parallel. Use it if a master may be isolated, which slows every query.
    overload: which masters are asked last, or not at all.
    """
    running = [
        machine for machine in machines if machine.role == names.ROLE_MASTER and machine.status == "Running"
    ]
    slow = overload.overloaded

    def order(machine: MachineState) -> tuple[bool, bool, datetime, str]:
        # ECS reports the creation time only to the minute, so a joining master may look as old as the others.
        instance_id = machine.instance_id
        return instance_id in slow, instance_id not in joined, machine.created, instance_id

    masters = sorted(running, key=order)
    answers = _MasterAnswers(ecs, masters, slow)
    askable = [machine for machine in masters if not (overload.are_spared and machine.instance_id in slow)]
    first = askable if at_once else askable[:1]
    answers.collect([machine for machine in askable if machine in first or machine.instance_id in also])
    first_reports = [answers.reports[machine.instance_id] for machine in first]
    once_joined = [machine for machine in masters if machine.instance_id in joined]
    if not _is_conclusive(first_reports, once_joined) or answers.several_leaders:
        answers.collect([machine for machine in askable if machine.instance_id not in answers.reports])
    return answers.summarize()


def _is_conclusive(
    reports: Sequence[tuple[EtcdMember, ...] | None], once_joined: Sequence[MachineState]
) -> bool:
    """True if a report shows a quorum, and the unlisted masters are too few to have one of their own."""
    quorum_holds = any(report and has_quorum(report) for report in reports)
    listed = [member for report in reports for member in report or ()]
    unlisted = [machine for machine in once_joined if not any(runs_on(member, machine) for member in listed)]
    return quorum_holds and len(unlisted) <= 1


def read_members(
    ecs: EcsClient, machines: Sequence[MachineState], overloaded: frozenset[str] = frozenset()
) -> tuple[EtcdMember, ...] | None:
    """Return the members from the most reliable report; None if no master lists them.

    Raises TemporaryError if no master reports a quorum and the cloud rejected a query.
    """
    reports = query_masters(ecs, machines, overload=EtcdQueries(overloaded))
    if reports.refused and not has_quorum(reports.members or ()):
        raise TemporaryError(f"the masters cannot be queried for etcd's members: {reports.refused}")
    return reports.members


def compare_members(ecs: EcsClient, etcd: Membership) -> tuple[str, ...] | None:
    """Return the ids of members whose data differs from the majority's, confirmed by a second comparison;
    None if the comparison failed."""
    differing: frozenset[str] = frozenset()
    healthy = etcd.healthy_voters()
    operation = compare_etcd_data([member.client_url for _, member in healthy])
    for _ in range(2):
        machine = healthy[0][0]
        output = query_machine(ecs, machine.instance_id, operation, QUERY_SECONDS).output
        hashes = None if output is None else read_hashes(output)
        if hashes is None:
            return None
        differing = find_differing_members(hashes)
        if not differing:
            break
    return tuple(sorted(differing))


def _mark_lost_data(
    ecs: EcsClient, members: Sequence[EtcdMember], masters: Sequence[MachineState]
) -> tuple[EtcdMember, ...]:
    """Set `data_missing` on the unhealthy members whose machine has no data directory."""

    def check_data(member: EtcdMember) -> EtcdMember:
        machine = next((master for master in masters if runs_on(member, master)), None)
        if not member.started or member.health is Health.HEALTHY or machine is None:
            return member
        output = query_machine(ecs, machine.instance_id, check_etcd_data(), QUERY_SECONDS).output
        return member.model_copy(update={"data_missing": output is not None and data_is_gone(output)})

    return tuple(run_parallel([partial(check_data, member) for member in members], len(members)))


def read_membership(ecs: EcsClient, machines: Sequence[MachineState]) -> Membership:
    members = read_members(ecs, machines)
    if members is None:
        raise PermanentError("etcd's member list cannot be read from any master; its quorum may be lost")
    return Membership(members, tuple(machines))


def run_on_voter(
    ecs: EcsClient, etcd: Membership, operation: NodeOperation, besides: Iterable[str] = ()
) -> str:
    healthy = etcd.healthy_voters(besides)
    if not healthy:
        raise PermanentError("etcd has no healthy voter to run the command on")
    machine, _ = healthy[0]
    return run_operation(ecs, machine.instance_id, operation)
