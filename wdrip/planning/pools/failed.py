"""Removing the machines whose launch has failed, unless a circuit breaker keeps them."""

from collections.abc import Sequence
from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import singular_or_plural
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.advice import advise_replacement
from wdrip.planning.facts.circuit_breakers import TRIP_THRESHOLD, is_tripped
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import SETUP_STEPS
from wdrip.planning.facts.topology import describe_machines
from wdrip.planning.pools.backoff import removal_backoff
from wdrip.planning.pools.context import PoolContext
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.machines import (
    has_failed_rollout,
    has_failed_setup,
    join_deadline,
)
from wdrip.planning.pools.shrink import remove_now, wait_for_retry


def remove_failed(context: PoolContext) -> Act | Wait | None:
    """Remove failed machines before others are launched, so that a pool never costs more than it should."""
    plane, machines = context.plane, context.machines
    failed = [
        machine
        for machine in machines.failed
        if removal_backoff(plane, machine, context.facts) is None and not plane.why_held(machine)
    ]
    protected = _find_protected_by_breaker(context, failed)
    if removable := [machine for machine in failed if machine not in protected][:MAX_LAUNCHES]:
        problem = _describe_failed_launch(plane, removable[0])
        return remove_now(context, removable, f"{describe_machines(removable)} {problem}")
    return _report_circuit_breaker(context, protected) if protected else None


def report_unremoved(context: PoolContext) -> Wait | None:
    """Return a wait if a failed machine could not be removed. It is still billed."""
    for machine in context.machines.failed:
        backoff = removal_backoff(context.plane, machine, context.facts)
        if backoff and not context.plane.why_held(machine):
            return wait_for_retry(context, machine, backoff[1], backoff[0], "its launch failed")
    return None


def _find_protected_by_breaker(context: PoolContext, failed: Sequence[MachineState]) -> list[MachineState]:
    """Return the failed machines that had a Node, if they are so many that the circuit breaker keeps them.

    Failures in the set-up do not count. Neither do a rollout's new machines, which fail together while the
    old ones still run.
    """
    plane, machines = context.plane, context.machines
    had_node = [
        machine
        for machine in failed
        if plane.memory.machine(machine.instance_id).joined
        and not has_failed_rollout(plane, machine)
        and not has_failed_setup(plane, machine)
    ]
    return had_node if is_tripped(len(had_node), len(machines.all) - len(machines.held)) else []


def _report_circuit_breaker(context: PoolContext, protected: Sequence[MachineState]) -> Wait:
    state = singular_or_plural(protected, "had a Node and is", "had Nodes and are")
    return Wait(
        message=f"{len(protected)} of {len(context.machines.all)} machines failed at once, more than "
        f"{TRIP_THRESHOLD:.0%}: {describe_machines(protected)} {state} not replaced; "
        f"{advise_replacement(context.plane, protected)}",
        until=context.plane.at + timedelta(minutes=1),
        reason_code=Reason.CIRCUIT_BREAKER,
    )


def _describe_failed_launch(plane: ControlPlane, machine: MachineState) -> str:
    if has_failed_setup(plane, machine):
        return f"failed in the set-up: {plane.last_error(machine.instance_id, *SETUP_STEPS)}"
    if has_failed_rollout(plane, machine):
        return f"failed in the rollout: {plane.last_error(machine.instance_id, StepKind.GROW_POOLS)}"
    minutes = (join_deadline(plane, machine) - machine.created) // timedelta(minutes=1)
    return f"failed, or had no Node {minutes} minutes after the launch; being replaced"
