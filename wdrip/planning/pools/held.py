"""The message about a held machine of a pool."""

from wdrip.models.cluster.digests import pool_digest
from wdrip.models.observation.cluster import MachineState
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.workloads.consent import describe_hold

_ENLARGE_IN_PLACE = "to enlarge a disk in place, see docs/reference/machines/disks.md"


def explain_hold(plane: ControlPlane, machine: MachineState) -> str:
    """Return why the machine is held, and what a user can do about it."""
    data = plane.node_data(machine)
    if data.volumes and not machine.subscribed_until and _may_want_larger_disk(plane, machine):
        node = plane.nodes.get(machine.node_name)
        return describe_hold(plane.config.clusterid, machine, data, node, _ENLARGE_IN_PLACE)
    return plane.why_held(machine)


def _may_want_larger_disk(plane: ControlPlane, machine: MachineState) -> bool:
    """True if a working machine is outdated by an edit of its pool, and the pool has a mounted data disk.

    Its tag has only a digest of the earlier spec, which does not show the field that was edited.
    """
    if plane.is_held(machine.instance_id):
        return False
    return any(
        pool.name == machine.node_pool
        and any(disk.mount_path for disk in pool.spec.infra.data_disks)
        and not machine.spec.endswith(f".{pool_digest(pool.spec)}")
        for pool in plane.observation.node_pools or ()
    )
