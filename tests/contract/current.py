"""The internal names that the contract tests need from today's code."""

from localcloud.__main__ import _parse
from starters.client.migrate import read_unversioned_state
from starters.local.access import write_access
from starters.local.processes import BackgroundProcess, load_or_assign_ports
from starters.view.resources import _status_cell
from tests.localcloud.running import running_cloud
from tests.receivers import running_hook
from tests.temporal_server import temporal_server
from wdrip.clients.oss import Bucket
from wdrip.models.api.condition_reasons import MASTER_SET_CONDITIONS, NODE_POOL_CONDITIONS
from wdrip.models.api.conditions import ConditionType, Reason
from wdrip.models.api.definitions import master_set_crd, node_pool_crd
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex, FailedDrills
from wdrip.models.backup.last_recovery import LastRecovery
from wdrip.models.backup.recorder import RecorderState
from wdrip.models.backup.requests import BackupClaim, BackupRequest
from wdrip.models.backup.timeline import DeltaManifest
from wdrip.models.base.files.source import Source
from wdrip.models.base.parsing import read_with_mistakes
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.config_file import ConfigFile
from wdrip.models.config.provider import WdripConfig
from wdrip.models.events.event import Event
from wdrip.models.keys import KeyIndex, SignedList, WorkerKeys
from wdrip.models.package import AddonManifest, PackageIndex, PackageManifest
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.models.sandbox.drill import FullDrills
from wdrip.models.sandbox.machine import SandboxMachine
from wdrip.names import Queue
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, generate_key_file
from wdrip.security.key_file import read_keys
from wdrip.security.pki import KeyPair
from worker import deployment_config
from workflows.cluster.state import ClusterState

MODELS = {
    "record": ClusterRecord,
    "owner": Owner,
    "memory": StoredMemory,
    "objects": StoredObjects,
    "event": Event,
    "backup": BackupEntry,
    "backup-index": BackupIndex,
    "backup-claim": BackupClaim,
    "failed-drills": FailedDrills,
    "recorder": RecorderState,
    "last-recovery": LastRecovery,
    "delta-manifest": DeltaManifest,
    "full-drills": FullDrills,
    "sandbox": SandboxMachine,
    "package-index": PackageIndex,
    "package-manifest": PackageManifest,
    "addon-manifest": AddonManifest,
    "key-index": KeyIndex,
    "worker-keys": WorkerKeys,
    "signed-list": SignedList,
    "state": ClusterState,
    "schedule": BackupRequest,
    "access": ConfigFile,
    "cluster-config": ClusterConfig,
}
"""The model of each kind of `releases.DOCUMENTS`."""
CRDS = [master_set_crd(), node_pool_crd()]
EXIT_FUNCTION = "wdrip.process_exit.exit_process"

create_key_file = generate_key_file
read_key_file = read_keys
encrypt_bytes = encrypt_object
decrypt_bytes = decrypt_object
Bundle = SecretsBundle
Pair = KeyPair
stack_ports = load_or_assign_ports
StackProcess = BackgroundProcess
migrate_state = read_unversioned_state
start_cloud = running_cloud
start_hook = running_hook
start_temporal = temporal_server
versioning = deployment_config
parse_cloud_arguments = _parse
status_cell = _status_cell


def read_config_files(access, cluster):
    """Return the models of `~/.wdrip/config` and config.yaml, read as `wdrip apply` reads them.

    That command accepts a mistake in a value that the cluster already has.
    """
    config, _ = read_with_mistakes(ClusterConfig, Source.of_text(cluster.read_text(), "configuration file"))
    return WdripConfig.load({"WDRIP_CONFIG": str(access)}).file, config


def configure_access(config, cloud, temporal_address, key_file):
    """Write a configuration file for these servers, and return its bucket."""
    write_access(config, "local", cloud.context.state_dir, temporal_address, key_file)
    bucket = Bucket(WdripConfig.load({"WDRIP_CONFIG": str(config)}).provider())
    bucket.ensure()
    return bucket


def task_queues():
    return [queue.task_queue("wdrip") for queue in Queue]


def conditions():
    """Return the condition types, all reasons, and the reasons of each condition by the kind of object."""
    return ConditionType, Reason, {"MasterSet": MASTER_SET_CONDITIONS, "NodePool": NODE_POOL_CONDITIONS}
