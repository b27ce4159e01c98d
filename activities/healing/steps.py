"""The steps that any machine may need."""

from functools import partial

from temporalio import activity

from activities.api.session import await_node, cluster_api
from activities.machine.bootstrap import replace_kubelet_certificate
from activities.machine.drain import drain
from activities.machine.join import NodeJoiner
from activities.machine.lookup import (
    answers_once_up,
    await_running,
    await_status,
    cluster_tags,
    delete_and_await,
    find_machine,
    require_machine,
)
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from activities.runtime.attempts import make_attempt, run_attempt, run_attempt_on
from activities.runtime.step_activity import StepCall, step_activity
from activities.support.clients import Clients
from activities.tasks import NodeTask, StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.objects import node_pool_state
from wdrip.errors import PermanentError, WdripError
from wdrip.models.api.node_pool import DrainPolicy, NodePoolSpec
from wdrip.models.observation.cluster import MachineState
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.reconcile.memory import Outcome
from wdrip.nodes.operations import lacks_kubelet_certificate, renew_certificates, restart_services
from wdrip.planning.pools.drain import DrainOutcome

ANSWER_SECONDS = 120
"""How long a rebooted machine may take until its Cloud Assistant answers; 20 s are usual."""

HEALING_DRAIN_SECONDS = 900
"""The longest drain before a remedy: the machine is unhealthy, whatever time its pool allows for others. It
ends before the step's own deadline, so that the result names what blocked it."""

MASTER_DRAIN = DrainPolicy(timeout_seconds=300)
"""A master's pods are mostly its own; pods that a budget still blocks after that are reported, not waited
for."""


