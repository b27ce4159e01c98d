"""The advice on how to have a machine replaced, and what becomes of its local data."""

from collections.abc import Iterable

from wdrip.models.base.text import abbreviate_list
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.consistency import describe_data_difference
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import JOIN_GRACE


def advise_replacement(plane: ControlPlane, machines: Iterable[MachineState]) -> str:
    """Return the command that replaces one of the machines, and what becomes of its data.

    It names the machine with the least data. The data comes last, because a long message keeps its end.
    """
    nodes = plane.nodes
    with_node = (one for one in machines if one.node_name in nodes and not plane.was_node_deleted(one))
    machine = _choose_machine(plane, with_node)
    if machine is None:
        return "check the kubelets' logs and the machines in the ECS console"
    outcome = (
        " and holds it for its local data" if plane.why_data_held(machine) else _describe_loss(plane, machine)
    )
    return f"`kubectl delete node {machine.node_name}` replaces that machine{outcome}"


def advise_release(plane: ControlPlane, machines: Iterable[MachineState]) -> str:
    """Return a clause on how to replace a machine that has no Node to delete; empty if there is none."""

    def has_failed_to_register(machine: MachineState) -> bool:
        since = plane.since(symptoms.NODE_MISSING, machine.instance_id)
        if since is None:
            return False
        restarts = plane.memory.tried(machine.instance_id, (StepKind.RESTART_SERVICES,), since)
        return bool(restarts) and plane.at >= restarts[0].finished + JOIN_GRACE

    releasable = (machine for machine in machines if not machine.subscribed_until)
    machine = _choose_machine(plane, filter(has_failed_to_register, releasable))
    if machine is None:
        return ""
    loss = _describe_loss(plane, machine)
    return f"; if {machine.instance_id} is broken, release it in ECS, which replaces it{loss}"


def _choose_machine(plane: ControlPlane, machines: Iterable[MachineState]) -> MachineState | None:
    """Return the unpaused machine with the least data."""

    def rank(machine: MachineState) -> tuple[int, bool, float]:
        data = plane.node_data(machine)
        return len(data.volumes), bool(data.unknown), machine.created.timestamp()

    return min((one for one in machines if not plane.is_paused(one.instance_id)), key=rank, default=None)


def _describe_loss(plane: ControlPlane, machine: MachineState) -> str:
    data = plane.node_data(machine)
    if data.volumes:
        return f" and deletes the local data of {abbreviate_list([one.describe() for one in data.volumes])}"
    return " and deletes any local volumes, which cannot be listed now" if data.unknown else ""


def advise_on_data_difference(plane: ControlPlane) -> str:
    """Say which etcd members have different data, and how to replace their master; empty if none does."""
    wrong = [master.machine for master in plane.masters if plane.has_different_data(master)]
    # The volumes are read from the pass after the comparison on.
    are_read = any(machine.node_name in plane.observation.node_data for machine in wrong)
    advice = advise_replacement(plane, wrong) if are_read else ""
    return describe_data_difference(plane.members, plane.memory.different_members, advice)
