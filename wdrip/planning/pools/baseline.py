"""Tells a user's edit from the other ways in which a machine becomes outdated. Only an edit starts a rollout.

A pool's spec and the cluster's record make *requirements* of a machine, such as `image=DIGEST`, and a machine
that misses one is outdated. The pool's `Baseline` has the requirements that wdrip found in place: when it
first saw the pool, or after a recovery. No machine is replaced for missing those.
"""

from collections.abc import Iterable

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import VERSION, DesiredSpecs, pool_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState, Observed
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_facts import Baseline
from wdrip.models.reconcile.pool_memory import PoolMemory


def list_missed(
    machine: MachineState | KnownMachine,
    spec: NodePoolSpec,
    pool_memory: PoolMemory,
    specs: DesiredSpecs | None,
) -> list[str]:
    """Return the requirements that the machine misses. If `specs` is None, only those of the pool's spec."""
    missed = specs.list_missed(machine.spec, spec) if specs else []
    desired_digest = pool_digest(spec)
    # `machine.spec` is a tag that has, after a dot, the digest of the pool's spec at the launch. A machine
    # without the tag is assumed to have the first spec that wdrip saw for the pool.
    if (machine.spec.partition(".")[2] or pool_memory.first_spec or desired_digest) != desired_digest:
        missed.append(f"pool={desired_digest}")
    if spec.infra.zones and machine.zone_id not in spec.infra.zones:
        missed.append(f"zone!={machine.zone_id}")
    return missed


def is_enforced(requirement: str, spec: NodePoolSpec, baseline: Baseline | None) -> bool:
    """True if a machine is replaced because it misses the requirement."""
    if spec.strategy is None and requirement.startswith(VERSION):
        # Only an upgrade replaces these machines. If it is stopped, it returns to the former version.
        return False
    if spec.replaces_on_delete:
        return False
    if baseline is not None and baseline.is_recovering:
        return requirement in baseline.edited
    if spec.strategy is not None and (baseline is None or baseline.request != _describe_request(spec)):
        # A new `strategy`, or a new `id` beside it, asks for the replacement of all outdated machines.
        return True
    return baseline is not None and requirement not in baseline.found


def _describe_request(spec: NodePoolSpec) -> str:
    return f"{spec.id} {spec.strategy.model_dump_json(exclude_defaults=True)}" if spec.strategy else ""


def record_baselines(
    memory: Memory, previous: Memory, observed: Observed, record: ClusterRecord, *, is_recovering: bool
) -> Memory:
    """Return the memory with each pool's baseline. Call it after `refresh_memory`.

    previous: the memory before the observation. is_recovering: the NodePools still have a backup's specs.
    """
    observation = observed.observation
    if not memory.pools or not observation.node_pools or observation.nodes is None:
        return memory
    pools = dict(memory.pools)
    with_machines = {machine.node_pool for machine in memory.machines.values()}
    for pool in observation.node_pools:
        baseline, facts = pools[pool.name].baseline, observed.pools.get(pool.name)
        if previous.pools is not None and pool.name not in {*previous.pools, *with_machines}:
            # A user has just created the pool, so its machines can only become outdated later.
            baseline = Baseline()
        if is_recovering:
            baseline = (baseline or Baseline()).after_recovery()
        elif not pool.problems and not (facts and facts.is_refused):
            baseline = _update(baseline, pool.spec, record)
        pools[pool.name] = pools[pool.name].model_copy(update={"baseline": baseline})
    return memory.model_copy(update={"pools": pools})


def _update(baseline: Baseline | None, spec: NodePoolSpec, record: ClusterRecord) -> Baseline:
    required = _list_requirements(spec, _list_possible_records(record))
    edited = [requirement for requirement in required if is_enforced(requirement, spec, baseline)]
    found = [requirement for requirement in required if requirement not in edited]
    return Baseline(found=tuple(found), edited=tuple(edited), request=_describe_request(spec))


def _list_possible_records(record: ClusterRecord) -> list[ClusterRecord]:
    """Return the record as it is, and as a running change or its stop can leave it."""
    records, change = [record], record.change
    if change is None or not change.is_active:
        return records
    # A change that wdrip finds running may have been approved with a plan that left the pool alone.
    for stage in change.remaining:
        if stage.template is not None:
            records.append(records[-1].with_template(stage.template))
    # If a change stops before it reaches the pools, the return to the former configuration is no edit.
    if record.stage_kind is not StageKind.ROLL_POOLS:
        records.append(record.with_template(change.previous))
    return records


def _list_requirements(spec: NodePoolSpec, records: Iterable[ClusterRecord]) -> list[str]:
    required = {f"pool={pool_digest(spec)}"}
    for record in records:
        required.update(DesiredSpecs.of(record).list_requirements(spec))
        zones = record.config.iaas.all_zones if spec.infra.zones else ()
        required.update(f"zone!={zone}" for zone in zones if zone not in spec.infra.zones)
    return sorted(required)
