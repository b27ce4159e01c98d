"""Describes the local data that is lost with a set of machines, so that a user can consent to it."""

import hashlib
from collections.abc import Mapping, Sequence

from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.text import abbreviate_list
from wdrip.models.cluster.local_data import MAX_NAMED_MACHINES, LocalData
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.local_data import NodeData
from wdrip.planning.workloads.consent import may_destroy

_MAX_NAMED_VOLUMES = 5


def select_machines(
    cluster: str, machines: Sequence[MachineState], named: Sequence[str]
) -> list[MachineState]:
    """Return the machines with these instance ids or Node names. Raises InvalidInput for any other name."""
    known = {machine.instance_id: machine for machine in machines}
    known |= {machine.node_name: machine for machine in machines if machine.private_ip}
    if unknown := [f"`{name}`" for name in named if name not in known]:
        problem = f"cluster {cluster} has no machine {abbreviate_list(unknown)}"
        remedy = f"write an instance id or a Node's name; `wdrip status {cluster}` shows the held machines"
        raise InvalidInput("MACHINE", problem, remedy)
    return list({known[name].instance_id: known[name] for name in named}.values())


def list_losses(
    machines: Sequence[MachineState],
    data: Mapping[str, NodeData],
    nodes: Mapping[str, NodeState],
    pools: Mapping[str, NodePoolSpec],
) -> LocalData:
    """Return what is lost with the machines. data, nodes: by Node name. pools: by name."""
    unconsented, consented, facts = dict[str, str](), list[str](), list[str]()
    # Known data comes first, because the list may be cut short.
    for machine in sorted(machines, key=lambda one: (not data[one.node_name].volumes, one.instance_id)):
        held = data[machine.node_name]
        # A retired machine has no role, and a pool of its old name does not speak for it.
        pool = pools.get(machine.node_pool) if machine.role else None
        if not may_destroy(machine, held, nodes.get(machine.node_name), pool):
            unconsented[machine.instance_id] = _describe(machine, held)
            facts.append(f"{machine.instance_id} {sorted((one.name, one.claim) for one in held.volumes)}")
        elif held.volumes or held.unknown:
            consented.append(f"{_describe(machine, held)} (a user has consented already)")
    lines = [*unconsented.values(), *consented]
    if len(lines) > MAX_NAMED_MACHINES:
        lines[MAX_NAMED_MACHINES:] = [
            f"and the local data of {len(lines) - MAX_NAMED_MACHINES} more machines"
        ]
    digest = hashlib.sha256("\n".join(facts).encode()).hexdigest()[:16] if facts else ""
    return LocalData(losses=lines, needs_consent=list(unconsented), premises=digest)


def _describe(machine: MachineState, data: NodeData) -> str:
    place = f"node pool {machine.node_pool}" if machine.role and machine.node_pool else machine.role
    volumes = abbreviate_list([volume.describe() for volume in data.volumes], _MAX_NAMED_VOLUMES)
    doubt = data.unknown and f"{'more' if volumes else 'local data'} cannot be ruled out ({data.unknown})"
    return f"{machine.instance_id} ({place or 'retired'}): {'; '.join(filter(None, (volumes, doubt)))}"
