"""The activities that add, check, remove and maintain masters."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from time import monotonic

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine.bootstrap import install_package, prepare_identity
from activities.machine.etcd_members import Membership, query_masters, read_membership, run_on_voter
from activities.machine.join import NodeJoiner
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import await_running, machines_in_service, require_machine
from activities.machine.node_setup import MachineSetup
from activities.machine.run_command import query_machine, run_operation
from activities.masters import repairs
from activities.runtime.step_activity import StepCall, attempt_activity, run_attempt_on, step_activity
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.support.load_balancer import update_backends
from activities.support.parallel import run_both, run_parallel
from activities.support.waiting import Pending, wait_for
from activities.tasks import NodeTask, ScaleTask, StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import SYSTEM
from wdrip.clients.kubernetes.objects.addons import addon_pod, deployment_addon
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.nodes import change_operations, operations
from wdrip.nodes import etcd_operations as etcd
from wdrip.nodes.change_operations import stop_api_server
from wdrip.nodes.operations import leave_cluster, restart_services
from wdrip.planning.create.addons import DNS, choose_pod_to_move
from wdrip.planning.etcd.quorum import ChangeKind, MembershipChange, project_change, voters
from wdrip.planning.masters.scale import MAX_PARALLEL_JOINS
from wdrip.planning.masters.shortcuts import is_prepared, recent_members

_PROMOTION_SECONDS = 120
"""A learner is promoted once its revision has caught up; etcd's own check may lag a little."""

_STOP_SECONDS = 45
"""The timeout for stopping the services of a removed master, whose machine is deleted soon anyway."""

STARTUP_SECONDS = 90
"""How long a new master's kube-proxy and other components may take to start."""


