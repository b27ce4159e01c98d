"""The optional settings of a machine: its disks, and its place in the company's account."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Self

from wdrip import names
from wdrip.models.api.node_pool import PoolInfrastructure
from wdrip.models.config.disk import Disk
from wdrip.models.config.iaas import Iaas

USE_PREFIX = "wdrip:"
"""A data disk's description is this prefix and its use, because the spec may change while the disk exists."""


@dataclass(frozen=True)
class MachineOptions:
    """What RunInstances gets beyond the required parameters. Unset fields add nothing to the request."""

    system_disk: Callable[[str], Disk]
    """By zone, because not every zone can encrypt it."""
    tags: Mapping[str, str]
    resource_group_id: str | None
    key_pair_name: str | None = None
    security_group_ids: tuple[str, ...] = ()
    data_disks: Mapping[str, Disk] = field(default_factory=dict)
    """By use: a mount path, `containers` or `etcd`."""

    @classmethod
    def of_sandbox(cls, iaas: Iaas) -> Self:
        """Return a sandbox's options. To stay isolated, it gets no key pair or extra security groups."""
        return cls(partial(iaas.system_disk, None), iaas.tags, iaas.resource_group_id)

    @classmethod
    def of_master(cls, iaas: Iaas) -> Self:
        return replace(
            cls.of_sandbox(iaas),
            key_pair_name=iaas.key_pair_name,
            security_group_ids=tuple(iaas.security_group_ids),
            data_disks={"etcd": iaas.data_disk(iaas.etcd_disk)} if iaas.etcd_disk else {},
        )

    @classmethod
    def of_worker(cls, iaas: Iaas, pool: PoolInfrastructure) -> Self:
        data_disks = {disk.use: iaas.data_disk(disk) for disk in pool.data_disks}
        system_disk = partial(iaas.system_disk, pool.disk)
        return replace(cls.of_master(iaas), system_disk=system_disk, data_disks=data_disks)

    def add_to(self, request: Any, models: Any) -> None:
        """Add the settings to a RunInstancesRequest. The cluster's tags take precedence over a pool's."""
        request.key_pair_name, request.resource_group_id = self.key_pair_name, self.resource_group_id
        if self.security_group_ids:
            # ECS takes either one group or a list, so the request's own group moves into the list.
            groups = filter(None, (request.security_group_id, *self.security_group_ids))
            request.security_group_id, request.security_group_ids = None, list(dict.fromkeys(groups))
        _set_level_and_encryption(request.system_disk, self.system_disk(request.zone_id))
        tags = {**{tag.key: tag.value for tag in request.tag}, **self.tags}
        if self.data_disks:
            tags[names.TAG_DATA_DISKS] = str(len(self.data_disks))
            request.data_disk = [_data_disk(models, use, disk) for use, disk in self.data_disks.items()]
        request.tag = [models.RunInstancesRequestTag(key=key, value=value) for key, value in tags.items()]


def _data_disk(models: Any, use: str, disk: Disk) -> Any:
    parameters = models.RunInstancesRequestDataDisk(
        category=disk.type, size=disk.gigabytes, description=USE_PREFIX + use, delete_with_instance=True
    )
    _set_level_and_encryption(parameters, disk)
    return parameters


def _set_level_and_encryption(parameters: Any, disk: Disk) -> None:
    parameters.performance_level = disk.performance_level
    parameters.encrypted = "true" if disk.encrypted else None
    parameters.kmskey_id = disk.kms_key_id
