"""Write one of every document that wdrip stores, with a value other than the default in every field.

`record.py` runs this with the code of a release: that code's models validate and serialize the documents.
"""

import dataclasses
import enum
import json
import sys
import tempfile
import types
import typing
from collections import abc
from datetime import datetime
from pathlib import Path

import yaml
from pydantic import AwareDatetime, BaseModel
from pydantic_core import to_json
from temporalio import workflow

from tests.contract import current
from tests.contract.releases import BACKUP_DATE, CLUSTER, DOCUMENTS, KEY_FILE, SECRETS, UID
from worker import WORKFLOWS

TIME = "2024-01-02T03:04:05Z"
SHA256 = "0a" * 32
CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"

VALUES = {
    **dict.fromkeys(("cluster", "clusterid", "target", "source"), CLUSTER),
    **dict.fromkeys(("ClusterRecord.name", "ClusterKey.name", "BackupEntry.name"), CLUSTER),
    **dict.fromkeys(("uid", "cluster_uid"), UID),
    **dict.fromkeys(("provider", "provider_key", "ProviderEntry.name"), "alibaba.local"),
    **dict.fromkeys(("bucket", "bucket_name"), "wdrip-index"),
    **dict.fromkeys(("CopyTarget.bucket", "SecondCopy.bucket"), "wdrip-copies"),
    **dict.fromkeys(("ContextEntry.name", "current_context"), "local"),
    **dict.fromkeys(("ecs", "ros", "oss", "oss_internal"), "http://127.0.0.1:1"),
    **dict.fromkeys(("oss_domain", "sts", "Endpoints.metadata"), "http://127.0.0.1:1"),
    # Each of them excludes the access key.
    **dict.fromkeys(f"Credentials.{source}" for source in ("profile", "uri", "oidc", "instance_role")),
    "role_arn": "acs:ram::1:role/wdrip",
    "region": "cn-hangzhou",
    "phase": "Running",
    "Rotation.phase": "Waiting",
    "KnownMachine.phase": "Ready",
    "role": "master",
    "instance_id": "i-1",
    "private_ip": "10.0.0.1",
    "peer_url": "https://10.0.0.1:2380",
    "sha256": SHA256,
    **dict.fromkeys(("date", "base"), BACKUP_DATE),
    "BackupEntry.path": f"wdrip/backup/{CLUSTER}/{BACKUP_DATE}/snapshot.db",
    "BackupEntry.prefix": "wdrip/backup",
    "BackupIndex.not_understood": ["20240101-0000"],
    "PackageIndex.not_understood": [],
    "PackageVersions.kubernetes": "1.20.2",
    "Disk.size": "50G",
    "Disk.type": "cloud_essd",
    "DataDisk.size": "50G",
    "DataDisk.mount_path": "/mnt/data",
    "Iaas.security_group_ids": ["sg-1"],
    "Iaas.resource_group_id": "rg-1",
    # A stored set-up has only its revision: the content is in the encrypted secrets.
    **{f"Setup.{part}": [] for part in ("files", "pre_kubeadm_commands", "post_kubeadm_commands")},
    "Iaas.zoneid": "cn-hangzhou-k",
    "zones": ["cn-hangzhou-k", "cn-hangzhou-j"],
    **dict.fromkeys(("instance", "instance_type"), "ecs.c6.xlarge"),
    "Iaas.vpccidr": "10.0.0.0/16",
    "ExistingVpc.id": "vpc-1",
    "ExistingVpc.vswitches": {"cn-hangzhou-k": "vsw-1", "cn-hangzhou-j": "vsw-2"},
    **dict.fromkeys(("Endpoints.vpc", "slb"), "http://127.0.0.1:1"),
    "ApiEndpoint.allowed_sources": ["203.0.113.0/24"],
    "Registry.mirrors": ["https://mirror.example"],
    "Registry.ca": CERTIFICATE,
    "Kubernetes.version": "1.20.4",
    "Kubernetes.kubeadm_token": "abcdef.0123456789abcdef",
    "Kubernetes.kubelet": {"maxPods": 64},
    # It excludes `audit_policy`, into which the command reads the file.
    "Kubernetes.audit_policy_file": None,
    "Etcd.version": "v3.4.3",
    "Runtime.version": "1.4.4",
    "Network.podcidr": "172.16.0.0/16",
    "Network.svccidr": "172.19.0.0/20",
    "Network.domain": "cluster.example",
    "Network.net_mask": 25,
    # True needs wdrip's pod network, and the sample has none.
    "Network.block_metadata": False,
    "ClusterConfig.registry": "registry.example/k8s",
    "ClusterConfig.sans": ["api.example"],
    "Component.extra_args": {"v": "2"},
    "Oidc.issuer_url": "https://issuer.example",
    "Oidc.ca": CERTIFICATE,
    "BackupPolicy.cron": "0 */2 * * *",
    "BackupPolicy.max_age_seconds": 90000,
    "BackupPolicy.recovery_window_seconds": 7200,
    "BackupPolicy.full_drill_every_seconds": 604800,
    "QuorumLossPolicy.act_after_seconds": 900,
    "MaintenanceWindow.schedule": "0 2 * * 6",
    "MaintenanceWindow.duration": "2h",
    "MaintenanceWindow.time_zone": "Asia/Shanghai",
    **dict.fromkeys(("web_ui", "Heartbeat.url"), "http://127.0.0.1:1"),
    "Receiver.type": "email",
    "Receiver.url": "smtps://127.0.0.1:1",
    "Receiver.sender": "wdrip@example.com",
    "Receiver.to": ["sre@example.com"],
    "Receiver.events": ["Unhealthy"],
    "ClusterState.format": 2,
    "Temporal.address": "temporal.example:7233",
}
"""Values that must be valid or agree with each other, by `Class.field`, or by field and type."""