class MasterSteps:
    """The activities that change masters. All are idempotent."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._joiner = NodeJoiner(clients)

    @step_activity
    def launch_master(self, task: StepCall) -> StepResult:
        """Launch master machines in parallel and install the binaries. Returns one attempt per zone, which
        has failed unless the zone provided all requested machines."""
        launches = task.act.target.launches
        calls = [partial(self._launch, task, index, launch.zone_id) for index, launch in enumerate(launches)]
        attempts: dict[str, Attempt] = {}
        for attempt in run_parallel(calls, MAX_PARALLEL_JOINS):
            # The subject is the zone, and a failure takes precedence over a success.
            earlier = attempts.get(attempt.subject, attempt)
            kept = attempt if attempt.outcome is Outcome.FAILED else earlier
            launched = tuple(sorted({*earlier.launched, *attempt.launched}))
            attempts[attempt.subject] = kept.model_copy(update={"launched": launched})
        return StepResult(attempts=tuple(attempts.values()))

    @attempt_activity
    def join_etcd(self, task: StepCall) -> str:
        """Install the software, send the secrets, add the machine to etcd as a learner, and start etcd."""
        node = self._node_task(task, task.act.target.instance_id)
        # A user's commands may restart containerd, which would interrupt the import of the images.
        self._joiner.prepare(node, wait_for_images=task.record.config.node_setup.all is not None)
        optional = node.machine.instance_id in task.act.target.optional_setup
        setup_warning = MachineSetup(self._clients, node).run_on_master(
            MachineSetup.run_before_join, optional=optional
        )
        # Load the images while etcd starts: etcd needs none of them, and mostly waits. They must be loaded
        # before the promotion, because a voter whose disk fills up could cost the quorum.
        run_both(partial(self._start_learner, task, node), partial(install_package, self._clients, node))
        return setup_warning

    def _start_learner(self, task: StepCall, node: NodeTask) -> None:
        """Add the machine to etcd as a learner, unless an earlier attempt has, and start its etcd."""
        ecs, members = self._recall_etcd(task)
        name, ip = node.machine.node_name, node.machine.private_ip
        existing_member = members.member_on(node.machine.instance_id)
        own_id = (existing_member.id,) if existing_member else ()
        member_id = existing_member.id if existing_member else ""
        if not member_id:
            member_id = etcd.parse_added_member(run_on_voter(ecs, members, etcd.add_etcd_learner(name, ip)))
        endpoints = [member.client_url for _, member in members.healthy_voters(own_id) if member.client_url]
        operation = etcd.start_joining_etcd(name, ip, task.record.uid, member_id, endpoints)
        self._joiner.run(node, operation)

    @attempt_activity
    def promote_member(self, task: StepCall) -> None:
        """Promote an etcd learner to a voter. etcd rejects a learner that has not caught up."""
        ecs, members = self._recall_etcd(task)
        member_id = _require_member_id(task, members)
        operation = etcd.promote_etcd_member(member_id, _PROMOTION_SECONDS)
        run_on_voter(ecs, members, operation, besides=(member_id,))

    @step_activity
    def join_control_plane(self, task: StepCall) -> StepResult:
        """Join machines that are etcd voters to the control plane, in parallel, with their pod network."""
        memory = self._recall(task)

        def join_one(instance_id: str) -> Attempt:
            optional = instance_id in task.act.target.optional_setup
            prepared = is_prepared(memory, task.record, instance_id, clock.now())
            join = partial(self._joiner.join_control_plane, optional_setup=optional, prepared=prepared)
            return run_attempt_on(task, instance_id, lambda: join(self._node_task(task, instance_id)))

        calls = [partial(join_one, instance_id) for instance_id in task.act.target.instance_ids]
        return StepResult(attempts=tuple(run_parallel(calls, MAX_PARALLEL_JOINS)))

    @attempt_activity
    def check_master(self, task: StepCall) -> str:
        """Check that a new master reads Secrets, runs its controllers and reaches Services."""
        ecs = self._clients.ecs(task.record.provider)
        return _await_working_master(ecs, task.record, task.act.target.instance_id)

    @attempt_activity
    def set_master_backends(self, task: StepCall) -> None:
        """Make the target's machines the load balancer's only backends. With two or more, spread CoreDNS."""
        instance_ids = task.act.target.instance_ids
        update_backends(self._clients.ros(task.record.provider), task.record, instance_ids, task.attempt_id)
        if len(instance_ids) > 1:
            _spread_dns(self._clients, task.record)

    @attempt_activity
    def move_leader(self, task: StepCall) -> None:
        """Move etcd's leadership to the member `target.to_member_id`."""
        ecs, members = self._recall_etcd(task)
        run_on_voter(ecs, members, etcd.move_etcd_leader(task.act.target.to_member_id))

    @attempt_activity
    def defragment(self, task: StepCall) -> None:
        """Free the unused space in the database file of the master's etcd member."""
        ecs, members = self._read_etcd(task)
        member_id = _require_member_id(task, members)
        voting_members = voters(members.members)
        projected = project_change(members.members, MembershipChange(ChangeKind.INTERRUPT, member_id))
        # Defragmenting pauses the member. Accept that risk if etcd is full: it already rejects all writes.
        is_full = any(member.full for member in members.members)
        if len(voting_members) > 1 and not is_full and not projected.safe:
            raise PermanentError(f"pausing its etcd member would risk the quorum: {projected.reason}")
        machine = require_machine(ecs, task.record, task.act.target.instance_id)
        run_operation(ecs, machine.instance_id, etcd.defragment_etcd_member(machine.private_ip))

    @attempt_activity
    def remove_member(self, task: StepCall) -> str:
        """Remove the member from etcd, then stop the services on its machine if that still responds."""
        ecs, members = self._read_etcd(task)
        target = task.act.target
        member_id = _find_member_id(task, members)
        machine = next(
            (machine for machine in members.machines if machine.instance_id == target.instance_id), None
        )
        if member_id:
            _require_safe_removal(task, members, member_id, machine_exists=machine is not None)
            is_healthy_voter = any(member.id == member_id for _, member in members.healthy_voters())
            # A working master's API server is stopped first, so that it gets no requests without its etcd.
            with _stopped_api_server(ecs, target.instance_id) if is_healthy_voter else nullcontext():
                run_on_voter(ecs, members, etcd.remove_etcd_member(member_id), besides=(member_id,))
        if machine is None or machine.status != "Running":
            return ""
        # The machine is no longer a master, so its services must not start again.
        result = query_machine(ecs, machine.instance_id, leave_cluster(), _STOP_SECONDS)
        return f"could not stop the services on {machine.instance_id}" if result.output is None else ""

    @step_activity
    def restart_controllers(self, task: StepCall) -> StepResult:
        """Restart the controller manager and the scheduler on the target's masters, in parallel."""
        return repairs.restart_controllers(self._clients, task)

    @step_activity
    def repair_joins(self, task: StepCall) -> StepResult:
        """Rewrite the damaged objects that joins need."""
        return repairs.repair_joins(self._clients, task)

    def _launch(self, task: StepCall, number: int, zone_id: str) -> Attempt:
        """Launch one master's machine and install the binaries. Return an attempt for its zone."""
        launched = []

        def launch() -> str:
            record = task.record
            token = names.client_token(record.uid, f"master/{task.attempt_id}/{number}")
            outputs = read_outputs(self._clients, record)
            tags = {names.TAG_ROLE: names.ROLE_MASTER}
            instance_id = run_master(self._clients, record, outputs, zone_id, tags, token)
            launched.append(instance_id)
            await_running(self._clients.ecs(record.provider), instance_id)
            # A failed installation must not count as a failed launch in this zone. The step that joins the
            # machine installs again, and reports the error.
            with suppress(PermanentError):
                node = self._node_task(task, instance_id)
                # The masters then join etcd one at a time, so do now what they can do in parallel.
                run_both(
                    partial(install_package, self._clients, node, wait_for_images=False),
                    partial(prepare_identity, self._clients, node),
                )
            return instance_id

        attempt = run_attempt_on(task, zone_id, launch)
        return attempt.model_copy(update={"launched": tuple(launched)})

    def _read_etcd(self, task: StepCall) -> tuple[EcsClient, Membership]:
        ecs = self._clients.ecs(task.record.provider)
        return ecs, read_membership(ecs, machines_in_service(ecs, task.record))

    def _recall_etcd(self, task: StepCall) -> tuple[EcsClient, Membership]:
        """Like `_read_etcd`, but prefer the members that the deciding pass has read.

        This is only for steps whose script checks the members itself, and that remove or pause no member.
        """
        members = recent_members(self._recall(task), clock.now())
        if not members:
            return self._read_etcd(task)
        ecs = self._clients.ecs(task.record.provider)
        return ecs, Membership(members, tuple(machines_in_service(ecs, task.record)))

    def _recall(self, task: StepCall) -> Memory:
        """Return the stored memory; an empty one if it is unreadable, or if an earlier try has failed."""
        if activity.info().attempt == 1:
            with suppress(WdripError):
                loaded = read_memory(self._clients, task.cluster)
                if loaded.fresh:
                    return loaded.memory
        return Memory()

    def _node_task(self, task: StepCall, instance_id: str) -> NodeTask:
        ecs = self._clients.ecs(task.record.provider)
        return NodeTask(record=task.record, machine=require_machine(ecs, task.record, instance_id))


