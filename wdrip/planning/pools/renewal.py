"""Replacing a pool's machine before the cloud's maintenance interrupts it.

The pool grows by one machine. It is then above its size, and shrinks by the machine that is due.
"""

from wdrip.models.reconcile.decision import Act, StepKind
from wdrip.models.reconcile.memory import Outcome
from wdrip.planning.facts.system_events import find_due
from wdrip.planning.pools import grow
from wdrip.planning.pools.context import PoolContext


def launch_replacement(context: PoolContext) -> Act | None:
    """Return the step that adds a machine for the earliest event. None unless all machines are Ready."""
    plane, pool, machines = context.plane, context.pool, context.machines
    ready = {machine.instance_id: machine for machine in machines.ready if machine.is_confirmed}
    # An autoscaled pool that is above its written size would keep the additional machine.
    written = {state.desired for state in plane.observation.node_pools or () if state.name == pool.name}
    if {len(ready), len(machines.all) - len(machines.held)} != written:
        return None
    launched_for = {one.replaces for one in plane.memory.attempts if one.outcome is Outcome.DONE}
    for event in find_due(plane.memory, ready, plane.config.maintenance_windows, plane.at):
        # Skip a machine whose drain failed, or each pass would launch another replacement.
        if plane.memory.last(event.instance_id, StepKind.SHRINK_POOL) or event.instance_id in launched_for:
            continue
        if plane.why_held(ready[event.instance_id]):
            continue
        act = grow.launch_replacements(
            context, [ready[event.instance_id]], f"{event.describe()}, so it is replaced"
        )
        # The pool has what its user asked for, so it does not wait.
        return act if isinstance(act, Act) else None
    return None
