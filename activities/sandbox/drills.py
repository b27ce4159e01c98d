"""A full drill: runs the stages of a recovery on a machine whose services are cut off from the network."""

from collections import Counter

from temporalio import activity

from activities.backup.backups import read_running_cluster
from activities.backup.snapshots import URL_SECONDS, Snapshots
from activities.create.first_master import kubeadm_input
from activities.machine import bootstrap
from activities.machine.run_command import ScriptFailedError, run_operation
from activities.recovery.offers import read_backup_secrets
from activities.sandbox.dumps import read_node, send_keys, upload_dump
from activities.sandbox.machines import connect
from activities.sandbox.tasks import DrillFinding, DrillReport, DrillStageTask, DumpTask
from activities.store.index import parse_uid
from activities.store.records import find_backup_bucket
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_both
from activities.tasks import NodeTask
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.requests import BackupRequest
from wdrip.models.recovery.plan import Stage
from wdrip.models.sandbox.drill import FullDrills, ObjectCounts
from wdrip.nodes import backup_operations, operations, recovery_operations, sandbox_operations
from wdrip.nodes.api_server import api_server_files
from wdrip.nodes.kubeadm import init_config
from wdrip.nodes.launcher import NodeOperation
from wdrip.planning.sandbox.backups import describe_unreadable, is_full_drill_due
from wdrip.security.machine_files import master_archive
from wdrip.store.backups import BackupStore
from wdrip.store.dumps import open_dump
from wdrip.store.sandboxes import SandboxStore


class FullDrillStages(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def check_full_drill_due(self, request: BackupRequest) -> bool:
        record = read_running_cluster(self._clients, request)
        drills = SandboxStore(self._clients.bucket(record.provider), record.name, record.uid).full_drills()
        return is_full_drill_due(record.config.backup, drills, clock.now())

    @activity.defn(no_thread_cancel_exception=True)
    def report_full_drill(self, report: DrillReport) -> None:
        """Record a drill's start or end, unless the cluster is deleted. Keep the latest known verdict."""
        cluster, bucket = report.cluster, self._clients.bucket(report.cluster.provider)
        record = bucket.get(names.cluster_key(cluster.name))
        if record is None or parse_uid(record) != cluster.uid:
            return
        store = SandboxStore(bucket, cluster.name, cluster.uid)
        before = store.full_drills() or FullDrills(cluster_uid=cluster.uid, last_started=report.started)
        update = {
            "last_started": report.started,
            "result": report.result or before.result,
            "problem": report.problem,
        }
        store.write_full_drills(before.model_copy(update=update))

    @activity.defn(no_thread_cancel_exception=True)
    def run_drill_stage(self, task: DrillStageTask) -> DrillFinding:
        """Run the stage and return any failure. Errors in building the master are raised instead."""
        ecs = connect(self._clients, task.cluster, task.machine.instance_id)
        node = read_node(self._clients, task)
        if task.stage is Stage.BUILD_MASTER:
            self._build_master(node, task.backup.entry, task.cluster.uid)
            return DrillFinding()
        try:
            return DrillFinding(failure=self._restore(ecs, node, task.backup.entry, task.stage))
        except ScriptFailedError as error:
            return DrillFinding(failure=str(error))

    @activity.defn(no_thread_cancel_exception=True)
    def read_drill_objects(self, task: DumpTask) -> DrillFinding:
        """List and parse every object. A list fails if one of its objects cannot be decoded or decrypted."""
        provider, upload_id = task.cluster.provider, task.upload.upload_id
        try:
            dump = upload_dump(
                self._clients, task, lambda url: sandbox_operations.dump_objects(upload_id, url)
            )
        except ScriptFailedError as error:
            return DrillFinding(failure=str(error))
        with open_dump(self._clients.provider(provider), self._clients.bucket(provider), dump) as reader:
            if problem := describe_unreadable(reader.unreadable):
                return DrillFinding(failure=problem)
            counts = Counter(resource.name for resource, _ in reader.objects())
        # This resource has the same objects as `events`.
        del counts["events.events.k8s.io"]
        read = ObjectCounts(
            objects=counts.total(), secrets=counts["secrets"], unconverted=len(reader.unreadable)
        )
        return DrillFinding(read=read)

    def _restore(self, ecs: EcsClient, node: NodeTask, entry: BackupEntry, stage: Stage) -> str:
        """Run a stage that uses the backup. Return why the restore test failed, or an empty string."""
        provider, instance_id = node.record.provider, node.machine.instance_id
        bucket = find_backup_bucket(self._clients, provider, entry)
        if stage is Stage.PROVE_BACKUP:
            result, _ = Snapshots(ecs, bucket, node.record).verify(instance_id, entry, keep=True)
            BackupStore(self._clients.bucket(provider), entry.name).record_verification(entry.date, result)
            return "" if result.ok else f"the backup is bad: {result.reason}"
        for operation in list_operations(stage, node, entry, bucket.presigned_get(entry.path, URL_SECONDS)):
            run_operation(ecs, instance_id, sandbox_operations.isolated(operation))
        return ""

    def _build_master(self, node: NodeTask, entry: BackupEntry, owner_uid: str) -> None:
        """Isolate the machine's services, then install the package and deliver the backup's keys."""
        machine, record = node.machine, node.record
        bootstrap.run(self._clients, node, sandbox_operations.isolate_services(machine.private_ip))
        secrets = read_backup_secrets(self._clients, record.provider, entry)
        files = api_server_files(record.config.kubernetes)
        keys = master_archive(secrets, machine.node_name, machine.private_ip, files)
        run_both(
            lambda: bootstrap.install_package(self._clients, node),
            lambda: send_keys(self._clients, node, keys, owner_uid=owner_uid),
        )


def list_operations(stage: Stage, node: NodeTask, entry: BackupEntry, url: str) -> list[NodeOperation]:
    """Return the operations that `RecoveryMasters` runs for the stage. No other Node can reach this master,
    so all are removed, as in a recovery onto another cluster."""
    record, name, ip = node.record, node.machine.node_name, node.machine.private_ip
    endpoint, network = names.endpoint_name(record.name), record.config.network
    match stage:
        case Stage.RESTORE_ETCD:
            return [backup_operations.restore_etcd(entry, url, name, ip, node.machine.instance_id)]
        case Stage.START_CONTROL_PLANE:
            addresses = (record.endpoints.private, record.endpoints.public)
            version = record.kubernetes_version
            settings = kubeadm_input(record.config, version, node.machine, addresses, record.transition)
            return [recovery_operations.prepare_restored(init_config(settings), name, endpoint)]
        case Stage.CLEAN_STALE:
            return [recovery_operations.clean_after_restore(name, endpoint, network, all_others=True)]
        case Stage.CHECK_API:
            start = recovery_operations.start_restored(name, endpoint, ip, own_network=network.is_ours)
            if not network.is_ours:
                return [start]
            configure = operations.configure_pod_network(
                name, str(network.podcidr), network.net_mask, block_metadata=network.block_metadata
            )
            return [configure, start]
    raise PermanentError(f"a full drill has no stage {stage}")