class MasterSets:
    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def set_replicas(self, task: ScaleTask) -> None:
        """Write the MasterSet's `spec.replicas`, as `kubectl scale` does.

        Raises PermanentError if there is no MasterSet or the write is refused. The workflow retries later,
        and does other work meanwhile.
        """
        with cluster_api(self._clients, read_record(self._clients, task.cluster)) as api:
            try:
                api.set_replicas(task.replicas)
            except TemporaryError as error:
                if extract_refusal(error):
                    raise PermanentError(str(error)) from None
                raise


@contextmanager
def _stopped_api_server(ecs: EcsClient, instance_id: str) -> Iterator[None]:
    """Stop the master's API server if it responds, and start it again if the block fails."""
    query_machine(ecs, instance_id, stop_api_server(), _STOP_SECONDS)
    try:
        yield
    except WdripError:
        query_machine(ecs, instance_id, restart_services(), _STOP_SECONDS)
        raise


def _require_safe_removal(
    task: StepCall, members: Membership, member_id: str, *, machine_exists: bool
) -> None:
    """Raise PermanentError if the removal endangers etcd, or wrongly assumes that the machine is gone."""
    projected = project_change(members.members, MembershipChange(ChangeKind.REMOVE, member_id))
    if not projected.safe:
        raise PermanentError(f"its etcd member was not removed: {projected.reason}")
    target = task.act.target
    # The planner leaves the zone empty if it found no machine for the member.
    was_planned_as_gone = not target.zone_id
    if machine_exists and was_planned_as_gone:
        raise PermanentError(f"machine {target.instance_id} still exists, so its etcd member was not removed")


