"""Checks that the key pair, KMS keys and groups that a cluster or a NodePool names can be used."""

from collections.abc import Callable, Mapping
from functools import partial

from wdrip.clients.ecs import EcsClient
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.config.disk import Disk
from wdrip.models.config.iaas import Iaas

_Checks = list[tuple[str, Callable[[str], None]]]
"""Pairs of a field, and a function that takes the field and raises InvalidInput."""


def has_references(iaas: Iaas) -> bool:
    has_kms_key = any(disk.kms_key_id for disk in iaas.disks_by_field.values())
    return bool(has_kms_key or iaas.key_pair_name or iaas.security_group_ids or iaas.resource_group_id)


def require_references(ecs: EcsClient, iaas: Iaas, vpc_id: str) -> list[str]:
    """Raise InvalidInput if a configured key or group is unusable. Return a note for each failed lookup.

    vpc_id: the cluster's VPC; empty if it does not exist yet.
    """
    checks = _list_key_checks(ecs, iaas.disks_by_field)
    if iaas.key_pair_name:
        checks.append(("iaas.keyPairName", partial(_require_key_pair, ecs, iaas.key_pair_name)))
    for group_id in iaas.security_group_ids:
        checks.append(("iaas.securityGroupIds", partial(_require_security_group, ecs, group_id, vpc_id)))
    if iaas.resource_group_id:
        checks.append(("iaas.resourceGroupId", partial(_require_resource_group, ecs, iaas.resource_group_id)))
    return _run_checks(checks)


def require_kms_keys(ecs: EcsClient, disks: Mapping[str, Disk]) -> None:
    """Raise InvalidInput if a disk's KMS key cannot be used. disks: by their configuration field."""
    _run_checks(_list_key_checks(ecs, disks))


def _list_key_checks(ecs: EcsClient, disks: Mapping[str, Disk]) -> _Checks:
    field_of = {disk.kms_key_id: field for field, disk in disks.items() if disk.kms_key_id}
    return [(f"{field}.kmsKeyId", partial(_require_kms_key, ecs, key)) for key, field in field_of.items()]


def _run_checks(checks: _Checks) -> list[str]:
    """Run the checks, which may raise InvalidInput. Return a note for each lookup that failed."""
    notes = []
    for field, check in checks:
        try:
            check(field)
        except InvalidInput:
            raise
        except WdripError as error:
            # A launch does not need this lookup, and ECS itself rejects what does not exist.
            notes.append(f"{field} was not checked: {error}")
    return notes


def _require_kms_key(ecs: EcsClient, key_id: str, field: str) -> None:
    state = ecs.references.kms_key_state(key_id)
    if state is None:
        remedy = "choose one that `aliyun kms ListKeys` lists, or leave it out to use the service key"
        raise InvalidInput(field, f"the region has no KMS key {key_id}", remedy)
    if state != "Enabled":
        raise InvalidInput(field, f"KMS key {key_id} is {state}", "enable it, or choose another key")


def _require_key_pair(ecs: EcsClient, name: str, field: str) -> None:
    if not ecs.references.has_key_pair(name):
        remedy = "import it in the ECS console, or choose one that `aliyun ecs DescribeKeyPairs` lists"
        raise InvalidInput(field, f"the region has no key pair {name}", remedy)


def _require_security_group(ecs: EcsClient, group_id: str, vpc_id: str, field: str) -> None:
    if not vpc_id:
        problem = f"{group_id} cannot be in the cluster's VPC, which does not exist yet"
        raise InvalidInput(field, problem, "name the group's VPC in iaas.vpc")
    group = ecs.references.security_group(group_id)
    remedy = f"choose a basic security group of {vpc_id}"
    if group is None:
        raise InvalidInput(field, f"the region has no security group {group_id}", remedy)
    if group.vpc_id != vpc_id:
        raise InvalidInput(field, f"{group_id} belongs to {group.vpc_id or 'no VPC'}", remedy)
    if not group.is_basic:
        problem = (
            f"{group_id} is an advanced security group, and cannot be combined with the cluster's basic group"
        )
        raise InvalidInput(field, problem, remedy)


def _require_resource_group(ecs: EcsClient, group_id: str, field: str) -> None:
    status = ecs.references.resource_group_status(group_id)
    if status != "OK":
        problem = f"{group_id} is {status}" if status else f"the account has no resource group {group_id}"
        raise InvalidInput(
            field, problem, "choose one that `aliyun resourcemanager ListResourceGroups` lists"
        )
