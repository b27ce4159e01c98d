"""Builds and verifies the new first master of a recovery, before any existing machine is changed."""

from collections import Counter
from collections.abc import Sequence
from functools import partial

from activities.backup.drills import check_object_size
from activities.backup.snapshots import URL_SECONDS
from activities.create.first_master import Bootstrap, kubeadm_yaml
from activities.machine.join import NodeJoiner
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import await_running, cluster_tags, look_up, to_machine_record
from activities.machine.run_command import run_operation
from activities.recovery.old_machines import describe_instances
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.backup_source import find_backup_bucket
from activities.support import clock
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import InitTask, NodeTask
from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.errors import OutOfStockError
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Verification
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.recovery.plan import RestoredEtcd
from wdrip.nodes import backup_operations as backups
from wdrip.nodes import operations
from wdrip.nodes import recovery_operations as recovery
from wdrip.nodes.launcher import NodeOperation
from wdrip.planning.topology import instance_of, is_orphaned

_NODES_PER_COMMAND = 100
"""How many Nodes one command removes. A command's size is limited."""


class RecoveryMasters:
    """Every stage is idempotent."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._bootstrap = Bootstrap(clients)
        self._joining = NodeJoiner(clients)

    @stage_activity("build_recovery_master")
    def build_recovery_master(self, task: StageCall) -> MachineRecord:
        """Launch a machine, install the package and deliver the staged secrets.

        Raises PermanentError if all of the cluster's zones are out of stock.
        """
        record, ecs = task.record, self._ecs(task)
        machine = to_machine_record(await_running(ecs, self._launch_machine(task)), names.ROLE_MASTER)
        self._joining.prepare(
            NodeTask(record=record, machine=machine),
            names.staged_secrets_key(record.name, task.attempt_id),
        )
        return machine

    @stage_activity("prove_backup")
    def run_restore_test(self, task: StageCall) -> Verification:
        """Restore the backup into a temporary etcd on the new machine, and store the result in its entry."""
        entry, provider = task.backup, task.record.provider
        store = BackupStore(self._clients.bucket(provider), entry.name)
        with store.use(entry.date):
            result = check_object_size(
                find_backup_bucket(self._clients, provider, entry), entry
            ) or self._verify(task)
            store.record_verification(entry.date, result)
        return result

    @stage_activity("restore_backup")
    def restore_backup(self, task: StageCall) -> RestoredEtcd:
        """Start a one-member etcd from the backup. Raises PermanentError if its data does not match."""
        entry, machine = task.backup, task.node.machine
        url = find_backup_bucket(self._clients, task.record.provider, entry).presigned_get(
            entry.path, URL_SECONDS
        )
        operation = backups.restore_etcd(entry, url, machine.node_name, machine.private_ip, task.attempt_id)
        output = self._run(task, operation)
        try:
            return backups.parse_restored_etcd(output)
        except ValueError as error:
            raise PermanentError(f"{machine.instance_id} did not report what it restored: {error}") from error

    @stage_activity("start_restored_control_plane")
    def start_restored_control_plane(self, task: StageCall) -> None:
        """Start the private API server with certificates for this cluster, and register the new Node."""
        record, machine = task.record, task.node.machine
        config = kubeadm_yaml(
            InitTask(record=record, machine=machine, outputs=read_outputs(self._clients, record))
        )
        self._run(
            task, recovery.prepare_restored(config, machine.node_name, names.endpoint_name(record.name))
        )

    @stage_activity("clean_stale")
    def remove_stale_nodes(self, task: StageCall) -> tuple[str, ...]:
        """Delete the restored Nodes whose machines are gone, with their objects. Return their names.

        Onto another cluster, all Nodes but the new one are deleted and none is returned: there may be a
        thousand.
        """
        machine = task.node.machine
        endpoint, network = names.endpoint_name(task.record.name), task.record.config.network
        clean = partial(recovery.clean_after_restore, machine.node_name, endpoint, network)
        if not task.plan.in_place:
            self._run(task, clean(all_others=True))
            return ()
        nodes = operations.parse_node_names(self._run(task, operations.list_nodes()))
        live = {machine.instance_id: machine.private_ip} | self._find_live_machines(task, nodes)
        gone = sorted(node for node in nodes if is_orphaned(node, live))
        for start in range(0, max(len(gone), 1), _NODES_PER_COMMAND):
            self._run(task, clean(gone[start : start + _NODES_PER_COMMAND]))
        return tuple(gone)

    @stage_activity("check_restored_node")
    def check_restored_node(self, task: StageCall) -> None:
        """Wait until the new Node is Ready, then replace the private API server with the control plane.

        The load balancer does not route to it yet.
        """
        machine, own_network = task.node.machine, task.record.config.network.is_ours
        if own_network:
            self._bootstrap.configure_pod_network(task.node)
        endpoint = names.endpoint_name(task.record.name)
        self._run(
            task,
            recovery.start_restored(machine.node_name, endpoint, machine.private_ip, own_network=own_network),
        )

    @stage_activity("release_recovery_master")
    def release_recovery_master(self, task: StageCall) -> None:
        """Roll back `build_recovery_master`: delete the machine, and wait until it is gone."""
        ecs = self._ecs(task)

        def delete_remaining() -> bool | Pending:
            remaining = self._find_new_masters(task)
            for machine in remaining:
                ecs.delete_instance(machine.instance_id)
            return not remaining or Pending(seen=describe_instances(remaining))

        wait_for("the recovery's machine to be gone", delete_remaining, "delete it in the ECS console")

    def _verify(self, task: StageCall) -> Verification:
        entry = task.backup
        url = find_backup_bucket(self._clients, task.record.provider, entry).presigned_get(
            entry.path, URL_SECONDS
        )
        output = self._run(task, backups.verify_snapshot(entry, url, keep=True))
        try:
            return backups.parse_verification(output, clock.now())
        except ValueError as error:
            raise PermanentError(
                f"{task.node.machine.instance_id} reported no verification result: {error}"
            ) from error

    def _launch_machine(self, task: StageCall) -> str:
        """Launch this recovery's machine, unless it exists, and return its instance id.

        Zones with fewer old masters are tried first: their zone may be why the cluster was lost.
        """
        record = task.record
        if found := self._find_new_masters(task):
            return found[0].instance_id
        outputs = read_outputs(self._clients, record)
        tags = {names.TAG_ROLE: names.ROLE_COMING, names.TAG_RECOVERY: task.attempt_id}
        old = Counter(machine.zone_id for machine in record.machines if machine.role == names.ROLE_MASTER)
        reasons = []
        for zone in sorted(record.config.iaas.all_zones, key=lambda zone: old[zone]):
            token = names.client_token(record.uid, f"recovery/{task.attempt_id}/{zone}")
            try:
                return run_master(self._clients, record, outputs, zone, tags, token)
            except OutOfStockError as error:
                reasons.append(str(error))
        raise PermanentError("; ".join(reasons))

    def _find_live_machines(self, task: StageCall, nodes: Sequence[str]) -> dict[str, str]:
        """Return the private address by instance id of these Nodes' machines that are still in service.

        The address is empty if ECS did not say whether the machine exists. Machines are looked up by id,
        because a live worker node may have lost its tags.
        """
        ids = [instance for node in nodes if (instance := instance_of(node))]
        found = look_up(self._ecs(task), task.record, ids)
        return {machine.instance_id: machine.private_ip for machine in found.found} | dict.fromkeys(
            found.failed, ""
        )

    def _find_new_masters(self, task: StageCall) -> list[Instance]:
        instances = self._ecs(task).instances(tags=cluster_tags(task.record))
        return [instance for instance in instances if _is_new_master(instance, task.attempt_id)]

    def _ecs(self, task: StageCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)

    def _run(self, task: StageCall, operation: NodeOperation) -> str:
        return run_operation(self._ecs(task), task.node.machine.instance_id, operation)


def _is_new_master(instance: Instance, attempt_id: str) -> bool:
    tags = instance.tags
    return tags.get(names.TAG_RECOVERY) == attempt_id and tags.get(names.TAG_ROLE) == names.ROLE_COMING
