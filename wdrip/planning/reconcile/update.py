"""Updates the memory from an observation, before any decision."""

from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.machine import MachinePhase
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import record_pauses
from wdrip.planning.healing.holds import record_held
from wdrip.planning.healing.lost_nodes import record_lost_nodes
from wdrip.planning.pools.baseline import record_baselines
from wdrip.planning.pools.machines import find_phases
from wdrip.planning.rotation.dependents import update_dependents


def update_memory(
    previous: Memory, observed: Observed, record: ClusterRecord, pause: Pause | None, *, is_recovering: bool
) -> Memory:
    """Return the memory with the observation's symptoms, and with each machine's record brought up to date.

    is_recovering: a recovery has not written the requested sizes to the restored MasterSet and NodePools yet.
    """
    observation = observed.observation
    memory = refresh_memory(previous, observation, observed.pools, record.config.node_setup.extra_time)
    if is_recovering:
        # Otherwise the requested number of masters would look like a scale-up.
        memory = memory.model_copy(update={"masters_reached": 0})
    memory = record_baselines(memory, previous, observed, record, is_recovering=is_recovering)
    memory = record_pauses(memory, observation, pause)
    # Each of these depends on what the earlier ones have recorded.
    for update in (record_lost_nodes, record_held, _record_phases, _record_dependents):
        memory = update(ControlPlane(observation, memory, record.config, record))
    return memory


def _record_phases(plane: ControlPlane) -> Memory:
    """Write down each machine's phase. While the Nodes cannot be read, the last known one stays."""
    if not plane.nodes_readable:
        return plane.memory
    phases = {one.instance_id: MachinePhase.LEAVING for one in plane.observation.machines if one.is_reclaimed}
    for pool in plane.machines_by_pool:
        phases |= find_phases(plane, pool)
    if plane.observation.members is not None:
        phases |= {master.id: plane.find_phase(master) for master in plane.masters}
    records = {id_: plane.memory.machine(id_).in_phase(phase, plane.at) for id_, phase in phases.items()}
    return plane.memory.with_machines(records)


def _record_dependents(plane: ControlPlane) -> Memory:
    return plane.memory.model_copy(update={"dependents": update_dependents(plane)})
