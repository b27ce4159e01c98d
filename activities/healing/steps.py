"""The steps that apply to any machine, master or worker."""

from contextlib import suppress
from functools import partial

from temporalio import activity

from activities.api.session import await_node, cluster_api
from activities.machine.bootstrap import prepare_disks, replace_kubelet_certificate
from activities.machine.consent import check_local_volumes
from activities.machine.drain import drain
from activities.machine.join import NodeJoiner
from activities.machine.local_data import list_pods_with_data, recall_mounts
from activities.machine.lookup import (
    await_running,
    await_status,
    cluster_tags,
    delete_and_await,
    find_machine,
    find_retired,
    is_in_cluster_network,
    require_machine,
    responds_after_boot,
    start_when_possible,
)
from activities.machine.node_labels import carry_over
from activities.machine.pool_spec import read_usable_pool
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from activities.masters.drain import drain_working_master
from activities.masters.held import hold_master, release
from activities.runtime.step_activity import (
    StepCall,
    attempt_activity,
    make_attempt,
    run_attempt,
    run_attempt_on,
    step_activity,
)
from activities.store.memory import read_memory
from activities.support.clients import Clients
from activities.tasks import NodeTask, StepResult
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.api.node_pool import DrainPolicy, NodePoolSpec
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.digests import tag_with_new_disk
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.attempt import Outcome
from wdrip.nodes.operations import lacks_kubelet_certificate, renew_certificates, restart_services
from wdrip.planning.pools.drain import DrainOutcome

RESPONSE_SECONDS = 120
"""How long Cloud Assistant may take to respond after a reboot; 20 s is usual."""

HEALING_DRAIN_SECONDS = 900
"""The maximum drain time before a remediation, even if the pool allows more. It is shorter than the step's
deadline, so that the result can name what blocked the drain."""

MASTER_DRAIN = DrainPolicy(timeout_seconds=300)
"""A master runs few pods besides its own. No other step runs during its drain, so the timeout is short."""


