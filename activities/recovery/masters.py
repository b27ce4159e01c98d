"""The new first master of a recovery: built beside the present machines, and verified before anything is
touched."""

from collections import Counter
from collections.abc import Sequence
from functools import partial

from activities.backup.snapshots import URL_SECONDS
from activities.create.first_master import Bootstrap, kubeadm_yaml
from activities.machine.join import NodeJoiner
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import await_running, cluster_tags, look_up, to_machine_record
from activities.machine.run_command import run_operation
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
from wdrip.models.backup.index import Verification, VerificationKind
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.recovery.plan import RestoredEtcd
from wdrip.nodes import backup_operations as backups
from wdrip.nodes import operations
from wdrip.nodes import recovery_operations as recovery
from wdrip.nodes.operations import NodeOperation
from wdrip.planning.topology import instance_of, is_orphaned

_NODES_AT_ONCE = 100
"""Nodes that one command removes: its content is limited."""


class RecoveryMasters:
    """Builds, verifies and starts it. Every stage may be repeated."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._bootstrap = Bootstrap(clients)
        self._joining = NodeJoiner(clients)

    @stage_activity
    def build_recovery_master(self, task: StageCall) -> MachineRecord:
        """Start a machine, install the software and hand over the staged secrets.

        Raises PermanentError when no zone of the cluster gives a machine.
        """
        record, ecs = task.record, self._ecs(task)
        machine = to_machine_record(await_running(ecs, self._started(task)), names.ROLE_MASTER)
        self._joining.prepare(
            NodeTask(record=record, machine=machine),
            names.staged_secrets_key(record.name, task.attempt_id),
        )
        return machine

    @stage_activity
    def prove_backup(self, task: StageCall) -> Verification:
        """Restore the backup into a separate etcd on the new machine and read it; the verdict is written
        beside it."""
        entry, bucket = task.backup, self._clients.bucket(task.record.provider)
        store = BackupStore(bucket, entry.name)
        with store.use(entry.date):
            found = find_backup_bucket(self._clients, task.record.provider, entry).head(entry.path)
            mismatch = entry.mismatch(None if found is None else found.size)
            if mismatch:
                now = clock.now()
                verdict = Verification(
                    verified_at=now, kind=VerificationKind.DRILL, ok=False, reason=mismatch
                )
            else:
                verdict = self._drilled(task)
            store.record_verification(entry.date, verdict)
        return verdict

    @stage_activity
    def restore_backup(self, task: StageCall) -> RestoredEtcd:
        """Start etcd as a new cluster of one from the backup, and compare what it holds.

        Raises PermanentError when it is not what was backed up.
        """
        entry, machine = task.backup, task.node.machine
        url = find_backup_bucket(self._clients, task.record.provider, entry).presigned_get(
            entry.path, URL_SECONDS
        )
        name = task.node.machine.node_name
        output = self._run(task, backups.restore_etcd(entry, url, name, machine.private_ip, task.attempt_id))
        try:
            return backups.parse_restored_etcd(output)
        except ValueError as error:
            raise PermanentError(f"{machine.instance_id} did not report what it restored: {error}") from error

    @stage_activity
    def start_restored_control_plane(self, task: StageCall) -> None:
        """Start the private API server on the restored etcd, with certificates for this cluster's addresses,
        and register the new master's Node."""
        record, machine = task.record, task.node.machine
        config = kubeadm_yaml(
            InitTask(record=record, machine=machine, outputs=read_outputs(self._clients, record))
        )
        self._run(
            task, recovery.prepare_restored(config, machine.node_name, names.endpoint_name(record.name))
        )

    @stage_activity
    def clean_stale(self, task: StageCall) -> tuple[str, ...]:
        """Remove the restored objects of machines that no longer exist; returns their Nodes. Onto another
        cluster, all but the new master's are removed, and none is named: there may be a thousand."""
        machine = task.node.machine
        endpoint, network = names.endpoint_name(task.record.name), task.record.config.network
        clean = partial(recovery.clean_after_restore, machine.node_name, endpoint, network)
        if not task.plan.in_place:
            self._run(task, clean(all_others=True))
            return ()
        nodes = operations.parse_node_names(self._run(task, operations.list_nodes()))
        living = {machine.instance_id: machine.private_ip} | self._in_service(task, nodes)
        gone = sorted(each for each in nodes if is_orphaned(each, living))
        for start in range(0, max(len(gone), 1), _NODES_AT_ONCE):
            self._run(task, clean(gone[start : start + _NODES_AT_ONCE]))
        return tuple(gone)

    @stage_activity
    def check_restored_node(self, task: StageCall) -> None:
        """Wait until the new master's Node is Ready, then replace the private API server by the control
        plane. The load balancer does not lead to it yet."""
        machine, ours = task.node.machine, task.record.config.network.is_ours
        if ours:
            self._bootstrap.configure_pod_network(task.node)
        endpoint = names.endpoint_name(task.record.name)
        self._run(
            task, recovery.start_restored(machine.node_name, endpoint, machine.private_ip, own_network=ours)
        )

    @stage_activity
    def release_recovery_master(self, task: StageCall) -> None:
        """Undo: delete the machine that this recovery built, and wait until it is gone."""
        ecs = self._ecs(task)

        def gone() -> bool | Pending:
            left = [each for each in self._instances(task) if _is_coming(each, task.attempt_id)]
            for each in left:
                ecs.delete_instance(each.instance_id)
            return not left or Pending(seen=", ".join(f"{each.instance_id} {each.status}" for each in left))

        wait_for("the recovery's machine to be gone", gone, "delete it in the ECS console")

    def _drilled(self, task: StageCall) -> Verification:
        entry = task.backup
        url = find_backup_bucket(self._clients, task.record.provider, entry).presigned_get(
            entry.path, URL_SECONDS
        )
        output = self._run(task, backups.verify_snapshot(entry, url, keep=True))
        try:
            return backups.parse_verification(output, clock.now())
        except ValueError as error:
            raise PermanentError(f"{task.node.machine.instance_id} gave no verdict: {error}") from error

    def _started(self, task: StageCall) -> str:
        """The machine of this recovery, in a zone with stock and as few old masters as possible: their zone
        may be why the cluster is lost."""
        record = task.record
        found = [each for each in self._instances(task) if _is_coming(each, task.attempt_id)]
        if found:
            return found[0].instance_id
        outputs = read_outputs(self._clients, record)
        tags = {names.TAG_ROLE: names.ROLE_COMING, names.TAG_RECOVERY: task.attempt_id}
        old = Counter(each.zone_id for each in record.machines if each.role == names.ROLE_MASTER)
        reasons = []
        for zone in sorted(record.config.iaas.all_zones, key=lambda zone: old[zone]):
            token = names.client_token(record.uid, f"recovery/{task.attempt_id}/{zone}")
            try:
                return run_master(self._clients, record, outputs, zone, tags, token)
            except OutOfStockError as error:
                reasons.append(str(error))
        raise PermanentError("; ".join(reasons))

    def _in_service(self, task: StageCall, nodes: Sequence[str]) -> dict[str, str]:
        """The machines of these Nodes that were not set aside: instance id to private address, empty where
        ECS does not say whether the machine exists. By their ids: a living worker may have lost its tags."""
        ids = [instance for each in nodes if (instance := instance_of(each))]
        found = look_up(self._ecs(task), task.record, ids)
        return {each.instance_id: each.private_ip for each in found.found} | dict.fromkeys(found.silent, "")

    def _instances(self, task: StageCall) -> list[Instance]:
        return self._ecs(task).instances(tags=cluster_tags(task.record))

    def _ecs(self, task: StageCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)

    def _run(self, task: StageCall, operation: NodeOperation) -> str:
        return run_operation(self._ecs(task), task.node.machine.instance_id, operation)


def _is_coming(instance: Instance, attempt_id: str) -> bool:
    tags = instance.tags
    return tags.get(names.TAG_RECOVERY) == attempt_id and tags.get(names.TAG_ROLE) == names.ROLE_COMING
