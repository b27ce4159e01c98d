"""Whether wdrip may destroy the local data of a machine."""

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.text import MAX_TEXT_LENGTH, abbreviate_list, truncate_bytes
from wdrip.models.change_state.change import Change, ChangePhase
from wdrip.models.observation.cluster import MachineState, NodeState, RetiredMachine
from wdrip.models.observation.workload import DELETED_VOLUMES
from wdrip.models.reconcile.local_data import NodeData

Machine = MachineState | RetiredMachine


def may_destroy(
    machine: Machine, data: NodeData, node: NodeState | None, pool: NodePoolSpec | None = None
) -> bool:
    """True if the machine or its disk may be destroyed: it has no local data, or a user has consented.

    It makes no difference who asked for the removal, or why. Data that cannot be read counts as data.
    """
    return not (data.volumes or data.unknown) or has_consent(node, pool, machine)


def has_consent(node: NodeState | None, pool: NodePoolSpec | None, machine: Machine | None = None) -> bool:
    """True if the Node's annotation, the pool's spec or the machine's tag allows the loss of local data."""
    return any(source and source.delete_local_volumes for source in (node, pool and pool.drain, machine))


def make_consent_tag(change_id: str = "") -> str:
    """Return the value of a machine's consent tag. With a change's id, it ends with that change."""
    return f"change-{change_id}" if change_id else "true"


def is_consent_tag(value: str, change: Change | None) -> bool:
    """True if this value of the tag is consent now. change: the cluster's last change."""
    running = change.id if change and change.phase is ChangePhase.RUNNING else ""
    return value.lower() in (make_consent_tag(), make_consent_tag(running))


def consent_command(node: str) -> str:
    """Return the command that allows wdrip to destroy the Node's local volumes."""
    return f"kubectl annotate node {node} {names.ANNOTATION_DELETE_LOCAL_VOLUMES}=true"


def describe_hold(
    cluster: str, machine: Machine, data: NodeData, node: NodeState | None, alternative: str = ""
) -> str:
    """Say what a machine that `may_destroy` protects has and costs, and how a user releases it.

    alternative: advice that keeps the data.
    """
    if data.volumes:
        cause = f"it has local data ({abbreviate_list([volume.describe() for volume in data.volumes], 1)})"
    else:
        cause = f"it may have local data ({data.unknown})"
    price = f" ({machine.price})" if machine.price else ""
    start = f"{machine.instance_id} is held and still billed{price}: "
    has_node = node is not None and node.deleted is None
    command = (
        consent_command(machine.node_name) if has_node else f"wdrip release {cluster} {machine.instance_id}"
    )
    remedies = "".join(f"; {remedy}" for remedy in (alternative, f"to delete it, run `{command}`") if remedy)
    # A longer message would be cut in the middle, where the price or the alternative is.
    return start + truncate_bytes(cause, MAX_TEXT_LENGTH - len(start + remedies)) + remedies


def describe_deleted(data: NodeData) -> str:
    """Describe the local volumes that are deleted with a machine, for the history; empty if it has none."""
    if data.unknown:
        return "its volumes could not be read, so local data may have been deleted"
    volumes = [
        one.describe() if one.is_directory else f"{one.name} (claim {one.claim})" for one in data.volumes
    ]
    return DELETED_VOLUMES + abbreviate_list(volumes) if volumes else ""