class MachineSteps:
    """The activities that drain, heal and delete machines. All are idempotent."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._joiner = NodeJoiner(clients)

    @step_activity
    def drain(self, task: StepCall) -> StepResult:
        """Cordon the Node and evict its pods until the deadline. Remaining pods are only reported."""
        must_keep_workloads_ready = task.act.target.watched
        if must_keep_workloads_ready:
            return run_attempt(task, partial(self._drain_working_master, task))
        name = self._node_name(task)
        if not name:
            return StepResult(attempts=(make_attempt(task, Outcome.DONE, "it has no Node"),))
        with cluster_api(self._clients, task.record) as api:
            policy = self._read_drain_policy(task, api)
            try:
                # A Node that replaces this one inherits the labels that users have set.
                for replacement in task.act.target.heirs:
                    carry_over(api, name, replacement)
                # On another Node, a pod would not start, or would start on an empty hostPath directory.
                # So pods with local data are not evicted.
                result = drain(api, name, policy, None, list_pods_with_data(api, name))
            except WdripError as error:
                if extract_refusal(error) is None:
                    raise
                # A webhook or policy rejected a request. Return that as a failed attempt: if it were raised,
                # Temporal would retry until the deadline and block all other steps.
                return StepResult(attempts=(make_attempt(task, Outcome.FAILED, error),))
        outcome = Outcome.DONE if result.outcome is DrainOutcome.EMPTY else Outcome.FAILED
        blocked_by = result.blocked[0].budget if result.blocked else ""
        # Omit the advice for pools that `result.message` has: healing continues even if pods are left.
        left = result.remaining or result.message
        detail = result.refusal.describe("pods were left on the Node: ") if result.refusal else left
        attempt = make_attempt(task, outcome, detail, refusal=result.refusal, blocked_by=blocked_by)
        return StepResult(attempts=(attempt,))

    @attempt_activity
    def uncordon(self, task: StepCall) -> None:
        """Uncordon the Node; a missing one is ignored."""
        with cluster_api(self._clients, task.record) as api:
            api.set_unschedulable(self._node_name(task), False)

    @attempt_activity
    def start_machine(self, task: StepCall) -> None:
        """Start a stopped machine, and wait until its Cloud Assistant responds."""
        ecs, instance_id = self._ecs(task), task.act.target.instance_id
        machine = self._require_machine(task)
        if machine.status == "Stopped":
            ecs.start_instance(instance_id)
        await_running(ecs, instance_id)

    @attempt_activity
    def restart_services(self, task: StepCall) -> None:
        """Restart containerd, the kubelet and a stopped etcd, and replace an expired kubelet certificate.

        Fails if the machine starts no command within a minute, so that healing can go on to a reboot.
        """
        machine, ecs = self._require_machine(task), self._ecs(task)
        output = run_operation(ecs, machine.instance_id, restart_services(), start_within=DELIVERY_TIMEOUT)
        if lacks_kubelet_certificate(output):
            replace_kubelet_certificate(self._clients, _node_task(task, machine))

    @attempt_activity
    def renew_certificates(self, task: StepCall) -> None:
        """Renew a master's certificates, and wait until its API server uses the new one."""
        machine, ecs = self._require_machine(task), self._ecs(task)
        output = run_operation(ecs, machine.instance_id, renew_certificates())
        if lacks_kubelet_certificate(output):
            # The kubelet's certificate has expired. Replace it, and repeat the renewal.
            replace_kubelet_certificate(self._clients, _node_task(task, machine))
            run_operation(ecs, machine.instance_id, renew_certificates())

    @attempt_activity
    def reboot(self, task: StepCall) -> str:
        """Force a reboot, since the machine's fault may prevent a clean shutdown.

        Succeeds once the machine is running. If it still does not respond, the reboot counts as ineffective.
        """
        ecs, instance_id = self._ecs(task), task.act.target.instance_id
        if self._require_machine(task).status == "Stopped":
            ecs.start_instance(instance_id)
        elif not activity.info().heartbeat_details:
            # A retry, which has heartbeat details, must not interrupt the boot.
            ecs.reboot_instance(instance_id, force=True)
        responds = responds_after_boot(ecs, instance_id, RESPONSE_SECONDS)
        return "" if responds else "it is running again, but its Cloud Assistant is not responding"

    @attempt_activity
    def replace_system_disk(self, task: StepCall) -> str:
        """Replace the system disk, and wait until Cloud Assistant responds."""
        record, ecs, instance_id = task.record, self._ecs(task), task.act.target.instance_id
        machine = self._require_machine(task)
        iaas = record.config.iaas
        token = names.client_token(record.uid, f"disk/{task.attempt_id}")
        # Check what ECS would reject before the machine is stopped.
        gigabytes = max(ecs.system_disk_gigabytes(instance_id), self._desired_disk_gigabytes(task, machine))
        image = ecs.image(machine.image_id)
        if image is None or image.status != "Available":
            raise PermanentError(
                f"its image {machine.image_id} is not available, so its disk was not replaced"
            )
        data_loss_note = self._check_local_volumes(task, machine)
        if machine.status != "Stopped":
            ecs.stop_instance(instance_id, force=True, keep_capacity=True)
            await_status(ecs, instance_id, "Stopped")
        try:
            # The token makes a retry idempotent: it only starts the machine again.
            ecs.replace_system_disk(
                instance_id, machine.image_id, gigabytes, token, iaas.key_pair_name, iaas.tags
            )
        except PermanentError:
            ecs.start_instance(instance_id)
            raise
        spec_tag = tag_with_new_disk(record, machine.spec, master=machine.role == names.ROLE_MASTER)
        if spec_tag != machine.spec:
            # If ECS has no room for the tag, the machine counts as outdated. Start it anyway.
            with suppress(PermanentError):
                ecs.tag_instances([instance_id], {names.TAG_SPEC: spec_tag})
        start_when_possible(ecs, instance_id)
        await_running(ecs, instance_id)
        return data_loss_note

    @attempt_activity
    def join_worker(self, task: StepCall) -> None:
        """Install the software, join the machine to its pool, and wait until its Node is Ready."""
        machine = self._require_machine(task)
        with cluster_api(self._clients, task.record) as api:
            pool = read_usable_pool(self._clients, task, api, machine.node_pool)
            if pool is None and (manifest := api.node_pool(machine.node_pool)):
                # The pool was refused before wdrip accepted any spec. That stops launches, but not a join.
                pool = node_pool_state(manifest)
        if pool is None or pool.problems:
            raise PermanentError(f"there is no node pool {machine.node_pool} with a valid spec")
        # Mount the data disks first: the join would treat them as new disks, and might format them.
        prepare_disks(self._clients, _node_task(task, machine), were_used=True)
        self.join_and_await(task, machine.instance_id, machine.node_pool, pool.spec)

    @attempt_activity
    def delete_machine(self, task: StepCall) -> str:
        """Delete the machine with its disk, and wait until it is gone.

        A former master with local volumes is held (taken out of service, but not deleted), so that its
        replacement does not wait for a user.
        """
        ecs, target = self._ecs(task), task.act.target
        machine = self._find_machine(task)
        if machine is None:
            # It is out of service: either gone, or a former master that is held.
            return self._release_held(task)
        with cluster_api(self._clients, task.record) as api:
            # The planner sets `held_for` if it already knows that the master must be held.
            if target.held_for:
                return hold_master(ecs, api, machine, target.held_for)
            try:
                data_loss_note = check_local_volumes(self._clients, task.record, api, machine)
            except WdripError:
                if machine.role != names.ROLE_MASTER:
                    raise
                return hold_master(ecs, api, machine)
        delete_and_await(ecs, task.record, target.instance_id)
        return data_loss_note

    @attempt_activity
    def delete_node(self, task: StepCall) -> None:
        """Delete the Node object, unless its machine exists after all."""
        target = task.act.target
        if self._find_machine(task) or find_retired(self._ecs(task), task.record, [target.instance_id]):
            raise PermanentError(f"machine {target.instance_id} still exists, so its Node was not deleted")
        with cluster_api(self._clients, task.record) as api:
            api.delete_node(target.node_name)

    @step_activity
    def tag_machines(self, task: StepCall) -> StepResult:
        """Restore the missing cluster, role, pool, spec and data disk tags of machines."""
        return StepResult(
            attempts=tuple(
                run_attempt_on(task, instance_id, partial(self._tag, task, instance_id))
                for instance_id in task.act.target.instance_ids
            )
        )

    def _tag(self, task: StepCall, instance_id: str) -> str:
        """Restore one machine's tags, after checking that it belongs to the cluster. Return a note."""
        ecs, record, pool = self._ecs(task), task.record, task.act.target.node_pool
        if find_machine(ecs, record, instance_id) is None:
            raise PermanentError(f"machine {instance_id} is gone, or has another cluster's tags")
        instance = ecs.instance(instance_id)
        if instance is None or not is_in_cluster_network(instance, record):
            place = "security group" if record.config.iaas.vpc else "VPC"
            raise PermanentError(
                f"machine {instance_id} is not in the cluster's {place}, so it was not tagged"
            )
        role = names.ROLE_WORKER if pool else names.ROLE_MASTER
        tags = {names.TAG_ROLE: role, **({names.TAG_NODE_POOL: pool} if pool else {})}
        # The cluster and role tags are restored even if the memory cannot be read.
        with suppress(WdripError):
            known = read_memory(self._clients, task.cluster).memory.machines.get(instance_id)
            # Without this tag, an upgraded master and its backups would seem to have the original version.
            if known and known.spec and not instance.tags.get(names.TAG_SPEC):
                tags[names.TAG_SPEC] = known.spec
            if known and known.data_disks and not instance.data_disks:
                tags[names.TAG_DATA_DISKS] = str(known.data_disks)
        ecs.tag_instances([instance_id], {**cluster_tags(record), **tags})
        return f"tagged as a {role}"

    def _read_drain_policy(self, task: StepCall, api: ClusterApi) -> DrainPolicy:
        """Return the drain policy of the machine's pool, or else the masters', with its timeout capped."""
        machine = self._find_machine(task)
        pool = api.node_pool(machine.node_pool) if machine and machine.node_pool else None
        policy = node_pool_state(pool).spec.drain if pool else MASTER_DRAIN
        timeout = min(policy.timeout_seconds, HEALING_DRAIN_SECONDS)
        return policy.model_copy(update={"timeout_seconds": timeout})

    def _drain_working_master(self, task: StepCall) -> None:
        machine, mounts = self._require_machine(task), recall_mounts(self._clients, task.cluster)
        with cluster_api(self._clients, task.record) as api:
            try:
                check_local_volumes(self._clients, task.record, api, machine)
                drain_working_master(api, machine, task.act.target, MASTER_DRAIN, mounts)
            except TemporaryError as error:
                # If the API server is down, this check raises, and Temporal retries the activity. Any other
                # error is made permanent, because retries delay all healing.
                api.check_health()
                raise PermanentError(str(error)) from error

    def _release_held(self, task: StepCall) -> str:
        """Delete a held machine if it no longer has to be kept. Return a note for the history."""
        ecs, target = self._ecs(task), task.act.target
        for machine in find_retired(ecs, task.record, [target.instance_id]):
            if machine.hold:
                with cluster_api(self._clients, task.record) as api:
                    return release(self._clients, task.record, api, machine)
        return ""

    def _check_local_volumes(self, task: StepCall, machine: MachineState) -> str:
        with cluster_api(self._clients, task.record) as api:
            return check_local_volumes(self._clients, task.record, api, machine)

    def _desired_disk_gigabytes(self, task: StepCall, machine: MachineState) -> int:
        """Return the system disk size that the machine's pool, or else the cluster, specifies."""
        pool = None
        if machine.node_pool:
            with cluster_api(self._clients, task.record) as api:
                pool = read_usable_pool(self._clients, task, api, machine.node_pool)
        disk = pool.spec.infra.disk if pool else None
        return (disk or task.record.config.iaas.disk).gigabytes

    def join_and_await(self, task: StepCall, instance_id: str, pool: str, spec: NodePoolSpec) -> None:
        """Join the machine as a worker of the pool, and wait until its Node is Ready."""
        machine = require_machine(self._ecs(task), task.record, instance_id)
        node = NodeTask(record=task.record, machine=machine)
        self._joiner.join_worker(node, pool, spec)
        with cluster_api(self._clients, task.record) as api:
            await_node(api, machine.node_name)

    def _ecs(self, task: StepCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)

    def _find_machine(self, task: StepCall) -> MachineState | None:
        return find_machine(self._ecs(task), task.record, task.act.target.instance_id)

    def _require_machine(self, task: StepCall) -> MachineState:
        machine = self._find_machine(task)
        if machine is None:
            raise PermanentError(f"machine {task.act.target.instance_id} is gone")
        return machine

    def _node_name(self, task: StepCall) -> str:
        """Return the target's Node name, or else its machine's; empty if the machine is gone too."""
        if task.act.target.node_name:
            return task.act.target.node_name
        machine = self._find_machine(task)
        return machine.node_name if machine else ""


def _node_task(task: StepCall, machine: MachineState) -> NodeTask:
    return NodeTask(record=task.record, machine=machine.record)