def _require_member_id(task: StepCall, members: Membership) -> str:
    """Return the id of the step's etcd member. Raises PermanentError if etcd has no such member."""
    member_id = _find_member_id(task, members)
    if member_id is None:
        raise PermanentError(f"{task.act.target.instance_id} has no etcd member")
    return member_id


def _find_member_id(task: StepCall, members: Membership) -> str | None:
    """Return the id of the etcd member that the step names, or else of the one on the step's machine.

    None if etcd has no such member.
    """
    target = task.act.target
    member_id = target.member_id
    if not member_id:
        member = members.member_on(target.instance_id)
        member_id = member.id if member else ""
    return member_id if any(member.id == member_id for member in members.members) else None


def _spread_dns(clients: Clients, record: ClusterRecord) -> None:
    """Evict one CoreDNS pod if all run on one Node.

    They were scheduled when there was no other Node, and Kubernetes does not move pods. Failures are ignored:
    the next new master tries again.
    """
    with suppress(WdripError), cluster_api(clients, record) as api:
        deployment = api.system_object("deployments", DNS)
        if deployment is None:
            return
        pods = [addon_pod(pod) for pod in api.list_system_pods()]
        schedulable = {node.name for node in api.nodes() if node.is_ready and not node.unschedulable}
        pod = choose_pod_to_move(deployment_addon(deployment), pods, schedulable)
        if pod:
            api.evict(SYSTEM, pod)


def _await_working_master(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> str:
    """Wait until a new master passes its checks. Raises PermanentError with the checks that fail.

    A check that also fails on an outdated master was not broken by the change, and is returned as a note.
    """
    machines = machines_in_service(ecs, record)
    began = monotonic()

    def find_disagreement() -> str:
        reports = query_masters(ecs, machines, at_once=True)
        return reports.split or reports.disagreement

    def probe() -> dict[str, str] | Pending:
        """Return the problem of each failed check, or Pending while the master may still be starting."""
        failures, disagreement = run_both(
            partial(_find_problems, ecs, record, instance_id), find_disagreement
        )
        if disagreement:
            failures["etcd"] = disagreement
        if failures and monotonic() - began < STARTUP_SECONDS:
            return Pending(seen="; ".join(failures.values()))
        return failures

    problems = wait_for(f"the new master {instance_id} to work", probe, "see `wdrip diagnose`")
    if not problems:
        return ""
    specs = DesiredSpecs.of(record)
    masters = (machine for machine in machines if machine.role == names.ROLE_MASTER)
    running = (master for master in masters if master.status == "Running")
    old_master = next((master for master in running if specs.is_master_outdated(master.spec)), None)
    old_problems = _find_problems(ecs, record, old_master.instance_id) if old_master else {}
    if new_problems := [problem for check, problem in problems.items() if check not in old_problems]:
        raise PermanentError("; ".join(new_problems))
    return f"also fails on the outdated masters: {'; '.join(problems.values())}"


def _find_problems(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> dict[str, str]:
    """Test a master's components and its access to Services. Return the problem of each failed check."""
    run = partial(run_operation, ecs, instance_id)
    master_output, services_output = run_both(
        partial(run, change_operations.check_master()),
        partial(run, operations.try_services(record.config.network.domain)),
    )
    problems = change_operations.parse_master_problems(master_output)
    result = operations.parse_services_result(services_output)
    # `none` means that the cluster has no DNS to test.
    return problems if result == "ok" or result.startswith("none") else {**problems, "services": result}
