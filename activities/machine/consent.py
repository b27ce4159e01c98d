"""The last check before a machine or its system disk is destroyed."""

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType

from activities.machine.local_data import read_node_data
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import PermanentError
from wdrip.models.observation.cluster import MachineState
from wdrip.planning.workloads.consent import describe_deleted, describe_hold, may_destroy


class MachineHeldError(PermanentError):
    """The machine has, or may have, local volumes, and no user has consented to their loss."""


def list_local_claims(api: ClusterApi, node: str, mounted_before: Iterable[str]) -> set[str]:
    """Return the claims (`namespace/name`) of the Node's local volumes, or raise MachineHeldError."""
    data = read_node_data(api, node, mounted_before)
    if data.unknown:
        raise MachineHeldError(f"its volumes cannot be read: {data.unknown}")
    return {volume.claim for volume in data.volumes if volume.claim}


def check_local_volumes(
    api: ClusterApi,
    machine: MachineState,
    *,
    user_requested: bool,
    mounts: Mapping[str, Sequence[str]] = MappingProxyType({}),
) -> str:
    """Describe the machine's local volumes. Raises MachineHeldError if their loss lacks a user's consent.

    Call it immediately before the machine or its system disk is deleted.
    user_requested: a user has asked for the removal, which counts as consent.
    mounts: the result of `recall_mounts`.
    """
    if not machine.private_ip:
        return ""
    data = read_node_data(api, machine.node_name, mounts.get(machine.node_name, ()))
    if not user_requested and not may_destroy(machine, data, None):
        node = api.node(machine.node_name)
        if node is None and data.unknown:
            # The machine has never joined, or a user has deleted its Node.
            return ""
        pool = api.node_pool(machine.node_pool) if machine.node_pool else None
        if not may_destroy(machine, data, node, node_pool_state(pool).spec if pool else None):
            raise MachineHeldError(describe_hold("NAME", machine, data, node))
    return describe_deleted(data)