class MachineSteps:
    """Drains, heals and deletes machines. Every step may be repeated."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._joining = NodeJoiner(clients)

    @step_activity("drain")
    def drain(self, task: StepCall) -> StepResult:
        """Cordon, and evict what can be evicted until the deadline; what is left is reported."""
        name = self._node_name(task)
        if not name:
            return StepResult(attempts=(make_attempt(task, Outcome.DONE, "it has no Node"),))
        with cluster_api(self._clients, task.record) as api:
            machine = self._found(task)
            pool = api.node_pool(machine.node_pool) if machine and machine.node_pool else None
            policy = node_pool_state(pool).spec.drain if pool else MASTER_DRAIN
            longest = min(policy.timeout_seconds, HEALING_DRAIN_SECONDS)
            policy = policy.model_copy(update={"timeout_seconds": longest})
            try:
                last = drain(api, name, policy)
            except WdripError as error:
                if extract_refusal(error) is None:
                    raise
                # Temporal would retry a webhook that is down until the deadline, and all else would wait.
                return StepResult(attempts=(make_attempt(task, Outcome.FAILED, str(error)),))
        outcome = Outcome.DONE if last.outcome is DrainOutcome.EMPTY else Outcome.FAILED
        blocked_by = last.blocked[0].budget if last.blocked else ""
        # The pool's advice for a refused eviction does not apply: after this drain the machine goes anyway.
        refusal = find_refusal(last.message)
        detail = refusal.describe("pods were left on the Node: ") if refusal else last.message
        return StepResult(attempts=(make_attempt(task, outcome, detail, blocked_by=blocked_by),))

    @step_activity("uncordon")
    def uncordon(self, task: StepCall) -> StepResult:
        """Uncordon the Node; a missing one is ignored."""

        def work() -> None:
            with cluster_api(self._clients, task.record) as api:
                api.set_unschedulable(self._node_name(task), False)

        return run_attempt(task, work)

    @step_activity("start_machine")
    def start_machine(self, task: StepCall) -> StepResult:
        """Start a stopped machine, until its Cloud Assistant answers."""

        def work() -> None:
            ecs, instance_id = self._ecs(task), task.act.target.instance_id
            machine = self._required(task)
            if machine.status == "Stopped":
                ecs.start_instance(instance_id)
            await_running(ecs, instance_id)

        return run_attempt(task, work)

    @step_activity("restart_services")
    def restart_services(self, task: StepCall) -> StepResult:
        """Restart containerd and the kubelet, and on a master an etcd that has stopped. A kubelet whose
        certificate has expired gets another one.

        A machine that starts no command has failed after a minute: the next remedy needs no answer from it.
        """

        def work() -> None:
            machine, ecs = self._required(task), self._ecs(task)
            output = run_operation(
                ecs, machine.instance_id, restart_services(), start_within=DELIVERY_TIMEOUT
            )
            if lacks_kubelet_certificate(output):
                replace_kubelet_certificate(self._clients, _node(task, machine))

        return run_attempt(task, work)

    @step_activity("renew_certificates")
    def renew_certificates(self, task: StepCall) -> StepResult:
        """Renew a master's certificates, until its API server uses the new one."""

        def work() -> None:
            machine, ecs = self._required(task), self._ecs(task)
            output = run_operation(ecs, machine.instance_id, renew_certificates())
            if lacks_kubelet_certificate(output):
                replace_kubelet_certificate(self._clients, _node(task, machine))
                run_operation(ecs, machine.instance_id, renew_certificates())

        return run_attempt(task, work)

    @step_activity("reboot")
    def reboot(self, task: StepCall) -> StepResult:
        """Restart the machine as with its reset button, since its fault may prevent a clean shutdown.

        Done when the machine runs again. One that still does not answer was rebooted without effect.
        """

        def work() -> str:
            ecs, instance_id = self._ecs(task), task.act.target.instance_id
            if self._required(task).status == "Stopped":
                ecs.start_instance(instance_id)
            elif not activity.info().heartbeat_details:
                # A repetition (known from the earlier heartbeats) must not interrupt the boot.
                ecs.reboot_instance(instance_id, force=True)
            answers = answers_once_up(ecs, instance_id, ANSWER_SECONDS)
            return "" if answers else "it runs again, but its Cloud Assistant does not answer"

        return run_attempt(task, work)

    @step_activity("replace_system_disk")
    def replace_system_disk(self, task: StepCall) -> StepResult:
        """Replace the system disk by a fresh one, until the Cloud Assistant answers."""
        return run_attempt(task, lambda: self._replace_disk(task))

    @step_activity("join_worker")
    def join_worker(self, task: StepCall) -> StepResult:
        """Install and `kubeadm join` as a worker of the machine's pool, up to a Ready Node."""

        def work() -> None:
            machine = self._required(task)
            with cluster_api(self._clients, task.record) as api:
                pool = api.node_pool(machine.node_pool)
            if pool is None:
                raise PermanentError(f"there is no node pool {machine.node_pool}")
            self.join_and_await(task, machine.instance_id, machine.node_pool, node_pool_state(pool).spec)

        return run_attempt(task, work)

    @step_activity("delete_machine")
    def delete_machine(self, task: StepCall) -> StepResult:
        """Delete the machine with its disk, and wait until it is gone."""

        def work() -> None:
            delete_and_await(self._ecs(task), task.record, task.act.target.instance_id)

        return run_attempt(task, work)

    @step_activity("delete_node")
    def delete_node(self, task: StepCall) -> StepResult:
        """Delete the Node object, unless its machine exists after all."""

        def work() -> None:
            target = task.act.target
            if self._found(task) is not None:
                raise PermanentError(f"machine {target.instance_id} exists; its Node stays")
            with cluster_api(self._clients, task.record) as api:
                api.delete_node(target.node_name)

        return run_attempt(task, work)

    @step_activity("tag_machines")
    def tag_machines(self, task: StepCall) -> StepResult:
        """Restore missing tags of machines: those of the cluster, of their role and of their pool."""
        return StepResult(
            attempts=tuple(
                run_attempt_on(task, instance_id, partial(self._tag, task, instance_id))
                for instance_id in task.act.target.instance_ids
            )
        )

    def _tag(self, task: StepCall, instance_id: str) -> str:
        ecs, record, pool = self._ecs(task), task.record, task.act.target.node_pool
        if find_machine(ecs, record, instance_id) is None:
            raise PermanentError(f"machine {instance_id} is gone, or has another cluster's tags")
        instance = ecs.instance(instance_id)
        if instance is None or instance.vpc_id != record.vpc_id:
            raise PermanentError(f"machine {instance_id} is not in the cluster's network and is not tagged")
        role = names.ROLE_WORKER if pool else names.ROLE_MASTER
        tags = {names.TAG_ROLE: role, **({names.TAG_NODE_POOL: pool} if pool else {})}
        ecs.tag_instances([instance_id], {**cluster_tags(record), **tags})
        return f"tagged as a {role}"

    def _replace_disk(self, task: StepCall) -> None:
        record, ecs, instance_id = task.record, self._ecs(task), task.act.target.instance_id
        machine = self._required(task)
        token = names.client_token(record.uid, f"disk/{task.attempt_id}")
        # Whatever ECS would reject is found out before the machine is stopped.
        gigabytes = max(ecs.system_disk_gigabytes(instance_id), self._disk_asked_for(task, machine))
        image = ecs.image(machine.image_id)
        if image is None or image.status != "Available":
            raise PermanentError(f"its image {machine.image_id} is not available; it keeps its disk")
        if machine.status != "Stopped":
            ecs.stop_instance(instance_id, force=True, keep_capacity=True)
            await_status(ecs, instance_id, "Stopped")
        try:
            # On a repetition the token makes it the same replacement; the machine is only started once more.
            ecs.replace_system_disk(instance_id, machine.image_id, gigabytes, token)
        except PermanentError:
            ecs.start_instance(instance_id)
            raise
        ecs.start_instance(instance_id)
        await_running(ecs, instance_id)

    def _disk_asked_for(self, task: StepCall, machine: MachineState) -> int:
        """GiB of the system disk that the machine's pool, or else the cluster, asks for."""
        pool = None
        if machine.node_pool:
            with cluster_api(self._clients, task.record) as api:
                pool = api.node_pool(machine.node_pool)
        disk = node_pool_state(pool).spec.infra.disk if pool else None
        return (disk or task.record.config.iaas.disk).gigabytes

    def join_and_await(self, task: StepCall, instance_id: str, pool: str, spec: NodePoolSpec) -> None:
        """Let the machine join as a worker of the pool and wait for its Ready Node."""
        machine = require_machine(self._ecs(task), task.record, instance_id)
        node = NodeTask(record=task.record, machine=machine)
        self._joining.join_worker(node, pool, spec)
        with cluster_api(self._clients, task.record) as api:
            await_node(api, machine.node_name)

    def _ecs(self, task: StepCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)

    def _found(self, task: StepCall) -> MachineState | None:
        return find_machine(self._ecs(task), task.record, task.act.target.instance_id)

    def _required(self, task: StepCall) -> MachineState:
        machine = self._found(task)
        if machine is None:
            raise PermanentError(f"machine {task.act.target.instance_id} is gone")
        return machine

    def _node_name(self, task: StepCall) -> str:
        """The Node that the act names, else the machine's; empty when neither exists."""
        machine = None if task.act.target.node_name else self._found(task)
        return task.act.target.node_name or (machine.node_name if machine else "")


def _node(task: StepCall, machine: MachineState) -> NodeTask:
    return NodeTask(record=task.record, machine=machine.record)
