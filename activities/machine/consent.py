"""The last check before a machine or its system disk is destroyed."""

from collections.abc import Sequence

from activities.machine.local_data import read_node_data, recall_mounts
from activities.machine.lookup import find_machine
from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.planning.workloads.consent import describe_deleted, describe_hold, may_destroy


class MachineHeldError(PermanentError):
    """The machine has, or may have, local volumes, and no user has consented to their loss."""


def list_local_claims(api: ClusterApi, node: str, remembered: Sequence[LocalVolume]) -> set[str]:
    """Return the claims (`namespace/name`) of the Node's local volumes, or raise MachineHeldError."""
    data = read_node_data(api, node, remembered)
    if data.unknown:
        raise MachineHeldError(f"its volumes cannot be read: {data.unknown}")
    return {volume.claim for volume in data.volumes if volume.claim}


def check_local_volumes(
    clients: Clients, record: ClusterRecord, api: ClusterApi, machine: MachineState
) -> str:
    """Describe the machine's local volumes. Raises MachineHeldError if their loss lacks a user's consent.

    Call it immediately before the machine or its system disk is deleted.
    """
    if not machine.private_ip:
        return ""
    name = machine.node_name
    data = read_node_data(api, name, recall_mounts(clients, record.key).get(name, ()))
    if not data.volumes and not data.unknown:
        return ""
    node = api.node(name)
    if node is None and not data.volumes and not _may_have_joined(clients, record, machine):
        return ""
    # Read the tag again, because a user may have given or withdrawn consent during a long drain.
    current = find_machine(clients.ecs(record.provider), record, machine.instance_id) or machine
    pool = api.node_pool(machine.node_pool) if machine.node_pool else None
    if not may_destroy(current, data, node, node_pool_state(pool).spec if pool else None):
        raise MachineHeldError(describe_hold(record.name, machine, data, node))
    return describe_deleted(data)


def _may_have_joined(clients: Clients, record: ClusterRecord, machine: MachineState) -> bool:
    """False only if the memory shows that the machine has never had a Node, and so has run no pod."""
    try:
        loaded = read_memory(clients, record.key)
    except WdripError:
        return True
    return loaded.document is None or loaded.memory.machine(machine.instance_id).joined
