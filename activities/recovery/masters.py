"""Builds and verifies the new first master of a recovery, before any existing machine is changed."""

from collections import Counter
from contextlib import ExitStack
from functools import partial

from temporalio import activity

from activities.backup.drills import check_object_size
from activities.backup.replay import publish_changes
from activities.backup.snapshots import URL_SECONDS, Snapshots, parsing_output
from activities.create.first_master import Bootstrap, kubeadm_yaml
from activities.delete.teardown import delete_instances
from activities.machine.bootstrap import install_package
from activities.machine.join import NodeJoiner
from activities.machine.launch import read_outputs, run_master
from activities.machine.lookup import (
    await_running,
    cluster_tags,
    look_up,
    to_machine_record,
)
from activities.machine.node_setup import MachineSetup
from activities.machine.run_command import run_operation
from activities.recovery.deltas import falling_back
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.records import find_backup_bucket
from activities.store.secrets import read_bundle
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_both, run_parallel
from activities.tasks import InitTask, NodeTask
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.errors import DeploymentSetFullError, OutOfStockError
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Verification
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.recovery.plan import RestoredEtcd
from wdrip.nodes import backup_operations as backups
from wdrip.nodes import operations
from wdrip.nodes import recovery_operations as recovery
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.replay import ReplayFile, replay_changes
from wdrip.planning.facts.topology import instance_of, is_orphaned
from wdrip.store.backups import BackupStore

_NODES_PER_COMMAND = 100
"""How many Nodes one operation removes. Their names are in one variable, whose length Linux limits."""


def _describe_member(task: StageCall) -> backups.NewMember:
    machine, revision = task.node.machine, task.plan.highest_revision
    return backups.NewMember(machine.node_name, machine.private_ip, task.attempt_id, revision)


