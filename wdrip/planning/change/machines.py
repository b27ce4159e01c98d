"""Says which machines a plan replaces, and in which order."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from pydantic import ValidationError

from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec, Strategy
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.apply.plan import ChangePlan, PlannedPool
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.change import StageKind
from wdrip.models.cluster.digests import DesiredSpecs, untagged_specs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.members import EtcdMember


def list_outdated_masters(record: ClusterRecord, machines: Sequence[MachineState]) -> list[MachineState]:
    specs = DesiredSpecs.of(record)
    masters = (machine for machine in machines if machine.role == names.ROLE_MASTER)
    return [machine for machine in masters if specs.is_master_outdated(machine.spec)]


def has_worker_of_other_version(record: ClusterRecord, machines: Sequence[MachineState]) -> bool:
    """True if a pool's machine has another version than one that is launched now."""
    specs = DesiredSpecs.of(record)
    return any(specs.is_behind_version(machine.spec) for machine in machines if machine.node_pool)


def record_after_plan(record: ClusterRecord, plan: ChangePlan) -> ClusterRecord:
    """Return the record from which machines are made once the plan is done."""
    final = record.model_copy(update={"untagged": untagged_specs(record)}).with_template(plan.template)
    for stage in plan.stages:
        final = final.with_template(stage.template)
    return final


def with_machines(
    plan: ChangePlan,
    record: ClusterRecord,
    machines: Sequence[MachineState],
    members: Sequence[EtcdMember],
    objects: StoredObjects | None,
) -> ChangePlan:
    """Add the masters and the pools that the plan's stages replace."""
    final = record_after_plan(record, plan)
    leaders = {member.name for member in members if member.leader}
    masters = sorted(
        list_outdated_masters(final, machines),
        key=lambda machine: (machine.node_name in leaders, machine.created, machine.instance_id),
    )
    rolls = [stage for stage in plan.stages if stage.kind is StageKind.ROLL_POOLS]
    upgrades, specs = any(stage.template for stage in rolls), DesiredSpecs.of(final)
    pools, unchanged = [], []
    for name, spec in _list_pools(objects) if rolls else ():
        own = [machine for machine in machines if machine.node_pool == name]
        outdated = sum(specs.is_behind_cluster(machine.spec, spec) for machine in own)
        other_version = sum(specs.is_behind_version(machine.spec) for machine in own) if upgrades else 0
        if replaced := outdated if spec.strategy else other_version:
            strategy = spec.strategy or Strategy()
            surge, unavailable = str(strategy.max_surge), str(strategy.max_unavailable)
            pools.append(
                PlannedPool(name=name, machines=replaced, max_surge=surge, max_unavailable=unavailable)
            )
        elif outdated:
            unchanged.append(name)
    note = f"node pools without a strategy get the change only on new machines: {abbreviate_list(unchanged)}"
    replaces_masters = any(stage.kind is StageKind.ROLL_MASTERS for stage in plan.stages)
    return plan.model_copy(
        update={
            "masters": [machine.instance_id for machine in masters if replaces_masters],
            "pools": pools,
            "notes": [*plan.notes, *[note] * bool(unchanged)],
        }
    )


def _list_pools(objects: StoredObjects | None) -> Iterator[tuple[str, NodePoolSpec]]:
    for pool in objects.node_pools if objects else ():
        # wdrip does not act on a pool whose spec is invalid.
        with suppress(ValidationError):
            yield pool.name, NodePoolSpec.model_validate(pool.spec)
