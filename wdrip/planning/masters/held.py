"""Holding current and former masters that have local volumes or subscriptions, instead of deleting them.

A former master is tagged as retired, like the old machines of a recovery, so that no other planner sees it.
Its Node stays, because that is where the volumes are located and where a user can give consent.
"""

import hashlib
from collections.abc import Iterable, Iterator

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import RetiredMachine
from wdrip.models.observation.workload import VolumeState
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import system_events
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.subscriptions import why_subscription_holds
from wdrip.planning.gates.pause import wait_for_annotation
from wdrip.planning.workloads.consent import describe_hold, has_consent, may_destroy

UNKNOWN_VOLUMES = "unknown"
"""The value of `names.TAG_HELD` if the volumes could not be read."""
SUBSCRIPTION = "subscription"
"""The tag's value for a machine that is held only for its subscription."""
NODE_LOST = "node-lost"
"""The tag's value if the cluster may have lost the machine's Node or data. Only consent ends that hold."""
LOST_DATA = NodeData(unknown="the cluster may lack its PersistentVolumes, or its last writes to etcd")
"""The data of a machine with that tag, if it shows no volume."""

_WITHOUT_NODE = NodeData(unknown="its Node is gone")

_MAX_TAGGED_VOLUMES = 14
"""How many digests fit into the 128 characters of a tag's value."""


def plan_held(plane: ControlPlane) -> Iterator[Act | Wait]:
    """Yield a notice for each master whose removal is on hold, and plan the release of former masters.

    A machine is on hold if wdrip must not delete it, because it has local volumes or a subscription.
    """
    if not plane.nodes_readable:
        return
    ids = [master.id for master in plane.remaining_masters]
    near_maintenance = {event.instance_id for event in system_events.find_near(plane.memory, ids, plane.at)}
    master_set = plane.observation.master_set
    # `desired_masters` differs from `replicas` only if held masters end a scale-down early.
    blocks_scale_down = master_set is not None and master_set.replicas != plane.desired_masters
    for master in plane.remaining_masters:
        must_leave = blocks_scale_down or master.id in near_maintenance or plane.outdated.choose([master.id])
        if must_leave and (why := plane.why_held(master.machine)):
            yield report_hold(master.id, why)
    for machine in plane.observation.retired:
        if machine.hold:
            yield _plan_release(plane, machine)


def why_still_held(machine: RetiredMachine, cluster: str) -> str:
    """Return why a retired machine is held; empty once a user has consented, or has deleted its volumes."""
    data = find_held_data(machine)
    if machine.subscribed_until or may_destroy(machine, data, machine.node):
        return why_subscription_holds(machine)
    return describe_hold(cluster, machine, data, machine.node)


def find_held_data(machine: RetiredMachine) -> NodeData:
    """Return a retired machine's data. It is unknown if whatever took the Node may have taken the volumes."""
    if machine.data.volumes or machine.hold in ("", SUBSCRIPTION):
        return machine.data
    if machine.hold == NODE_LOST:
        return LOST_DATA
    return machine.data if machine.has_node else _WITHOUT_NODE


def make_hold_tag(data: NodeData) -> str:
    """Return the value of a held machine's tag: the digests of its local volumes' names, joined by dots."""
    digests = [_digest(volume.name) for volume in data.volumes[:_MAX_TAGGED_VOLUMES]]
    return ".".join(digests) or UNKNOWN_VOLUMES


def with_tagged_volumes(data: NodeData, hold: str, volumes: Iterable[VolumeState]) -> NodeData:
    """Add the volumes that the machine's hold tag lists to `data`, if they still exist.

    A `hostPath` volume can be located only through its pod, and deleting the pod must not end the hold.
    """
    # `hold` is the value of the tag: the digests of the volumes' names, separated by dots.
    missing = set(hold.split(".")) - {_digest(volume.name) for volume in data.volumes}
    tagged = (LocalVolume(name=pv.name, claim=pv.claim) for pv in volumes if _digest(pv.name) in missing)
    return data.model_copy(update={"volumes": (*data.volumes, *tagged)})


def _plan_release(plane: ControlPlane, machine: RetiredMachine) -> Act | Wait:
    """Return the step that deletes a retired machine, or a wait while it is held or paused."""
    instance_id, node = machine.instance_id, machine.node
    if why := why_still_held(machine, plane.config.clusterid):
        return report_hold(instance_id, why)
    if node is not None and node.paused:
        return wait_for_annotation(f"the deletion of the retired machine {instance_id} is held")
    if has_consent(node, None, machine):
        cause = "a user has consented to the loss of its local data"
    elif machine.hold == SUBSCRIPTION:
        cause = "it has no subscription any more"
    else:
        cause = "it has no local volumes"
    return Act(
        step=StepKind.DELETE_MACHINE,
        target=Target(instance_id=instance_id, node_name=machine.node_name),
        reason=f"the retired machine {instance_id} is no longer held: {cause}",
    )


def report_hold(instance_id: str, message: str) -> Wait:
    """Return the notice about one held machine."""
    return Wait(message=message, reason_code=Reason.MACHINE_HELD, subject=instance_id)


def _digest(volume: str) -> str:
    return hashlib.sha256(volume.encode()).hexdigest()[:8]
