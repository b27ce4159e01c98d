"""Digests of the machines' specs. A machine is outdated if its tag `names.TAG_SPEC` has another digest.

Default values are left out, so that a new version of wdrip makes no machine outdated.

A master's tag is `SOFTWARE-IMAGE-DISK-MACHINE`, and SOFTWARE begins with the digest of the versions. A worker
node's tag has the same cluster-wide part, followed by `.POOL`, the digest of its pool's own fields.
If the pool names a set-up, the cluster's part ends with `-SETUP`, the digest of its revision.
With `kubernetes.reserveResources`, SOFTWARE has the letter `r` after the digest of the versions.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import accumulate
from typing import Self

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change_state.template import Template, Transition, UntaggedSpecs
from wdrip.models.cluster.record import ClusterRecord, Versions
from wdrip.models.config.disk import Disk
from wdrip.models.package import PackageEntry

_LENGTH = 10
"""Hex digits of one digest."""

_RESERVES = "r"
"""Not a hex digit. Unlike a digest, it can be read from the tag of a machine that is outdated."""

VERSION = "version"
"""The requirement that a worker node runs the desired versions of Kubernetes and the runtime."""

_MASTER_FIELDS = {
    "api_server",
    "controller_manager",
    "scheduler",
    "kubelet",
    "oidc",
    "audit_policy",
}
"""The fields of `kubernetes` that a master gets when it joins, besides `encryptSecrets` and `auditLog`."""


@dataclass(frozen=True)
class DesiredSpecs:
    """The digests that up-to-date machines have, according to the cluster's record."""

    masters: str
    workers: str
    """The cluster's part of a worker node's tag."""
    untagged: UntaggedSpecs
    setups: Mapping[str, str]
    """The digest of each named set-up."""

    @classmethod
    def of(cls, record: ClusterRecord) -> Self:
        masters, workers = master_digest(record), worker_digest(record)
        untagged = record.untagged or UntaggedSpecs(masters=masters, workers=workers)
        return cls(masters, workers, untagged, _setup_digests(record))

    def is_master_outdated(self, tag: str) -> bool:
        """True if a master's spec tag differs from the desired one. `tag` is empty if it has no tag."""
        return (tag or self.untagged.masters) != self.masters

    def is_behind_cluster(self, tag: str, pool: NodePoolSpec) -> bool:
        """True if a worker node is outdated in what it inherits from the cluster, such as the package."""
        return bool(self.list_missed(tag, pool))

    def list_requirements(self, pool: NodePoolSpec) -> list[str]:
        """Return what the pool's machines inherit from the cluster, each as `PART=DIGEST`."""
        return [f"{part}={digest}" for part, digest in self._inherit(pool).items()]

    def list_missed(self, tag: str, pool: NodePoolSpec) -> list[str]:
        """Return the items of `list_requirements` that a worker node with this tag does not meet."""
        # The tag is `SOFTWARE-IMAGE-DISK-MACHINE[-SETUP].POOL`, or empty. POOL is not inherited.
        current = tag.partition(".")[0] or self.untagged.workers
        actual = _split_worker_digest(current)
        if tag:
            actual["setup"] = current[-_LENGTH:]
        inherited = self._inherit(pool).items()
        return [f"{part}={digest}" for part, digest in inherited if actual.get(part, digest) != digest]

    def _inherit(self, pool: NodePoolSpec) -> dict[str, str]:
        parts = _split_worker_digest(self.workers)
        if pool.infra.image_id:
            del parts["image"]
        if pool.infra.disk is not None:
            del parts["disk"]
        if setup := self.setups.get(pool.setup or ""):
            parts["setup"] = setup
        return parts

    def is_behind_version(self, tag: str) -> bool:
        """True if a worker node's Kubernetes or runtime version differs. Its tag begins with their digest."""
        return (tag or self.untagged.workers)[:_LENGTH] != self.workers[:_LENGTH]


def master_digest(record: ClusterRecord) -> str:
    """Return the spec digest with which a new master is tagged."""
    config, versions = record.config, _versions(record, record.software)
    software = {
        "sans": sorted(set(config.sans)),
        **config.kubernetes.model_dump(
            mode="json", by_alias=True, include=_MASTER_FIELDS, exclude_defaults=True
        ),
        **(record.transition or Transition()).model_dump(mode="json", exclude_defaults=True),
    }
    if config.kubernetes.encrypt_secrets:
        software["encryptSecrets"] = True
    if config.kubernetes.audit_log and not config.kubernetes.audit_policy:
        software["auditLog"] = True
    if setup := config.node_setup.all:
        software["nodeSetup"] = setup.revision
    package = _digest([versions.kubernetes, versions.etcd, versions.runtime])
    return package + _join_parts(record, software, config.iaas.instance, config.iaas.etcd_disk)


def worker_digest(record: ClusterRecord) -> str:
    """Return the cluster-wide part of the spec digest with which a new worker node is tagged."""
    versions = _versions(record, record.worker_software or record.software)
    kubelet = record.config.kubernetes.model_dump(mode="json", include={"kubelet"})["kubelet"]
    # Without a set-up, the digest must stay what it was before `nodeSetup` existed.
    software = [kubelet, setup.revision] if (setup := record.config.node_setup.all) else kubelet
    return _digest([versions.kubernetes, versions.runtime]) + _join_parts(record, software, "")


