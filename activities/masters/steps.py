"""The steps by which masters join and leave."""

from contextlib import suppress
from functools import partial

from activities.machine.bootstrap import install_package
from activities.machine.dns import spread_dns
from activities.machine.etcd_members import Membership, membership, on_a_member
from activities.machine.join import NodeJoiner
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import await_running, machines_in_service, require_machine
from activities.machine.run_command import query_machine, run_operation
from activities.masters import repairs
from activities.runtime.attempts import run_attempt, run_attempt_on
from activities.runtime.step_activity import StepCall, step_activity
from activities.support.clients import Clients
from activities.support.load_balancer import update_backends
from activities.support.parallel import run_parallel
from activities.tasks import NodeTask, StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import PermanentError
from wdrip.models.reconcile.memory import Attempt, Outcome
from wdrip.nodes import etcd_operations as etcd
from wdrip.nodes.operations import leave_cluster
from wdrip.planning.etcd.quorum import Change, ChangeKind, projection, voters
from wdrip.planning.masters.scale import MOST_AT_ONCE

_PROMOTION_SECONDS = 120
"""A learner is promoted once its revision has caught up; etcd's own check may lag a little."""

_LEAVING_SECONDS = 45
"""Time to stop what runs on a machine that has left: it is deleted soon in any case."""