def sample_model(model):
    """Return the JSON of a model in which every field is set."""
    document = {}
    for name, field in model.model_fields.items():
        value = sample(field.annotation, name, field.default, field.metadata)
        if type(VALUES.get(name)) is type(value):
            value = VALUES[name]
        value = VALUES.get(f"{model.__name__}.{name}", value)
        document[field.alias or name] = value
    return document


def sample(annotation, name, default=None, metadata=()):
    """Return a JSON value of that type, which differs from the default if the type allows it."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    choices = [value for item in metadata for value in getattr(item, "values", ())]
    if origin is typing.Annotated:
        return sample(arguments[0], name, default, arguments[1:])
    if origin in (typing.Union, types.UnionType):
        return sample(arguments[0], name, default, metadata)
    if origin is typing.Literal:
        choices = list(arguments)
    elif origin is not None and issubclass(origin, abc.Mapping):
        if name == "spec":
            return {"replicas": 3, "infra": {"desiredCapacity": 2}}
        return {"1" if arguments[0] is int else "i-1": sample(arguments[1], name)}
    elif origin is tuple and arguments[-1] is not Ellipsis:
        return [sample(argument, name) for argument in arguments]
    elif origin is not None:
        return [sample(arguments[0], name)]
    elif issubclass(annotation, BaseModel):
        return sample_model(annotation)
    elif dataclasses.is_dataclass(annotation):
        return {
            item.name: sample(item.type, item.name, item.default) for item in dataclasses.fields(annotation)
        }
    elif issubclass(annotation, enum.Enum):
        choices = [member.value for member in annotation]
    if choices:
        return next((choice for choice in choices if choice != default), default)
    if annotation is bool:
        return default is not True
    if annotation in (int, float):
        return (default if isinstance(default, int | float) else 2) + 1
    return TIME if annotation in (datetime, AwareDatetime) else f"some-{name.replace('_', '-')}"


def filled(model):
    return model.model_validate_json(json.dumps(sample_model(model)))


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content + b"\n")


def write_documents(folder):
    for kind, model in current.MODELS.items():
        path, document = folder / DOCUMENTS[kind], filled(model)
        if path.suffix == ".yaml":
            # Users write these. The release has just accepted this content.
            write(path, yaml.safe_dump(sample_model(model), sort_keys=False).encode().rstrip())
        else:
            write(path, document.model_dump_json(by_alias=True).encode())


def write_answers(folder):
    """Write what each workflow, update and query answers, for `outputs.py` to answer with."""
    answers = {}
    for definition in map(workflow._Definition.must_from_class, WORKFLOWS):
        handlers = {definition.name: definition, **definition.updates, **definition.queries}
        for name in handlers.keys() & {"VerifyBackup", "approve", "offer", "operations", "progress"}:
            answers[name] = answers.get(name) or filled(handlers[name].ret_type)
    write(folder / "answers.json", to_json(dict(sorted(answers.items()))))


def write_secrets(folder):
    """Write a new key file, and a bundle of placeholders that is encrypted with it."""
    current.create_key_file(folder / KEY_FILE)
    fields = [field for field in dataclasses.fields(current.Bundle) if field.type in (str, current.Pair)]
    bundle = current.Bundle(
        **{
            field.name: current.Pair(f"{field.name} certificate", f"{field.name} key")
            if field.type is current.Pair
            else f"some {field.name}"
            for field in fields
        }
    )
    key = current.read_key_file(folder / KEY_FILE)
    write(folder / "bucket" / SECRETS, current.encrypt_bytes(bundle.to_bytes(), key, SECRETS))
    write(folder / "snapshot-password.txt", bundle.backup_key.encode())


def write_local_stack(folder):
    with tempfile.TemporaryDirectory() as temporary:
        state = Path(temporary)
        current.stack_ports(state, dict.fromkeys(("temporal", "webUi", "temporalMetrics"), 0))
        current.StackProcess("worker", state).start(["true"], {})
        for file in state.glob("*.json"):
            write(folder / "local" / file.name, file.read_bytes().rstrip())


def write_all(folder):
    folder.mkdir(parents=True, exist_ok=True)
    for write_part in (write_documents, write_answers, write_secrets, write_local_stack):
        write_part(folder)


if __name__ == "__main__":
    write_all(Path(sys.argv[1]))
