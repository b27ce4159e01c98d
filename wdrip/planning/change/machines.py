"""Determines which machines a change replaces, and in which order."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

from pydantic import ValidationError

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import NodePoolSpec, Strategy
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.plan import ChangePlan, PlannedPool
from wdrip.models.change_state.change import ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import DesiredSpecs, untagged_specs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.pools.outdated import select_replaced
from wdrip.planning.pools.spec import find_tag_count_problems


@dataclass(frozen=True)
class PlannedRollouts:
    """Predicts which machines a change replaces, for its plan and its preflight checks."""

    stages: tuple[tuple[ChangeStage, DesiredSpecs], ...]
    """Each stage that replaces machines, with the specs that apply while it runs."""
    final: ClusterRecord
    """The record after the change."""

    @classmethod
    def of(
        cls, record: ClusterRecord, stages: Sequence[ChangeStage], template: Template | None = None
    ) -> Self:
        """Apply `template` and then each stage's template to the record, as the change will."""
        # First pin the spec digests of untagged machines, or they would always seem up to date.
        record = record.model_copy(update={"untagged": untagged_specs(record)}).with_template(template)
        rollouts = []
        for stage in stages:
            record = record.with_template(stage.template)
            if stage.kind.replaces_machines:
                rollouts.append((stage, DesiredSpecs.of(record)))
        return cls(tuple(rollouts), record)

    def includes(self, kind: StageKind) -> bool:
        return any(stage.kind is kind for stage, _ in self.stages)

    def replaces(self, machine: MachineState, pool: NodePoolSpec | None, memory: Memory) -> bool:
        """True if any stage replaces the machine. pool: the spec of its NodePool, if it has one."""
        if machine.role == names.ROLE_MASTER:
            return any(
                stage.kind is StageKind.ROLL_MASTERS and specs.is_master_outdated(machine.spec)
                for stage, specs in self.stages
            )
        pool_memory = memory.pool(machine.node_pool)
        return pool is not None and any(
            select_replaced([machine], pool, pool_memory, specs, stage) for stage, specs in self.stages
        )


def list_outdated_masters(record: ClusterRecord, machines: Sequence[MachineState]) -> list[MachineState]:
    specs = DesiredSpecs.of(record)
    masters = (machine for machine in machines if machine.role == names.ROLE_MASTER)
    return [machine for machine in masters if specs.is_master_outdated(machine.spec)]


def has_worker_of_other_version(record: ClusterRecord, machines: Sequence[MachineState]) -> bool:
    """True if any pool's machine runs a different version than a new worker node would."""
    specs = DesiredSpecs.of(record)
    return any(specs.is_behind_version(machine.spec) for machine in machines if machine.node_pool)


def with_machines(
    plan: ChangePlan,
    record: ClusterRecord,
    machines: Sequence[MachineState],
    memory: Memory,
    objects: StoredObjects | None,
) -> ChangePlan:
    """Return the plan with the masters and the pools that its stages replace."""
    rollouts = PlannedRollouts.of(record, plan.stages, plan.template)
    leaders = {member.name for member in memory.last_members if member.leader}
    # Without a pool's spec, `replaces` is true only for masters. The leader is replaced last.
    masters = sorted(
        (machine for machine in machines if rollouts.replaces(machine, None, memory)),
        key=lambda machine: (machine.node_name in leaders, machine.created, machine.instance_id),
    )
    pools, unchanged = _plan_pools(rollouts, machines, memory, objects)
    note = f"outdated machines stay in these node pools (see `wdrip status`): {abbreviate_list(unchanged)}"
    notes = [*plan.notes, note] if unchanged else list(plan.notes)
    master_ids = [machine.instance_id for machine in masters]
    return plan.model_copy(update={"masters": master_ids, "pools": pools, "notes": notes})


def _plan_pools(
    rollouts: PlannedRollouts, machines: Sequence[MachineState], memory: Memory, objects: StoredObjects | None
) -> tuple[list[PlannedPool], list[str]]:
    """Return the pools whose machines are replaced, and those that keep outdated ones, with how many."""
    if not rollouts.includes(StageKind.ROLL_POOLS):
        return [], []
    specs = DesiredSpecs.of(rollouts.final)
    pools, unchanged = [], []
    for name, spec in list_pools(objects):
        pool_machines = [machine for machine in machines if machine.node_pool == name]
        if replaced := sum(rollouts.replaces(machine, spec, memory) for machine in pool_machines):
            strategy = spec.strategy or Strategy()
            surge, unavailable = str(strategy.max_surge), str(strategy.max_unavailable)
            pools.append(
                PlannedPool(name=name, machines=replaced, max_surge=surge, max_unavailable=unavailable)
            )
        staying = (machine for machine in pool_machines if not rollouts.replaces(machine, spec, memory))
        if count := sum(specs.is_behind_cluster(machine.spec, spec) for machine in staying):
            unchanged.append(f"{name} ({count})")
    return pools, unchanged


def require_room_for_tags(tags: Collection[str], objects: StoredObjects | None) -> None:
    """Raise InvalidInput if the machines of a pool would have too many tags with these as `iaas.tags`."""
    for name, spec in list_pools(objects):
        if problems := find_tag_count_problems(spec, tags):
            raise InvalidInput("iaas.tags", f"NodePool {name}: {problems[0].message}", problems[0].remedy)


def require_used_setups(present: NodeSetup, desired: NodeSetup, objects: StoredObjects | None) -> None:
    """Raise InvalidInput if a change removes an entry of `nodeSetup.named` that a NodePool still uses."""
    for name, spec in list_pools(objects):
        if spec.setup in present.named and spec.setup not in desired.named:
            problem = f"cannot be removed, because NodePool {name} uses it"
            raise InvalidInput(
                f"nodeSetup.named.{spec.setup}", problem, "change that pool's spec.setup first"
            )


def list_pools(objects: StoredObjects | None) -> Iterator[tuple[str, NodePoolSpec]]:
    """Yield the name and the spec of each stored NodePool."""
    for pool in objects.node_pools if objects else ():
        # wdrip does not act on a pool whose spec is invalid.
        with suppress(ValidationError):
            yield pool.name, NodePoolSpec.model_validate(pool.spec)
