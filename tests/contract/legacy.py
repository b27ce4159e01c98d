"""What `current.py` is for the releases that are older than that file. Only `record.py` uses it."""

import importlib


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

create_key_file = _find("wdrip.security.sealing:make_key", "wdrip.security.sealing:_create")
read_key_file = _find("wdrip.security.sealing:key_from")
encrypt_bytes = _find("wdrip.security.sealing:seal")
Bundle = _find("wdrip.security.bundle:SecretsBundle")
Pair = _find("wdrip.security.pki:KeyPair")
stack_ports = _find("starters.local.ports:kept_ports")
StackProcess = _find("starters.local.processes:Background")
