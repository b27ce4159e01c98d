"""Each planner by itself: the decision of a pass in which no other planner has found anything."""

from dataclasses import replace

from wdrip.models.reconcile.decision import Settled, first_of
from wdrip.planning.gates.machine_guards import guard_step
from wdrip.planning.healing import workers
from wdrip.planning.masters import leave
from wdrip.planning.masters import scale as masters
from wdrip.planning.pools import scale as pools
from wdrip.planning.reconcile.decide import find_repairs
from wdrip.planning.reconcile.findings import CLUSTER, Finding, Findings, Plan, Work, choose
from wdrip.planning.reconcile.verdict import list_problems


def plan_healing(plane):
    found = Findings(plane)
    find_repairs(found)
    return choose(plane, found.by_priority(), found.gate)


def plan_masters(plane):
    return _choose_without_backoff(plane, Work.SCALE_MASTERS, masters.plan_masters(plane))


def heal_workers(plane):
    return _choose_without_backoff(
        plane, Work.HEAL_WORKERS, [step for _, step in workers.heal_workers(plane)]
    )


def plan_orphaned_node(plane):
    return first_of(leave.plan_orphaned_nodes(plane))


def plan_pools(plane, facts, zones, scaling=None):
    planned = pools.plan_pools(plane, facts, zones, scaling or {})
    return _choose_without_backoff(plane, Work.POOLS, [decision for _, decision in planned])


def plan_pool(plane, pool, facts, zones, scaling=None):
    return first_of(pools.plan_pool(plane, pool, facts, zones, scaling))


def _choose_without_backoff(plane, work, decisions):
    guarded = (guard_step(plane, decision) for decision in decisions)
    return choose(plane, [Finding(CLUSTER, work, one, one) for one in guarded], lambda step: step)


def settled_plan(**fields):
    return Plan(**{"chosen": Settled(), "masters": Settled(), "complete": True} | fields)


def with_verdict(plane, plan=None, backups=None):
    """Return the plane with the problems that a pass would store."""
    problems = list_problems(plane, plan or settled_plan(), backups)
    return replace(plane, memory=plane.memory.model_copy(update={"problems": problems}))
