"""Warns of local volumes on spot instances, and reports those that any machine of a pool takes with it."""

from collections.abc import Mapping, Sequence
from datetime import timedelta

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.observation.workload import VolumeState
from wdrip.models.reconcile.attempt import RETENTION
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.local_data import FORGOTTEN, NodeData
from wdrip.models.reconcile.pool_facts import SpotVolume, SpotVolumes
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.known_machines import was_removed_by_wdrip
from wdrip.planning.workloads.consent import has_consent

READ_EVERY = timedelta(minutes=5)
"""How often the volumes of a pool with spot instances are read while it loses no machine."""

MIN_REPORT_TIME = timedelta(minutes=5)
"""How long a loss is reported even if the claim is gone: the result of a single pass can be lost."""

MAX_VOLUMES = 100
"""Per pool. Lost volumes come first."""


def list_nodes_to_read(plane: ControlPlane, pool: str, before: SpotVolumes | None) -> dict[str, str]:
    """Return the Node name by instance id of the pool's spot instances, and of its newly lost machines.

    Returns nothing if the volumes were read recently, and nothing has happened since.
    """
    machines = [machine for machine in plane.observation.machines if machine.node_pool == pool]
    nodes = {machine.instance_id: machine.node_name for machine in machines if machine.spot}
    existing = {machine.instance_id for machine in plane.observation.machines}
    gone = {
        instance_id: names.node_name(known.private_ip, instance_id)
        for instance_id, known in plane.memory.machines.items()
        if known.node_pool == pool
        and instance_id not in existing
        and (before is None or known.seen >= before.read)
        and (known.spot or not was_removed_by_wdrip(plane.memory, instance_id))
    }
    is_recent = before is not None and before.read <= plane.at < before.read + READ_EVERY
    return {} if is_recent and not gone and not any(one.is_reclaimed for one in machines) else nodes | gone


def update_spot_volumes(
    plane: ControlPlane,
    before: SpotVolumes | None,
    data: Mapping[str, NodeData],
    bound: Mapping[str, VolumeState] | None,
) -> SpotVolumes | None:
    """Return the volumes that are on a pool's spot instances, and the lost ones that must still be reported.

    data: by instance id, of the machines that were read.
    bound: the volumes whose claims exist, by name; None if they were not read.
    """
    if before is None and not data:
        return None
    existing = {machine.instance_id: machine for machine in plane.observation.machines}
    known = {
        (volume.instance_id, volume.name): volume
        for volume in (before.volumes if before else ())
        # The volumes of a machine that is gone may have been deleted before wdrip could read them again.
        if volume.instance_id not in data or volume.instance_id not in existing
    }
    for instance_id, on_node in data.items():
        for local in on_node.volumes:
            state = (bound or {}).get(local.name)
            if state or (local.is_directory and local != FORGOTTEN):
                fields = local.model_dump(include={"name", "claim", "by_mount"})
                found = SpotVolume(
                    instance_id=instance_id, created=state.created if state else None, **fields
                )
                known.setdefault((instance_id, local.name), found)
    volumes = []
    for volume in known.values():
        if volume.instance_id in existing:
            if existing[volume.instance_id].spot:
                volumes.append(volume.model_copy(update={"lost": None}))
        elif _must_report(plane, volume, bound):
            volumes.append(volume.model_copy(update={"lost": volume.lost or plane.at}))
    volumes.sort(key=lambda volume: (volume.lost is None, volume.instance_id, volume.name))
    read = plane.at if data or before is None else before.read
    # The time of the read is needed for as long as a lost machine is remembered.
    is_needed = volumes or plane.at - read < RETENTION
    return SpotVolumes(read=read, volumes=tuple(volumes[:MAX_VOLUMES])) if is_needed else None


def _must_report(plane: ControlPlane, volume: SpotVolume, bound: Mapping[str, VolumeState] | None) -> bool:
    """True if the loss of the volume has not been reported yet, or if its claim still waits for it."""
    memory = plane.memory
    if volume.lost is None:
        known = memory.machines.get(volume.instance_id)
        # wdrip itself deletes a local volume only with a user's consent.
        return bool(known and known.reclaim) or not was_removed_by_wdrip(memory, volume.instance_id)
    was_reported = any(action.subject == volume.instance_id for action in memory.actions_needed)
    if not was_reported or plane.at < volume.lost + MIN_REPORT_TIME:
        return True
    # The pod of a volume without node affinity starts on another Node, with an empty directory.
    if volume.by_mount or bound is None:
        return not volume.by_mount
    return volume.name in bound and bound[volume.name].created == volume.created


def list_losses(facts: PoolObservation) -> list[Wait]:
    """Return a notice for each machine that is gone with local volumes."""
    lost: dict[str, list[SpotVolume]] = {}
    for volume in facts.spot_volumes.volumes if facts.spot_volumes else ():
        if volume.lost is not None:
            lost.setdefault(volume.instance_id, []).append(volume)
    notices = []
    for instance_id, volumes in lost.items():
        remedy = "restore the data from a backup or a replica"
        if not all(volume.by_mount for volume in volumes):
            remedy = f"delete the claim and its pod to get an empty volume, and {remedy}"
        message = f"machine {instance_id} is gone with {_describe(volumes)}; {remedy}"
        notices.append(Wait(message=message, reason_code=Reason.LOCAL_VOLUME_LOST, subject=instance_id))
    return notices


def describe_risk(pool: NodePoolState, facts: PoolObservation) -> str:
    """Name the data that a reclaim would destroy; empty if there is none, or the user accepts it."""
    volumes = facts.spot_volumes.volumes if facts.spot_volumes else ()
    at_risk = [volume for volume in volumes if volume.lost is None]
    if not at_risk or has_consent(None, pool.spec):
        return ""
    return (
        f"a reclaim of a spot instance destroys {_describe(at_risk)}; "
        "move the data to a cloud disk, or to a pool without spot instances"
    )


def _describe(volumes: Sequence[SpotVolume]) -> str:
    claims = sorted({volume.claim for volume in volumes if volume.claim})
    paths = sorted({volume.name for volume in volumes if not volume.claim})
    kinds = (("the local volume of claim", claims), ("the hostPath", paths))
    return " and ".join(f"{kind} {abbreviate_list(items, 2)}" for kind, items in kinds if items)
