"""Launches and releases the machine of a sandbox.

The machine has the cluster's tags, so deleting the cluster removes it. Its role tag is that of an unfinished
recovery master, which no version of wdrip reconciles. It has no RAM role.

Its security group is created and deleted with it, outside the stack. This works for older clusters too, and a
sandbox never competes with the cluster's workflow for an update of the stack.
"""

from temporalio import activity

from activities.delete.teardown import delete_instances, delete_sandbox_groups
from activities.machine.launch import read_outputs
from activities.machine.lookup import await_running, cluster_tags, to_machine_record
from activities.sandbox.tasks import SandboxTask
from activities.store.records import read_record
from activities.support.clients import ActivityGroup, Clients
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_options import MachineOptions
from wdrip.clients.errors import ForbiddenError, OutOfStockError, QuotaExceededError
from wdrip.errors import InvalidInput, PermanentError
from wdrip.infrastructure.sandbox_rules import sandbox_egress
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, InfrastructureOutputs, MachineRecord, Phase
from wdrip.models.sandbox.machine import MACHINE_LIFETIME, SandboxMachine
from wdrip.store.sandboxes import SandboxStore

RELEASE_PAUSES = (2, 4, 8, 16)
"""Seconds between attempts to delete the security group. A deleted machine stays in it for a while."""