class MasterSteps:
    """Changes the masters. Every step may be repeated."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._joining = NodeJoiner(clients)

    @step_activity("launch_master")
    def launch_master(self, task: StepCall) -> StepResult:
        """Start masters' machines in parallel, up to the installed software. One attempt per zone: it fails
        when the zone did not provide all requested machines."""
        launches = task.act.target.launches
        attempts: dict[str, Attempt] = {}
        for each in run_parallel(
            [partial(self._launched, task, number, each.zone_id) for number, each in enumerate(launches)],
            MOST_AT_ONCE,
        ):
            if each.subject not in attempts or each.outcome is Outcome.FAILED:
                attempts[each.subject] = each
        return StepResult(attempts=tuple(attempts.values()))

    @step_activity("join_etcd")
    def join_etcd(self, task: StepCall) -> StepResult:
        """Install, hand over secrets, announce the machine as a learner, start its etcd."""
        return run_attempt(task, lambda: self._join_etcd(task))

    @step_activity("promote_member")
    def promote_member(self, task: StepCall) -> StepResult:
        """Give a learner its vote; etcd itself rejects one that is behind."""

        def work() -> None:
            ecs, members = self._etcd(task)
            member_id = _member_id(task, members)
            operation = etcd.promote_etcd_member(member_id, _PROMOTION_SECONDS)
            on_a_member(ecs, members, operation, besides=(member_id,))

        return run_attempt(task, work)

    @step_activity("join_control_plane")
    def join_control_plane(self, task: StepCall) -> StepResult:
        """Make machines whose members vote control plane nodes, with their pod network, in parallel."""

        def joined(instance_id: str) -> Attempt:
            join = self._joining.join_control_plane
            return run_attempt_on(task, instance_id, lambda: join(self._node(task, instance_id)))

        calls = [partial(joined, instance_id) for instance_id in task.act.target.instance_ids]
        return StepResult(attempts=tuple(run_parallel(calls, MOST_AT_ONCE)))

    # The create already has an activity `set_backends`.
    @step_activity("set_master_backends")
    def set_backends(self, task: StepCall) -> StepResult:
        """Put exactly the target's machines behind the load balancer. Once there are two, DNS need not depend
        on one of them."""

        def work() -> None:
            ros, ids = self._clients.ros(task.record.provider), task.act.target.instance_ids
            update_backends(ros, task.record, ids, task.attempt_id)
            if len(ids) > 1:
                spread_dns(self._clients, task.record)

        return run_attempt(task, work)

    @step_activity("move_leader")
    def move_leader(self, task: StepCall) -> StepResult:
        """Move etcd's leadership to the target's other member."""

        def work() -> None:
            ecs, members = self._etcd(task)
            on_a_member(ecs, members, etcd.move_etcd_leader(task.act.target.to_member_id))

        return run_attempt(task, work)

    @step_activity("defragment")
    def defragment(self, task: StepCall) -> StepResult:
        """Return freed space from the database file of the master's member."""

        def work() -> None:
            ecs, members = self._etcd(task)
            member_id = _member_id(task, members)
            votes = voters(members.members)
            without = projection(members.members, Change(ChangeKind.INTERRUPT, member_id))
            # A full etcd has only reads to lose, and gets space in no other way.
            full = any(each.full for each in members.members)
            if len(votes) > 1 and not full and not without.safe:
                raise PermanentError(f"its member cannot pause: {without.reason}")
            machine = require_machine(ecs, task.record, task.act.target.instance_id)
            run_operation(ecs, machine.instance_id, etcd.defragment_etcd_member(machine.private_ip))

        return run_attempt(task, work)

    @step_activity("remove_member")
    def remove_member(self, task: StepCall) -> StepResult:
        """Remove the member from etcd, then stop what runs on its machine, if that still answers."""
        return run_attempt(task, lambda: self._remove_member(task))

    @step_activity("restart_controllers")
    def restart_controllers(self, task: StepCall) -> StepResult:
        """Make controller manager and scheduler run on the target's masters, in parallel."""
        return repairs.restart_controllers(self._clients, task)

    @step_activity("repair_joins")
    def repair_joins(self, task: StepCall) -> StepResult:
        """Write again what is damaged of the objects that joins need."""
        return repairs.repair_joins(self._clients, task)

    def _launched(self, task: StepCall, number: int, zone_id: str) -> Attempt:
        def launch() -> str:
            record = task.record
            token = names.client_token(record.uid, f"master/{task.attempt_id}/{number}")
            outputs = read_outputs(self._clients, record)
            tags = {names.TAG_ROLE: names.ROLE_MASTER}
            instance_id = run_master(self._clients, record, outputs, zone_id, tags, token)
            await_running(self._clients.ecs(record.provider), instance_id)
            # A failed installation is not the zone's fault: the join of the machine retries it and reports.
            with suppress(PermanentError):
                install_package(self._clients, self._node(task, instance_id))
            return instance_id

        return run_attempt_on(task, zone_id, launch)

    def _join_etcd(self, task: StepCall) -> None:
        node = self._node(task, task.act.target.instance_id)
        self._joining.prepare(node)
        ecs, members = self._etcd(task)
        name = node.machine.node_name
        own = members.member_on(node.machine.instance_id)
        besides = (own.id,) if own else ()
        ip = node.machine.private_ip
        member_id = own.id if own else ""
        if not member_id:
            member_id = etcd.parse_added_member(on_a_member(ecs, members, etcd.add_etcd_learner(name, ip)))
        endpoints = [member.client_url for _, member in members.healthy_voters(besides) if member.client_url]
        operation = etcd.start_joining_etcd(name, ip, task.record.uid, member_id, endpoints)
        self._joining.run(node, operation)

    def _remove_member(self, task: StepCall) -> str:
        ecs, members = self._etcd(task)
        target = task.act.target
        member_id = _member_id(task, members, missing="")
        machine = next((each for each in members.machines if each.instance_id == target.instance_id), None)
        if member_id:
            without = projection(members.members, Change(ChangeKind.REMOVE, member_id))
            if not without.safe:
                raise PermanentError(f"its member stays: {without.reason}")
            if machine is not None and not target.zone_id:
                raise PermanentError(f"machine {target.instance_id} exists after all; its member stays")
            on_a_member(ecs, members, etcd.remove_etcd_member(member_id), besides=(member_id,))
        if machine is None or machine.status != "Running":
            return ""
        # Without its member it is no longer a master; what still runs there must not start again.
        left = query_machine(ecs, machine.instance_id, leave_cluster(), _LEAVING_SECONDS)
        return "" if left.output is not None else f"what runs on {machine.instance_id} could not be stopped"

    def _etcd(self, task: StepCall) -> tuple[EcsClient, Membership]:
        ecs = self._clients.ecs(task.record.provider)
        return ecs, membership(ecs, machines_in_service(ecs, task.record))

    def _node(self, task: StepCall, instance_id: str) -> NodeTask:
        ecs = self._clients.ecs(task.record.provider)
        return NodeTask(record=task.record, machine=require_machine(ecs, task.record, instance_id))


def _member_id(task: StepCall, members: Membership, missing: str | None = None) -> str:
    """The target's member: the named one, else that of its machine.

    missing: returned when there is no such member; None: raises PermanentError.
    """
    target = task.act.target
    found = target.member_id
    if not found:
        member = members.member_on(target.instance_id)
        found = member.id if member else ""
    if not any(each.id == found for each in members.members):
        if missing is None:
            raise PermanentError(f"etcd has no member of {target.instance_id}")
        return missing
    return found
