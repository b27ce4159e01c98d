"""What `current.py` is for the releases that are older than that file. Only `record.py` uses it."""

import importlib
import re
from pathlib import Path


def _find(*paths):
    """Return the first of these `module:name` that the release has, or None."""
    for module, name in (path.split(":") for path in paths):
        try:
            return getattr(importlib.import_module(module), name)
        except (ModuleNotFoundError, AttributeError):
            continue
    return None


_MODELS = {
    "record": _find("wdrip.models.cluster:ClusterRecord"),
    "owner": _find("wdrip.models.owner:Owner"),
    "memory": _find("wdrip.models.kept_memory:KeptMemory"),
    "objects": _find("wdrip.models.kept_objects:KeptObjects"),
    "backup": _find("wdrip.models.backup:BackupEntry"),
    "backup-index": _find("wdrip.models.backup:BackupIndex"),
    "backup-claim": _find("wdrip.models.backup_request:BackupClaim"),
    "failed-drills": _find("wdrip.models.backup:FailedDrills"),
    "package-index": _find("wdrip.models.package:PackageIndex"),
    "package-manifest": _find("wdrip.models.package:PackageManifest"),
    "addon-manifest": _find("wdrip.models.package:AddonManifest"),
    "key-index": _find("wdrip.models.keys:KeyIndex"),
    "worker-keys": _find("wdrip.models.keys:WorkerKeys"),
    "state": _find("workflows.cluster.state:ClusterState", "workflows.state:ClusterState"),
    "schedule": _find("wdrip.models.backup_request:BackupRequest"),
    "access": _find("wdrip.models.provider_config:ConfigFile"),
    "cluster-config": _find("wdrip.models.cluster_config:ClusterConfig"),
}
MODELS = {kind: model for kind, model in _MODELS.items() if model}
STATUS_MODEL = _find(
    "starters.client.status_models:ClusterStatus", "starters.client.cluster_status:ClusterStatus"
)
CRDS = [_find(f"wdrip.models.resources:{kind}_definition")() for kind in ("master_set", "node_pool")]
FEATURE_NAMES = _find("wdrip.planning.features:SUPPORTED") or ()

create_key_file = _find("wdrip.security.sealing:make_key", "wdrip.security.sealing:_create")
read_key_file = _find("wdrip.security.sealing:key_from")
encrypt_bytes = _find("wdrip.security.sealing:seal")
Bundle = _find("wdrip.security.bundle:SecretsBundle")
Pair = _find("wdrip.security.pki:KeyPair")
stack_ports = _find("starters.local.ports:kept_ports")
StackProcess = _find("starters.local.processes:Background")

_CONDITION_TYPES = """
Ready Accepted BackedUp AddOnsRecovered AddOnsPresent CertificatesValid MemorySuffices ControllersRunning
Joinable EtcdHasSpace EtcdConsistent EtcdReportsAgree ApiReadable WritesAccepted NodesRemoved DrainBlocked
PodsUnplaced DeletionBlocked SizeContested WritesRefused
"""
_NOT_REASONS = """
Act AlwaysPullImages Available CSINode Cluster ControlPlane CrashLoopBackOff DaemonSet Decision Delete
Deployment DoesNotExist Empty Exists Failed False GaveUp GoesOn Gt Ignore In Kubernetes Launch LookUp Lt
LaunchFailures MachineState Master NoExecute NoSchedule Node Nodes NotIn Overruled Pending Place PoolMachines
PreferNoSchedule Running Settled Starting StepKind Stop Stopped Stopping Succeeded Target True Unknown Wait
"""
_FILES_WITH_REASONS = (
    "wdrip/planning/**/*.py",
    *(
        f"wdrip/models/{name}.py"
        for name in ("addon", "decision", "masters_target", "node_pool", "quorum_loss")
    ),
    "*/*/reconcile.py",
)


def conditions():
    """Return the condition types and reasons. They were string literals, spread over the planners."""
    files = [
        file for pattern in _FILES_WITH_REASONS for file in Path().glob(pattern) if "tests" not in file.parts
    ]
    words = {word for file in files for word in re.findall(r'"([A-Z]+[a-z][A-Za-z]*)"', file.read_text())}
    types = words & set(_CONDITION_TYPES.split())
    reasons = words - set(_NOT_REASONS.split()) - (types - {"Ready", "DrainBlocked"})
    return types, reasons, {}


def task_queues():
    return [queue.beside("wdrip") for queue in _find("wdrip.names:Queue")]