class SandboxMachines(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def launch_sandbox(self, task: SandboxTask) -> MachineRecord:
        """Launch a machine of the masters' type, and wait until it accepts commands.

        Raises InvalidInput if no zone has stock, or the cluster is being deleted.
        """
        record, ecs = self._read_host(task.cluster), self._clients.ecs(task.cluster.provider)
        entry = SandboxMachine(
            cluster_uid=record.uid,
            purpose=task.purpose,
            instance_type=record.config.iaas.instance,
            since=task.since,
            release_at=task.since + MACHINE_LIFETIME,
        )
        store = self._store(task.cluster)
        store.write_machine(entry)
        name = names.machine_name(record.name, "sandbox", task.token)
        existing = ecs.instances(tags=_tags(task))
        # Delete any machine that a terminated workflow left behind. The bucket no longer lists it.
        for machine in existing:
            if machine.name != name:
                ecs.delete_instance(machine.instance_id)
        launched = next((machine.instance_id for machine in existing if machine.name == name), "")
        outputs = read_outputs(self._clients, record)
        instance_id = launched or self._run_instance(record, outputs, entry, name, task)
        # Check again: a cluster deletion that began meanwhile may miss the machine and fail on its vSwitch.
        self._read_host(task.cluster)
        entry = entry.model_copy(update={"instance_id": instance_id})
        store.write_machine(entry)
        running = await_running(ecs, instance_id)
        if outputs.security_group_id in running.security_group_ids:
            store.write_machine(entry.model_copy(update={"shares_security_group": True}))
        return to_machine_record(running, names.ROLE_COMING)

    @activity.defn(no_thread_cancel_exception=True)
    def release_sandbox(self, task: SandboxTask) -> None:
        """Delete the machine and its security group. They are found by tags, even after a failed launch."""
        cluster, ecs = task.cluster, self._clients.ecs(task.cluster.provider)
        # Fall back to the id, because listing by tags is eventually consistent.
        ids = [task.instance_id] if task.instance_id else []
        delete_instances(
            ecs, "the sandbox's machine", lambda: ecs.instances(tags=_tags(task)) or ecs.instances(ids=ids)
        )
        self._store(cluster).remove_machine(task.purpose)
        delete_sandbox_groups(ecs, _tags(task), RELEASE_PAUSES)

    def _provide_group(self, record: ClusterRecord, outputs: InfrastructureOutputs, task: SandboxTask) -> str:
        """Create the sandbox's security group and return its id. If that is denied, use the cluster's."""
        ecs = self._clients.ecs(record.provider)
        oss_url = self._clients.provider(record.provider).oss_internal_endpoint
        groups, name = ecs.security_groups, f"wdrip-{record.name}-sandbox-{task.purpose}"
        try:
            tags = record.config.iaas.tags | cluster_tags(record) | _tags(task)
            existing_id = min(groups.find(_tags(task)), default="")
            resource_group = record.config.iaas.resource_group_id
            group_id = existing_id or groups.create(name, outputs.vpc_id, tags, resource_group)
            groups.add_egress(group_id, sandbox_egress(record.config, outputs, oss_url))
        except (ForbiddenError, QuotaExceededError) as error:
            activity.logger.warning("the sandbox shares the security group of %s: %s", record.name, error)
            delete_sandbox_groups(ecs, _tags(task))
            return outputs.security_group_id
        return group_id

    def _run_instance(
        self,
        record: ClusterRecord,
        outputs: InfrastructureOutputs,
        entry: SandboxMachine,
        name: str,
        task: SandboxTask,
    ) -> str:
        """Launch the machine in the first zone that can provide one, and return its instance id."""
        iaas, ecs = record.config.iaas, self._clients.ecs(record.provider)
        group_id = self._provide_group(record, outputs, task)
        tags = {
            **cluster_tags(record),
            names.TAG_SANDBOX: str(entry.purpose),
            names.TAG_ROLE: names.ROLE_COMING,
            # A recovery by wdrip 0.3 retires the machine, and its rollback restores this role.
            names.TAG_FORMER_ROLE: names.ROLE_COMING,
        }
        reasons = []
        for zone in iaas.all_zones:
            client_token = names.client_token(record.uid, f"sandbox/{task.token}/{zone}")
            try:
                return ecs.run_instance(
                    name=name,
                    image_id=iaas.image,
                    type_id=iaas.instance,
                    zone_id=zone,
                    vswitch_id=outputs.vswitch_ids[zone],
                    security_group_id=group_id,
                    disk_type=iaas.disk.type,
                    disk_gigabytes=iaas.disk.gigabytes,
                    role_name="",
                    tags=tags,
                    client_token=client_token,
                    metadata_tokens=iaas.metadata_tokens,
                    options=MachineOptions.of_sandbox(iaas),
                    release_at=entry.release_at,
                )
            except (OutOfStockError, QuotaExceededError) as error:
                reasons.append(str(error))
        raise InvalidInput(
            "iaas.instance",
            f"the sandbox needs a machine of type {iaas.instance}, which no zone of {record.name} provides "
            f"({reasons[-1]})",
            "try again later",
        )

    def _read_host(self, cluster: ClusterKey) -> ClusterRecord:
        """Return the host cluster's record. Raises InvalidInput if a sandbox cannot use its network."""
        record = read_record(self._clients, cluster, fresh=True)
        require_network(record)
        return record

    def _store(self, cluster: ClusterKey) -> SandboxStore:
        return SandboxStore(self._clients.bucket(cluster.provider), cluster.name, cluster.uid)


def _tags(task: SandboxTask) -> dict[str, str]:
    return {names.TAG_CLUSTER_UID: task.cluster.uid, names.TAG_SANDBOX: str(task.purpose)}


def require_network(record: ClusterRecord) -> None:
    """Raise InvalidInput unless a sandbox can run in the cluster's network. Its masters may all be dead."""
    if record.phase not in (Phase.RUNNING, Phase.RECOVERING):
        raise InvalidInput(
            "name",
            f"cluster {record.name} is {record.phase}, so a sandbox cannot use its network",
            "name a running cluster to host the sandbox",
        )


def connect(clients: Clients, cluster: ClusterKey, instance_id: str) -> EcsClient:
    """Return the ECS client. On a retry, first check that the sandbox's machine is still running.

    Raises PermanentError if it is not. Otherwise its commands would be retried until the timeout.
    """
    ecs = clients.ecs(cluster.provider)
    if activity.info().attempt > 1:
        instance = ecs.instance(instance_id)
        if instance is None or instance.status != "Running":
            state = instance.status if instance else "gone"
            raise PermanentError(f"the sandbox's machine {instance_id} is {state}")
    return ecs
