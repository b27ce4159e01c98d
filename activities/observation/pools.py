"""What an observation shows of each pool beyond its machines: loads, the autoscaler's verdict, the instance
type."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property

from activities.observation.workload import ApiView
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, ClusterObservation, NodePoolState
from wdrip.models.observation.workload import (
    INSTANCE_TYPE,
    REGION,
    ZONE,
    NodeCapacity,
    PoolObservation,
    ScalingDecision,
)
from wdrip.models.reconcile.memory import Memory, Outcome, PoolMemory, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.autoscale import ScaledPool, build_template, decide_scaling, estimate_allocatable
from wdrip.planning.pools.gpus import AWAITING_FIRST_GPU, measure_allocatable, with_expected_gpus
from wdrip.planning.pools.instance_types import TypeChoice, choose_types
from wdrip.planning.pools.machines import pool_machines
from wdrip.planning.pools.pauses import (
    left_alone,
    why_unavailable,
    why_zonal_launch_failed,
    why_zone_is_unavailable,
)
from wdrip.planning.pools.scale import zones_for
from wdrip.planning.pools.scheduling import PODS
from wdrip.planning.pools.size import bounds_in_force, sized
from wdrip.planning.pools.startup import find_stuck_node, is_starting, last_opened

_FOR_REMOVALS = frozenset((ApiRead.VOLUMES.value, ApiRead.BUDGETS.value))
"""Without one of these reads the autoscaler would guess whether pods can move."""


def outlooks(
    ecs: EcsClient, record: ClusterRecord, memory: Memory, observation: ClusterObservation, view: ApiView
) -> dict[str, PoolObservation]:
    """The outlook of each pool that can be read, by its name."""
    rooms = view.rooms({each.node_name: each.node_pool for each in observation.machines if each.node_pool})
    types = {each.node_name: each.instance_type for each in observation.machines}
    found = {}
    for pool in view.node_pools or ():
        own = {each.node_name for each in observation.machines if each.node_pool == pool.name}
        type_id, gpus, refusal = _instance_type(ecs, record, memory, observation, pool)
        like = [each for each in rooms if each.name in own and each.ready and types[each.name] == type_id]
        found[pool.name] = PoolObservation(
            loads={name: load for name, load in view.loads.items() if name in own},
            refusal=refusal,
            instance_type=type_id,
            gpus=gpus,
            measured=measure_allocatable(
                like, gpus or 0, _measured_before(memory, pool, type_id), observation.at
            ),
            changed=_changed(memory, pool, observation.at),
            opened=_opened(memory, pool, rooms, observation.at),
        )
    if ApiRead.PODS.value in observation.unreadable:
        return found
    verdicts = _verdicts(ecs, record, memory, observation, view, rooms, found)
    if not _FOR_REMOVALS.isdisjoint(observation.unreadable):
        verdicts = {name: verdict for name, verdict in verdicts.items() if not verdict.remove}
    return {name: each.model_copy(update={"scale": verdicts.get(name)}) for name, each in found.items()}


def choices_for(ecs: EcsClient, config: ClusterConfig, pool: NodePoolState) -> tuple[TypeChoice, ...]:
    """The types that the pool's next machines may have, best first. Raises InvalidInput when none is
    suitable."""
    zones = zones_for(pool.spec, config.iaas.all_zones)
    return choose_types(pool.spec.infra, zones, ecs.zones(), ecs.instance_types(), config.iaas.instance)


def _measured_before(memory: Memory, pool: NodePoolState, type_id: str) -> dict[str, int]:
    before = (memory.pools or {}).get(pool.name, PoolMemory())
    same = (before.shape, before.instance_type) == (pool.spec_digest, type_id)
    return before.measured if same else {}


def _opened(
    memory: Memory, pool: NodePoolState, rooms: Sequence[NodeCapacity], now: datetime
) -> datetime | None:
    """See `PoolObservation.opened`. Machines of another spec may come without the taint, so that starts over."""
    if pool.spec.autoscaling is None:
        return None
    before = (memory.pools or {}).get(pool.name, PoolMemory())
    own = [room for room in rooms if room.pool == pool.name]
    return last_opened(
        own, pool.spec.taints, before.opened if before.shape == pool.spec_digest else None, now
    )


def _changed(memory: Memory, pool: NodePoolState, now: datetime) -> datetime | None:
    """Since when the spec is unchanged but for the number of machines, which the autoscaler writes, too; None
    when it was so at the first observation that could read it."""
    if memory.pools is None:
        return None
    before = memory.pools.get(pool.name)
    if before is None:
        return now
    same = before.shape == pool.spec_digest if before.shape else before.generation == pool.generation
    if not same:
        return now
    # Of a clock that was ahead: until that time, no launch would count as failed.
    return before.changed and min(before.changed, now)


def _instance_type(
    ecs: EcsClient,
    record: ClusterRecord,
    memory: Memory,
    observation: ClusterObservation,
    pool: NodePoolState,
) -> tuple[str, int | None, str]:
    """The type of new machines and its GPUs, or why there is none. Queried only when it may matter: it needs
    two long lists."""
    before = (memory.pools or {}).get(pool.name, PoolMemory())
    plane = ControlPlane(observation, memory, record.config)
    complete = len(pool_machines(plane, pool.name).there) >= pool.desired
    known = before.instance_type and before.gpus is not None
    if known and complete and before.generation == pool.generation:
        return before.instance_type, before.gpus, ""
    try:
        best = choices_for(ecs, record.config, pool)[0]
    except InvalidInput as error:
        return "", None, str(error)
    except WdripError:
        return before.instance_type, before.gpus, before.refusal
    return best.type_id, best.gpus, ""


def _verdicts(
    ecs: EcsClient,
    record: ClusterRecord,
    memory: Memory,
    observation: ClusterObservation,
    view: ApiView,
    rooms: Sequence[NodeCapacity],
    found: Mapping[str, PoolObservation],
) -> dict[str, ScalingDecision]:
    """The autoscaler's verdict on each pool that has bounds and whose machines' size is known."""
    plane = ControlPlane(observation, memory, record.config)
    templates = _Templates(ecs, record, observation, view, rooms)
    scaled, starting = [], set[str]()
    for pool in view.node_pools or ():
        bounds = pool.spec.autoscaling
        if bounds is None or pool.deleting:
            continue
        outlook = found[pool.name]
        template = templates.of(pool, outlook)
        if template is not None:
            of_pool, taints = [room for room in rooms if room.pool == pool.name], pool.spec.taints
            starting |= {room.name for room in of_pool if is_starting(room, taints, outlook.opened, plane.at)}
            seen = _scaled(plane, sized(plane, pool), bounds, outlook, template, templates.zone_labels)
            coming = [
                each.zone_id
                for each in plane.machines_by_pool.get(pool.name, ())
                if each.node_name in starting
            ]
            stuck = find_stuck_node(of_pool, taints, outlook.opened, plane.at)
            scaled.append(replace(seen, coming=(*seen.coming, *coming), stuck=stuck))
    if not scaled:
        return {}
    gpus = {
        each.node_name: own.gpus or 0
        for each in observation.machines
        if (own := found.get(each.node_pool)) and own.instance_type == each.instance_type
    }
    # To the autoscaler a Node that waits for its start-up taint to go is one that is not Ready yet.
    rooms = [room.model_copy(update={"ready": False}) if room.name in starting else room for room in rooms]
    nodes = with_expected_gpus(rooms, gpus, observation.at)
    return decide_scaling(scaled, nodes, view.pods, view.budgets, observation.at)


def _scaled(
    plane: ControlPlane,
    pool: NodePoolState,
    bounds: AutoscalingBounds,
    outlook: PoolObservation,
    template: NodeCapacity,
    zone_labels: tuple[str, ...],
) -> ScaledPool:
    """The pool as the autoscaler sees it."""
    machines = pool_machines(plane, pool.name)
    healing = [each for each in machines.unhealthy if each.zone_id not in plane.disrupted_zones]
    count = Counter(each.zone_id for each in machines.there)
    zones = zones_for(pool.spec, plane.config.iaas.all_zones)
    closed = {zone: why for zone in zones if (why := why_zone_is_unavailable(plane, pool, outlook, zone))}
    kept = {each.node_name: left_alone(plane, each, outlook) for each in machines.there}
    return ScaledPool(
        name=pool.name,
        bounds=bounds_in_force(plane, pool, bounds),
        desired=pool.desired,
        machines=len(machines.there),
        template=template,
        memory=_past(plane.memory, pool),
        lost=len(machines.unhealthy) - len(healing),
        coming=tuple(each.zone_id for each in (*machines.joining, *machines.refused, *healing)),
        refused=tuple(machine.node_name for machine in machines.refused),
        zones={zone: count[zone] for zone in zones},
        closed=closed,
        not_coming=why_zonal_launch_failed(plane, pool),
        zone_labels=zone_labels,
        unavailable=why_unavailable(plane, pool, outlook),
        first_alone=AWAITING_FIRST_GPU if outlook.gpus and not outlook.measured else "",
        kept={name: why[1] or "its drain was given up" for name, why in kept.items() if why is not None},
    )


@dataclass(frozen=True)
class _Templates:
    """What a further machine of a pool would offer."""

    ecs: EcsClient
    record: ClusterRecord
    observation: ClusterObservation
    view: ApiView
    rooms: Sequence[NodeCapacity]

    def of(self, pool: NodePoolState, outlook: PoolObservation) -> NodeCapacity | None:
        """As measured on a Node of the same type, else by the type's size, else as on any Node of the pool.

        None when nothing is known, as while there is no Node at all."""
        type_id = outlook.instance_type
        types = {each.node_name: each.instance_type for each in self.observation.machines}
        own = [each for each in self.rooms if each.pool == pool.name and each.ready]
        like = next((each for each in own if types.get(each.name) == type_id), None)
        room = outlook.measured or self._estimated(pool, type_id)
        if room is None and own:
            room = own[0].allocatable
        if room is None or not self.rooms:
            return None
        beside = like or (own or self.rooms)[0]
        daemons = [each for each in self.view.pods if each.node == beside.name and each.owner == "DaemonSet"]
        labels = {**self._labels, names.TAG_NODE_POOL: pool.name, INSTANCE_TYPE: type_id}
        return build_template(pool.spec, labels, room, daemons)

    def _estimated(self, pool: NodePoolState, type_id: str) -> dict[str, int] | None:
        if not type_id or not self.rooms:
            return None
        try:
            offer = self.ecs.instance_type(type_id)
        except WdripError:
            return None
        if offer is None:
            return None
        disk = pool.spec.infra.disk or self.record.config.iaas.disk
        most_pods = self.rooms[0].allocatable.get(PODS, 0)
        return estimate_allocatable(pool.spec, offer.cpu, offer.memory, disk.gigabytes, most_pods, offer.gpus)

    @cached_property
    def zone_labels(self) -> tuple[str, ...]:
        """Beside Kubernetes' own those by which e.g. a volume driver names a Node's zone: `…/zone`. A
        person's own label may name it as well, and new Nodes do not have that."""
        zones = {each.node_name: each.zone_id for each in self.observation.machines}
        found = {
            key
            for room in self.rooms
            for key, value in room.labels.items()
            if value == zones.get(room.name) and key.endswith("/zone")
        }
        return tuple(sorted({ZONE, *found}))

    @cached_property
    def _labels(self) -> dict[str, str]:
        architecture = "arm64" if self.record.package.endswith("arm64") else "amd64"
        return {
            REGION: self.record.region,
            **{f"{prefix}kubernetes.io/os": "linux" for prefix in ("", "beta.")},
            **{f"{prefix}kubernetes.io/arch": architecture for prefix in ("", "beta.")},
        }


def _past(memory: Memory, pool: NodePoolState) -> AutoscalingMemory:
    before = (memory.pools or {}).get(pool.name, PoolMemory())

    def last(step: StepKind) -> datetime | None:
        ends = [
            each.finished
            for each in memory.attempts
            if each.group == pool_group(pool.name) and each.step is step and each.outcome is Outcome.DONE
        ]
        return max(ends, default=None)

    return AutoscalingMemory.model_validate(
        {
            "under_used_since": before.under_used_since,
            # Another kind of machine may help.
            "in_vain": before.in_vain if before.shape == pool.spec_digest else (),
            "grew": last(StepKind.GROW_POOLS),
            "shrank": last(StepKind.SHRINK_POOL),
        }
    )
