"""Whether wdrip may destroy the local data of a machine."""

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.text import MAX_TEXT_LENGTH, abbreviate_list, truncate_bytes
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.workload import (
    DELETED_VOLUMES,
    NodeData,
)


def has_consent(node: NodeState | None, pool: NodePoolSpec | None) -> bool:
    """True if a user has allowed wdrip to destroy the Node's local volumes."""
    return bool((node and node.delete_local_volumes) or (pool and pool.drain.delete_local_volumes))


def consent_command(node: str) -> str:
    """Return the command that allows wdrip to destroy the Node's local volumes."""
    return f"kubectl annotate node {node} {names.ANNOTATION_DELETE_LOCAL_VOLUMES}=true"


def why_held(instance_id: str, node: str, data: NodeData, alternative: str = "") -> str:
    """Return why the machine must not be destroyed without consent; empty if it has no data.

    node: empty if the cluster has lost the machine's Node, so that there is none to annotate.
    alternative: advice that keeps the data.
    """
    if data.volumes:
        cause = f"it has local data ({abbreviate_list([volume.describe() for volume in data.volumes], 1)})"
    elif data.unknown:
        cause = f"it may have local data ({data.unknown})"
    else:
        return ""
    start = f"{instance_id} is held and still billed: "
    if not node:
        return f"{start}{cause}, and no Node; copy the data, and delete the machine in the ECS console"
    remedies = f"; to delete it, run `{consent_command(node)}`"
    if alternative:
        remedies = f"; {alternative}{remedies}"
        # A longer message would be cut in the middle, where the alternative is.
        cause = truncate_bytes(cause, MAX_TEXT_LENGTH - len(start + remedies))
    return start + cause + remedies


def describe_deleted(data: NodeData) -> str:
    """Describe the local volumes that are deleted with a machine, for the history; empty if it has none."""
    if data.unknown:
        return "its volumes could not be read, so local data may have been deleted"
    volumes = [f"{volume.name} (claim {volume.claim})" for volume in data.volumes]
    return DELETED_VOLUMES + abbreviate_list(volumes) if volumes else ""
