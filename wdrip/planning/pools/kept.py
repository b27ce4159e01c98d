"""Reports the outdated machines that no rollout replaces, and says how to replace them."""

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list, singular_or_plural
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.outdated import (
    is_outdated_by_edit,
    is_upgrade_stage,
    select_outdated,
    select_replaced,
    waits_for_expiry,
)


def list_kept_warnings(plane: ControlPlane) -> list[Problem]:
    """Return a warning of `wdrip status` for each pool that stays outdated."""
    return [kept for pool in plane.observation.node_pools or () if (kept := explain_kept(plane, pool))]


def explain_kept(plane: ControlPlane, pool: NodePoolState) -> Problem | None:
    """Return why outdated machines of the pool stay, with the remedy; None if all of them are replaced."""
    spec, memory = pool.spec, plane.memory.pool(pool.name)
    is_spec_final = not pool.problems and not (memory.baseline and memory.baseline.is_recovering)
    if plane.record is None or pool.deleting or spec.size_limit == 0 or not is_spec_final:
        return None
    change = plane.record.change
    is_stopped = change is not None and change.phase is ChangePhase.STOPPED
    if change is not None and change.is_active and any(map(is_upgrade_stage, change.remaining)):
        # An upgrade replaces the machines of every pool.
        return None
    machines = [
        machine
        for machine in plane.machines_by_pool.get(pool.name, ())
        if not plane.is_held(machine.instance_id)
    ]
    specs = None if is_stopped else plane.specs
    due = {machine.instance_id for machine in select_replaced(machines, spec, memory, specs, None)}
    outdated = select_outdated(machines, spec, memory, plane.specs)
    kept = [machine for machine in outdated if machine.instance_id not in due]
    if not kept:
        return None
    problem = f"pool {pool.name} keeps {len(kept)} outdated {singular_or_plural(kept, 'machine', 'machines')}"
    if all(waits_for_expiry(one, spec) and is_outdated_by_edit(one, spec, memory, specs) for one in kept):
        ids = abbreviate_list([machine.instance_id for machine in kept], 2)
        remedy = "each is replaced when it expires, or when you convert it to pay-as-you-go"
        return Problem(reason=Reason.SUBSCRIBED, message=f"{problem} with a subscription ({ids}); {remedy}")
    if spec.replaces_on_delete:
        remedy = "its strategy is OnDelete, so drain and delete each Node"
    elif is_stopped and not select_outdated(kept, spec, memory, None):
        remedy = "the last change has stopped, so complete it, or drain and delete each Node"
    elif spec.strategy is not None:
        remedy = "to start a rollout, change its spec.id"
    else:
        patch = '{"spec":{"strategy":{}}}'
        remedy = f"to start a rollout, run `kubectl patch nodepool {pool.name} --type merge -p '{patch}'`"
    return Problem(reason=Reason.NO_ROLLOUT, message=f"{problem}; {remedy}")
