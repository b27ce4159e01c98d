"""Repairs on running masters: the controllers, and the objects that joins need."""

from functools import partial

from activities.api.session import cluster_api
from activities.create.first_master import kubeadm_input
from activities.machine.etcd_members import MAX_PARALLEL_QUERIES, QUERY_SECONDS
from activities.machine.lookup import find_machine, require_machine
from activities.machine.run_command import DELIVERY_TIMEOUT, query_machine, run_operation
from activities.observation.join_check import find_join_problems
from activities.runtime.step_activity import StepCall, run_attempt_on
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.tasks import StepResult
from wdrip.clients.kubernetes.api import SYSTEM
from wdrip.errors import PermanentError
from wdrip.models.cluster.digests import made_from
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.observation.cluster import LEADER_LEASES
from wdrip.models.reconcile.attempt import Attempt
from wdrip.nodes import repair_operations as operations
from wdrip.nodes.kubeadm import init_config

_CONFIG_MAP = f"ConfigMap {SYSTEM}/"


def restart_controllers(clients: Clients, task: StepCall) -> StepResult:
    """Restart the controller manager and the scheduler on the target's masters, in parallel.

    A component is skipped on all masters if one of them runs it without leader election. Otherwise the
    restarted instance would become the leader, and two would be active.
    """
    ecs, masters = clients.ecs(task.record.provider), task.act.target.instance_ids
    queries = [
        partial(query_machine, ecs, master, operations.find_unelected(), QUERY_SECONDS) for master in masters
    ]
    outputs = [answer.output or "" for answer in run_parallel(queries, MAX_PARALLEL_QUERIES)]
    unelected = operations.parse_unelected("\n".join(outputs))
    components = [name for name in LEADER_LEASES if name not in unelected]
    notes = [f"{name} does not use its leader lease" for name in sorted(unelected)]

    def restart(instance_id: str) -> str:
        if not components:
            return "; ".join(notes)
        machine = require_machine(ecs, task.record, instance_id)
        # During a change, use the record that this master was installed from: if it is outdated, it has
        # neither the images nor the files of the present configuration.
        state = find_machine(ecs, task.record, instance_id) if task.record.change else None
        config = _kubeadm_config(made_from(task.record, state.spec) if state else task.record, machine)
        operation = operations.restart_controllers(config, components)
        try:
            output = run_operation(ecs, instance_id, operation, start_within=DELIVERY_TIMEOUT)
        except PermanentError as error:
            raise PermanentError("; ".join([*notes, str(error)])) from error
        return "; ".join([*notes, *_describe_replaced(output)])

    def attempt_restart(instance_id: str) -> Attempt:
        """Run `restart`, and record in its attempt which components run without leader election."""
        attempt = run_attempt_on(task, instance_id, partial(restart, instance_id))
        cause = attempt.cause.model_copy(update={"unelected": tuple(sorted(unelected))})
        return attempt.model_copy(update={"cause": cause})

    calls = [partial(attempt_restart, master) for master in masters]
    return StepResult(attempts=tuple(run_parallel(calls, MAX_PARALLEL_QUERIES)))


def repair_joins(clients: Clients, task: StepCall) -> StepResult:
    """Rewrite the damaged objects that joins need. Read them again first: a user may have repaired them."""
    record = task.record
    (instance_id,) = task.act.target.instance_ids

    def read_problems() -> dict[str, str]:
        with cluster_api(clients, record) as api:
            return find_join_problems(api)

    def repair() -> str:
        problems = read_problems()
        if not problems:
            return "nothing is left to repair"
        ecs = clients.ecs(record.provider)
        machine = require_machine(ecs, record, instance_id)
        damaged = [name.removeprefix(_CONFIG_MAP) for name in problems if name.startswith(_CONFIG_MAP)]
        operation = operations.repair_joins(
            _kubeadm_config(record, machine), record.kubernetes_version, machine.private_ip, damaged
        )
        output = run_operation(ecs, instance_id, operation, start_within=DELIVERY_TIMEOUT)
        return "; ".join([f"repaired {', '.join(problems)}", *_describe_replaced(output)])

    return StepResult(attempts=(run_attempt_on(task, instance_id, repair),))


def _kubeadm_config(record: ClusterRecord, machine: MachineRecord) -> str:
    endpoints = (record.endpoints.private, record.endpoints.public)
    version = record.kubernetes_version
    return init_config(kubeadm_input(record.config, version, machine, endpoints, record.transition))


def _describe_replaced(output: str) -> list[str]:
    paths = operations.parse_replaced_paths(output)
    return [f"the replaced content is saved on the machine as {', '.join(paths)}"] if paths else []