def pool_digest(pool: NodePoolSpec) -> str:
    """Return the digest of the pool's fields that cannot change on a running machine."""
    infra = pool.infra
    fields = {
        "cpu": infra.cpu,
        "memory": infra.memory,
        "instanceType": infra.instance_type,
        "imageId": infra.image_id,
        "spot": infra.spot is not None,
        "disk": infra.disk and _describe_disk(infra.disk),
        "dataDisks": {disk.use: _describe_disk(disk) for disk in infra.data_disks},
        "kubeletArguments": pool.kubelet_arguments,
        "setup": pool.setup,
    }
    return _digest({name: value for name, value in fields.items() if value})


def worker_tag(record: ClusterRecord, pool: NodePoolSpec) -> str:
    """Return the tag of a worker node that is launched now."""
    parts = worker_digest(record), _setup_digests(record).get(pool.setup or "")
    return f"{'-'.join(filter(None, parts))}.{pool_digest(pool)}"


def untagged_specs(record: ClusterRecord) -> UntaggedSpecs:
    """Return the digests assumed for untagged machines. Store them before the record first changes."""
    return record.untagged or DesiredSpecs.of(record).untagged


def tag_with_new_disk(record: ClusterRecord, tag: str, *, master: bool) -> str:
    """Return a machine's tag after its system disk is replaced, which updates only the first part, SOFTWARE.

    An untagged machine (`tag` is empty) stays untagged if its software does not change.
    """
    untagged = untagged_specs(record)
    current = tag or (untagged.masters if master else untagged.workers)
    desired = master_digest(record) if master else worker_digest(record)
    new_software, _, _ = desired.partition("-")
    _, _, other_parts = current.partition("-")
    new_tag = f"{new_software}-{other_parts}"
    return tag if new_tag == current else new_tag


def runs_package(record: ClusterRecord, tag: str, role: str, package: PackageEntry) -> bool:
    """True if the machine's tag begins with the digest of the package's versions (a worker's omits etcd)."""
    other = record.with_template(Template(software=package, worker_software=package))
    untagged = untagged_specs(record)
    if role == names.ROLE_MASTER:
        return (tag or untagged.masters)[:_LENGTH] == master_digest(other)[:_LENGTH]
    return (tag or untagged.workers)[:_LENGTH] == worker_digest(other)[:_LENGTH]


def reserves_resources(record: ClusterRecord, tag: str) -> bool:
    """True if the machine with this spec tag was installed with `kubernetes.reserveResources`."""
    return (tag or untagged_specs(record).workers)[_LENGTH:].startswith(_RESERVES)


def made_from(record: ClusterRecord, tag: str) -> ClusterRecord:
    """Return the record from which the master with this spec tag was installed; `record` if unknown."""
    software = (tag or untagged_specs(record).masters).partition("-")[0]
    change = record.change
    templates = [change.origin, *(stage.template for stage in change.stages)] if change else []
    # Try the present record, then the one before the change, then the one after each stage.
    states = accumulate(templates, ClusterRecord.with_template, initial=record)
    return next((state for state in states if master_digest(state).startswith(software)), record)


def _split_worker_digest(digest: str) -> dict[str, str]:
    """Return the parts of the cluster-wide part of a worker node's tag, by name."""
    software, *others = digest.split("-")
    values = software[:_LENGTH], software[_LENGTH:], *others
    return dict(zip((VERSION, "software", "image", "disk", "machine"), values, strict=False))


def _setup_digests(record: ClusterRecord) -> dict[str, str]:
    return {name: _digest(setup.revision) for name, setup in record.config.node_setup.named.items()}


def _versions(record: ClusterRecord, package: PackageEntry | None) -> Versions:
    """Return the package's versions. An old record has no package: use its installed or requested ones."""
    return Versions.of_package(package) if package else (record.actual or record.asked)


def _join_parts(
    record: ClusterRecord, software: object, instance_type: str, etcd_disk: Disk | None = None
) -> str:
    """Join the digests of the software, image, system disk and other machine settings with hyphens."""
    iaas = record.config.iaas
    optional = _list_set_fields(
        etcdDisk=etcd_disk and _describe_disk(iaas.data_disk(etcd_disk)),
        # It also decides about the disks that a pool specifies itself.
        encryptDisks=iaas.encrypt_disks,
        keyPairName=iaas.key_pair_name,
        securityGroupIds=sorted(set(iaas.security_group_ids)),
    )
    machine = [instance_type, iaas.metadata_tokens, *optional]
    mark = _RESERVES if record.config.kubernetes.reserve_resources else ""
    return mark + "-".join(map(_digest, (software, iaas.image, _describe_disk(iaas.system_disk()), machine)))


def _describe_disk(disk: Disk) -> list[object]:
    optional = _list_set_fields(level=disk.performance_level, encrypted=disk.encrypted, key=disk.kms_key_id)
    return [disk.type, disk.gigabytes, *optional]


def _list_set_fields(**fields: object) -> list[object]:
    """Return `[name, value]` for each field that is set, so that unset fields do not change a digest."""
    return [[name, value] for name, value in fields.items() if value]


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:_LENGTH]
