"""All decisions of a pass: from one observation to its findings, and to at most one step.

Read `decide` from top to bottom. Each planner's step passes the guards and the backoff, which may turn it
into a wait, before it is compared with the others. A step that has to wait therefore delays nothing else.
"""

from collections.abc import Iterator, Sequence

from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, Observed
from wdrip.models.reconcile.decision import Decision, QuorumLost, Settled, first_of
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.rollback import plan_roll_forward
from wdrip.planning.change.sequencer import plan_stage
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.maintenance_windows import Maintenance
from wdrip.planning.gates.crds import plan_crds
from wdrip.planning.gates.machine_guards import plan_tags, wait_for_reads
from wdrip.planning.gates.pause import hold_if_paused, report_paused_masters
from wdrip.planning.healing.masters import heal_masters
from wdrip.planning.healing.outage import plan_control_plane, plan_corrupt, plan_split
from wdrip.planning.healing.workers import heal_workers
from wdrip.planning.masters.certificates import RENEW_OUTSIDE_WINDOW, plan_certificates, plan_urgent_renewal
from wdrip.planning.masters.leave import plan_orphaned_member, plan_orphaned_nodes
from wdrip.planning.masters.scale import plan_masters
from wdrip.planning.masters.space import plan_defragmentation, plan_full
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling
from wdrip.planning.pools.scale import plan_pools
from wdrip.planning.reconcile.findings import (
    CLUSTER,
    MASTER_SET,
    NODE_POOL,
    Findings,
    Plan,
    Work,
    choose,
    settle_notice,
)
from wdrip.planning.rotation.machines import plan_credentials


def decide(
    observed: Observed,
    memory: Memory,
    config: ClusterConfig,
    stored: StoredObjects | None = None,
    released: str = "",
    *,
    previous: Memory | None = None,
    ignore_specs: bool = False,
    record: ClusterRecord | None = None,
) -> Plan:
    """Run every planner once, and choose at most one step for the whole cluster.

    memory: the memory, already updated with this observation.
    stored: the bucket's copy of the MasterSet and NodePools, also updated.
    released: the key of a step whose backoff counts as over, regardless of the time.
    previous: the memory before the update, from which the autoscaler continues.
    ignore_specs: the MasterSet and NodePools still have a backup's values, so no step may depend on them.
    record: provides the running change and the spec of new machines.
    """
    scaling = plan_autoscaling(observed, previous or Memory(), config, record)
    observation = observed.observation
    if ignore_specs:
        observation = observation.model_copy(update={"master_set": None, "node_pools": None, "crds": None})
    plane = ControlPlane(observation, memory, config, record)
    if split := plan_split(plane):
        return Plan(split, split, scaling=scaling)

    found, maintenance = Findings(plane, released), Maintenance(config.maintenance_windows, plane.at)
    found.add(CLUSTER, Work.TAGS, plan_tags(plane))
    found.add(CLUSTER, Work.URGENT_RENEWAL, plan_urgent_renewal(plane))
    if alarm := plan_corrupt(plane) or plan_full(plane):
        # etcd accepts no writes, so all other work would fail.
        found.add(MASTER_SET, Work.OUTAGE, plan_control_plane(plane))
        found.add(MASTER_SET, Work.ALARM, alarm)
    else:
        find_repairs(found)
        found.add(MASTER_SET, Work.READS, wait_for_reads(plane, ApiRead.NODES, ApiRead.MASTER_SET))
        found.add(CLUSTER, Work.READS, wait_for_reads(plane, ApiRead.NODE_POOLS))
        found.add(CLUSTER, Work.CRDS, plan_crds(plane, stored))
        found.add(MASTER_SET, Work.SCALE_MASTERS, *plan_masters(plane))
        found.add(CLUSTER, Work.MAINTENANCE, *_plan_maintenance(plane, maintenance))
        for pool, decision in plan_pools(plane, observed.pools, _usable_zones(observed, config), scaling):
            found.add(NODE_POOL + pool if pool else CLUSTER, Work.POOLS, decision)
        _find_changes(found, observed)

    findings = found.by_priority()
    chosen = choose(plane, findings, found.gate)
    masters = chosen if alarm else first_of(one.decision for one in findings if one.subject == MASTER_SET)
    # A step that waits for the end of a pause must not hide a lost quorum.
    is_lost = memory.pause is not None and isinstance(masters, QuorumLost)
    return Plan(
        chosen=masters if is_lost else hold_if_paused(memory, settle_notice(chosen)),
        masters=hold_if_paused(memory, masters),
        findings=findings,
        pending=frozenset(found.pacer.pending),
        scaling=scaling,
        deferred=tuple(maintenance.deferred),
        complete=not alarm and plane.nodes_readable and observation.node_pools is not None,
    )


def find_repairs(found: Findings) -> None:
    """Add the steps that heal. While the control plane is down, nothing else is repaired."""
    plane = found.plane
    outage = plan_control_plane(plane)
    paused = report_paused_masters(plane.memory, plane.observation)
    if not isinstance(outage, Settled):
        found.add(MASTER_SET, Work.OUTAGE, paused, outage)
        return
    found.add(MASTER_SET, Work.HEAL_MASTERS, plan_orphaned_member(plane), *heal_masters(plane), paused)
    found.add(CLUSTER, Work.ORPHANED_NODES, *plan_orphaned_nodes(plane))
    for machine, step in heal_workers(plane):
        found.add(NODE_POOL + machine.node_pool, Work.HEAL_WORKERS, step, machine=machine.instance_id)


def _plan_maintenance(plane: ControlPlane, maintenance: Maintenance) -> Iterator[Decision]:
    """Yield the renewal of certificates and the defragmentation of etcd. Both interrupt the control plane."""
    for work, urgent_work in (
        (plan_certificates(plane), plan_certificates(plane, RENEW_OUTSIDE_WINDOW)),
        (plan_defragmentation(plane), plan_defragmentation(plane, urgent=True)),
    ):
        yield urgent_work if plane.overloaded else maintenance.admit(work, urgent_work)


def _find_changes(found: Findings, observed: Observed) -> None:
    """Add the steps of the running change, and those that give machines the current credentials."""
    plane = found.plane
    found.add(CLUSTER, Work.STAGE, plan_roll_forward(plane) or plan_stage(plane, observed.pools))
    credentials = plan_credentials(plane)
    found.add(CLUSTER, Work.BROKEN_MASTER_CREDENTIALS, credentials.broken_master)
    found.add(CLUSTER, Work.CUT_OFF_CREDENTIALS, credentials.cut_off)
    found.add(CLUSTER, Work.CREDENTIALS, credentials.rollout)
    found.add(CLUSTER, Work.UNREACHABLE_CREDENTIALS, credentials.unreachable)


def _usable_zones(observed: Observed, config: ClusterConfig) -> Sequence[str]:
    """Return the configured zones that have a vSwitch, or all of them if no vSwitch is known."""
    zones = tuple(config.iaas.all_zones)
    return tuple(zone for zone in zones if zone in observed.vswitch_ids) if observed.vswitch_ids else zones
