"""Which machine a pool can give up for one in the zone of a cloud disk. See `disk_zones.py`.

No user has asked for this removal, so it passes over what users have protected, and leaves no pod pending.
"""

from collections.abc import Collection, Sequence

from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.workload import BudgetState, PodState
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.autoscaler.scale_down import MAX_CANDIDATES, why_unsafe_to_evict
from wdrip.planning.pools.disk_zones import Move
from wdrip.planning.pools.drain import order_evictions
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.machines import classify_machines, find_replacements
from wdrip.planning.workloads.consent import has_consent
from wdrip.planning.workloads.removal import assess_removal
from wdrip.planning.workloads.scheduling import CPU, group_by_node, needs_eviction, selects
from wdrip.planning.workloads.volumes import VolumeLocations


def find_spare_nodes(
    plane: ControlPlane, pool: NodePoolState, move: Move, needed_zones: Collection[str], *, autoscaled: bool
) -> tuple[tuple[str, ...], str]:
    """Return the Nodes of which any one can be removed. If there is none, also return why one must stay.

    autoscaled: all that prevents the autoscaler's scale-down counts. `move.workload` then has the budgets.
    """
    machines = classify_machines(plane, pool.name)
    has_surplus = len(machines.active) > pool.desired
    search = _Search(plane, pool, move, autoscaled=autoscaled, has_surplus=has_surplus)
    candidates = (*machines.unhealthy, *machines.ready) if has_surplus else machines.ready
    spare, why = search.select([one for one in candidates if one.zone_id not in needed_zones])
    if not spare and has_surplus:
        # Undo the launch if the machine is not in use, unless a waiting pod would cause the next one.
        unneeded_zones = set(needed_zones) - move.waiting_zones
        spare, why_needed = search.select([one for one in candidates if one.zone_id in unneeded_zones])
        why = why or why_needed
    return spare, "" if spare else why or "no Ready machine is in another zone"


def find_surplus_nodes(
    plane: ControlPlane, pool: NodePoolState, move: Move, spare: Collection[str]
) -> tuple[str, ...]:
    """Return the Nodes for `PoolObservation.surplus_nodes`. Only possible surge machines are tried."""
    machines = classify_machines(plane, pool.name)
    newest = sorted(machines.active, key=lambda one: (one.created, one.instance_id))[pool.desired :]
    if not move.waits or not newest:
        return ()
    surge = {one.node_name for one in (*newest, *find_replacements(plane, machines).values())}
    search = _Search(plane, pool, move, autoscaled=False, has_surplus=False)

    def leaves_spare(name: str) -> bool:
        others = [one for one in machines.active if one.node_name in spare and one.node_name != name]
        return bool(search.select(others, without=name)[0])

    return tuple(name for name in spare if name in surge and leaves_spare(name))


class _Search:
    """Checks the machines of one pool."""

    def __init__(
        self, plane: ControlPlane, pool: NodePoolState, move: Move, *, autoscaled: bool, has_surplus: bool
    ) -> None:
        self._plane, self._pool = plane, pool
        self._autoscaled, self._has_surplus = autoscaled, has_surplus
        # `assess_removal` places only Ready pods, but one that is starting or restarting needs room too.
        pods = tuple(map(_as_ready, move.workload.pods))
        self._workload = workload = move.workload.model_copy(update={"pods": pods})
        self._on_node = group_by_node(filter(needs_eviction, move.workload.pods))
        self._locations = VolumeLocations(workload.nodes, workload.volumes)
        self._protected = {node.name for node in workload.nodes if node.scale_down_disabled}
        # The budget of a waiting pod allows evictions again once that pod runs.
        self._budgets = [
            budget for budget in workload.budgets if not any(_selects(budget, pod) for pod in move.waiting)
        ]

    def select(self, machines: Sequence[MachineState], without: str = "") -> tuple[tuple[str, ...], str]:
        """Return the spare Nodes of these machines, and why the first of the others must stay.

        without: a Node that is removed too.
        """
        spare: list[str] = []
        reasons, simulations = [], 0
        for machine in sorted(machines, key=self._rank):
            if len(spare) >= MAX_LAUNCHES or simulations >= MAX_CANDIDATES:
                break
            why = self._why_protected(machine)
            if not why:
                simulations += 1
                why = self._why_pods_cannot_move([machine.node_name, *filter(None, [without])])
            if why:
                reasons.append(why)
            else:
                spare.append(machine.node_name)
        return tuple(spare), next(iter(reasons), "")

    def _rank(self, machine: MachineState) -> tuple[bool, bool, int, str]:
        """A drain that has begun comes first, then the Nodes whose pods most likely fit elsewhere."""
        pods = self._on_node.get(machine.node_name, ())
        cpu = sum(pod.requests.get(CPU, 0) for pod in pods)
        return not self._is_draining(machine), any(pod.volumes for pod in pods), cpu, machine.node_name

    def _is_draining(self, machine: MachineState) -> bool:
        node = self._plane.nodes.get(machine.node_name)
        return node is not None and node.cordoned_by_wdrip

    def _why_protected(self, machine: MachineState) -> str:
        plane, name = self._plane, machine.node_name
        pods = sorted(self._on_node.get(name, ()), key=lambda pod: pod.full_name)
        if machine.subscribed_until:
            return f"{machine.instance_id} has a subscription"
        if plane.is_paused(machine.instance_id):
            return f"{name} is paused"
        if name in self._protected:
            return f"{name} has the annotation scale-down-disabled"
        # No machine is launched at the cost of a local volume, even with a user's consent.
        may_lose_data = self._has_surplus and has_consent(plane.nodes.get(name), self._pool.spec, machine)
        volumes = self._locations.find_data(name, pods, plane.memory.local_data.get(name, ())).volumes
        if volumes and not may_lose_data:
            return f"{name} has the local volume of {volumes[0].describe()}"
        return self._why_pods_are_protected(machine, pods)

    def _why_pods_are_protected(self, machine: MachineState, pods: Sequence[PodState]) -> str:
        if unsafe := why_unsafe_to_evict(pods, autoscaled=self._autoscaled):
            return f"pod {unsafe}"
        # A drain uses up the budgets itself.
        for pod in () if self._is_draining(machine) else pods:
            if blocked := order_evictions([pod], self._budgets)[1]:
                return f"PodDisruptionBudget {blocked[0].budget} blocks {blocked[0].pod}"
        return ""

    def _why_pods_cannot_move(self, nodes: Sequence[str]) -> str:
        stranded = assess_removal(self._workload, nodes).stranded
        return f"pod {stranded[0].pod.full_name} fits on no other Node" if stranded else ""


def _as_ready(pod: PodState) -> PodState:
    is_unready = pod.phase == "Pending" or (pod.phase == "Running" and pod.not_ready)
    return pod.model_copy(update={"phase": "Running", "not_ready": ""}) if pod.node and is_unready else pod


def _selects(budget: BudgetState, pod: PodState) -> bool:
    selector = budget.selector
    return budget.namespace == pod.namespace and selector is not None and selects(selector, pod.labels)