class RecoveryMasters(ActivityGroup):
    @stage_activity
    def build_recovery_master(self, task: StageCall) -> MachineRecord:
        """Launch a machine, install the package and deliver the staged secrets."""
        record, ecs = task.record, self._ecs(task)
        machine = to_machine_record(await_running(ecs, self._launch_machine(task)), names.ROLE_MASTER)
        staged = names.staged_secrets_key(record.name, task.attempt_id)
        node = NodeTask(record=record, machine=machine)
        # `restore_backup` waits for the images. But a user's commands may restart containerd, which would
        # interrupt their import.
        has_setup = record.config.node_setup.all is not None
        NodeJoiner(self._clients).prepare(node, staged, wait_for_images=has_setup)
        self._prepare_setup(task, machine).run_on_master(MachineSetup.run_before_join, optional=True)
        return machine

    @stage_activity
    def finish_recovery_setup(self, task: StageCall) -> str:
        """Run the new master's `postKubeadmCommands`. Return why its set-up is incomplete, if it is."""
        return self._prepare_setup(task, task.node.machine).run_on_master(
            MachineSetup.run_after_join, optional=True
        )

    @stage_activity
    def run_restore_test(self, task: StageCall) -> Verification:
        """Restore the backup into a temporary etcd on the new machine, and store the result in its entry."""
        entry, provider = task.backup, task.record.provider
        store = BackupStore(self._clients.bucket(provider), entry.name)
        with store.use(entry.date):
            bucket = find_backup_bucket(self._clients, provider, entry)
            result = check_object_size(bucket, entry)
            if result is None:  # The snapshot has the right size.
                snapshots = Snapshots(self._ecs(task), bucket, task.record)
                result, _ = snapshots.verify(
                    task.node.machine.instance_id, entry, keep=True, member=_describe_member(task)
                )
            store.record_verification(entry.date, result)
        return result

    @stage_activity
    def restore_backup(self, task: StageCall) -> RestoredEtcd:
        """Start a one-member etcd from the backup, replay the plan's deltas, and finish the installation.

        Raises PermanentError if the backup's data does not match. For a failed replay, see `falling_back`.
        """
        entry, machine, member = task.backup, task.node.machine, _describe_member(task)
        bucket = find_backup_bucket(self._clients, task.record.provider, entry)
        url = bucket.presigned_get(entry.path, URL_SECONDS)
        operation = backups.restore_etcd(
            entry, url, member.name, member.ip, member.cluster_token, member.last_revision
        )
        # etcd needs no images, but the old masters must not stop before the new one has all of them.
        output, _ = run_both(
            partial(self._restore_and_replay, task, operation),
            partial(install_package, self._clients, task.node),
        )
        with parsing_output(f"{machine.instance_id} did not report what it restored"):
            return backups.parse_restored_etcd(output)

    def _restore_and_replay(self, task: StageCall, restore: NodeOperation) -> str:
        """Merge any deltas while the machine restores the snapshot, replay them, and return the output."""
        if (point := task.plan.point) is None:
            return self._run(task, restore)
        # The deltas are in the provider's bucket, even if the snapshot came from its second copy.
        bucket = self._clients.bucket(task.record.provider)
        staged = names.staged_secrets_key(task.record.name, task.attempt_id)
        key = read_bundle(self._clients, task.record, staged).backup_key
        with ExitStack() as published:

            def publish() -> ReplayFile:
                """Upload the merged deltas as one file, which is deleted when `published` closes."""
                with falling_back(bucket, task.plan, point):
                    return published.enter_context(publish_changes(bucket, task.backup, point.revision, key))

            output, changes = run_both(partial(self._run, task, restore), publish)
            if not changes.transactions:
                return output
            with falling_back(bucket, task.plan, point):
                return self._run(task, replay_changes(changes, task.node.machine.private_ip))

    @stage_activity
    def start_restored_control_plane(self, task: StageCall) -> None:
        """Start the private API server with certificates for this cluster, and register the new Node."""
        record, machine = task.record, task.node.machine
        outputs = read_outputs(self._clients, record)
        endpoint = names.endpoint_name(record.name)
        config = kubeadm_yaml(InitTask(record=record, machine=machine, outputs=outputs))
        steps = [recovery.prepare_restored(config, machine.node_name, endpoint)]
        if record.config.network.is_ours:
            # Start the pod network's service now, so that the Node is Ready as soon as it has its range.
            network = record.config.network
            configure = operations.configure_pod_network(
                machine.node_name,
                str(network.podcidr),
                deadline_seconds=0,
                block_metadata=network.block_metadata,
            )
            steps.append(configure)
        run_parallel([partial(self._run, task, step) for step in steps], len(steps))

    @stage_activity
    def remove_stale_nodes(self, task: StageCall) -> tuple[str, ...]:
        """Delete the restored Nodes whose machines are gone, with their objects. Return their names.

        With another cluster's backup, all Nodes but the new one are deleted, and no names are returned.
        """
        machine = task.node.machine
        endpoint, network = names.endpoint_name(task.record.name), task.record.config.network
        mode = task.record.switched_proxy_mode
        clean = partial(recovery.clean_after_restore, machine.node_name, endpoint, network, proxy_mode=mode)
        if not task.plan.in_place:
            self._run(task, clean(all_others=True))
            return ()
        # The `stopped` Nodes are deleted only if the restored objects show no data on them.
        gone, stopped = self._find_stale_nodes(task)
        # The cleanup runs at least once, even if no Node is gone.
        for start in range(0, max(len(gone), 1), _NODES_PER_COMMAND):
            self._run(task, clean(gone[start : start + _NODES_PER_COMMAND], stopped=stopped))
        return tuple(gone)

    @stage_activity
    def check_restored_node(self, task: StageCall) -> None:
        """Wait until the new Node is Ready, then replace the private API server with the control plane."""
        machine, has_wdrip_network = task.node.machine, task.record.config.network.is_ours
        if has_wdrip_network:
            Bootstrap(self._clients).configure_pod_network(task.node)
        endpoint = names.endpoint_name(task.record.name)
        start = recovery.start_restored(
            machine.node_name, endpoint, machine.private_ip, own_network=has_wdrip_network
        )
        self._run(task, start)

    @stage_activity
    def release_recovery_master(self, task: StageCall) -> None:
        """Roll back `build_recovery_master`: delete the machine, and wait until it is gone."""
        delete_instances(self._ecs(task), "the recovery's machine", lambda: self._find_new_masters(task))

    def _prepare_setup(self, task: StageCall, machine: MachineRecord) -> MachineSetup:
        staged = names.staged_secrets_key(task.record.name, task.attempt_id)
        node = NodeTask(record=task.record, machine=machine)
        return MachineSetup(self._clients, node, staged_secrets_key=staged)

    def _launch_machine(self, task: StageCall) -> str:
        """Launch this recovery's machine, unless it exists. Raises PermanentError if no zone has stock.

        Zones with fewer old masters are tried first: their zone may be why the cluster was lost.
        """
        record = task.record
        if launched := self._find_new_masters(task):
            return launched[0].instance_id
        outputs = read_outputs(self._clients, record)
        tags = {names.TAG_ROLE: names.ROLE_COMING, names.TAG_RECOVERY: task.attempt_id}
        masters = (machine for machine in record.machines if machine.role == names.ROLE_MASTER)
        masters_by_zone = Counter(master.zone_id for master in masters)
        reasons, full_zones = [], []
        for zone in sorted(record.config.iaas.all_zones, key=lambda zone: masters_by_zone[zone]):
            token = names.client_token(record.uid, f"recovery/{task.attempt_id}/{zone}")
            try:
                return run_master(self._clients, record, outputs, zone, tags, token)
            except DeploymentSetFullError:
                full_zones.append(zone)
            except OutOfStockError as error:
                reasons.append(str(error))
        # The old masters still fill the deployment set. A master that shares a host is better than none.
        outside = outputs.model_copy(update={"deployment_set_id": ""})
        for zone in full_zones:
            activity.logger.warning("the deployment set is full in %s; launching a master outside it", zone)
            token = names.client_token(record.uid, f"recovery/{task.attempt_id}/{zone}/outside")
            try:
                return run_master(self._clients, record, outside, zone, tags, token)
            except OutOfStockError as error:
                reasons.append(str(error))
        raise PermanentError("; ".join(reasons))

    def _find_stale_nodes(self, task: StageCall) -> tuple[list[str], list[str]]:
        """Return the restored Nodes whose machines are gone, and those whose machines a recovery has stopped.

        The Node of a machine that was held before is in neither list. Machines are looked up by id, because a
        live worker node may have lost its tags.
        """
        new_master = task.node.machine
        nodes = operations.parse_node_names(self._run(task, operations.list_nodes()))
        ids = [instance for node in nodes if (instance := instance_of(node))]
        result = look_up(self._ecs(task), task.record, ids)
        addresses = {new_master.instance_id: new_master.private_ip}
        addresses |= {machine.instance_id: machine.private_ip for machine in result.found}
        # An empty address keeps the Node: its machine is retired, or ECS did not say whether it exists.
        addresses |= dict.fromkeys((*result.failed, *(one.instance_id for one in result.retired)), "")
        stopped = {machine.instance_id for machine in result.retired if not machine.hold}
        gone = sorted(node for node in nodes if is_orphaned(node, addresses))
        return gone, [node for node in nodes if instance_of(node) in stopped]

    def _find_new_masters(self, task: StageCall) -> list[Instance]:
        instances = self._ecs(task).instances(tags=cluster_tags(task.record))
        return [instance for instance in instances if _is_new_master(instance, task.attempt_id)]

    def _ecs(self, task: StageCall) -> EcsClient:
        return self._clients.ecs(task.record.provider)

    def _run(self, task: StageCall, operation: NodeOperation) -> str:
        return run_operation(self._ecs(task), task.node.machine.instance_id, operation)


def _is_new_master(instance: Instance, attempt_id: str) -> bool:
    """True if this recovery attempt launched the machine, and it is not in service yet."""
    tags = instance.tags
    return tags.get(names.TAG_RECOVERY) == attempt_id and tags.get(names.TAG_ROLE) == names.ROLE_COMING
