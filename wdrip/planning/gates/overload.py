"""The waits during a master's overload, and what they tell the user."""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import MASTERS, pool_group
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.load_checks import awaits_check_until
from wdrip.planning.facts.overload import is_confirmed
from wdrip.planning.facts.remediation import REMEDIATIONS

SIDE_EFFECTS_LAST = timedelta(minutes=15)
"""How long an overload excuses the leases that kubelets and controllers fail to renew."""

_RECHECK_AFTER = timedelta(minutes=1)
_READ_EVERY = timedelta(seconds=5)
_HEALING_STEPS = (*REMEDIATIONS, StepKind.DRAIN, StepKind.REMOVE_MEMBER, StepKind.RESTART_CONTROLLERS)


def wait_for_overload(plane: ControlPlane, instance_id: str) -> Wait:
    """Return the wait that says that the master is overloaded, and what the user can do."""
    load = plane.memory.loads.get(instance_id)
    if load is not None and not is_confirmed(load):
        message = f"master {instance_id} seems to lack CPU, so it is measured again before any restart"
        return Wait(message=message, until=plane.at + _RECHECK_AFTER)
    record, cluster = plane.record, plane.config.clusterid
    if plane.observation.api is not Health.HEALTHY:
        # A rollout needs the API server, so only the machine itself can be changed.
        remedy = (
            f"run `wdrip pause {cluster}`, give it a larger instance type in the ECS console, and run "
            f"`wdrip resume {cluster}`"
        )
    elif record and record.change and record.change.is_active and instance_id in plane.outdated.ids:
        remedy = "the running change replaces it"
    else:
        remedy = "set a larger instance type in iaas.instance, and run `wdrip apply --config FILE`"
    return Wait(
        message=f"master {instance_id} is overloaded: it lacks CPU, so wdrip does not restart it; {remedy}",
        until=plane.at + _RECHECK_AFTER,
        reason_code=Reason.MASTER_OVERLOADED,
        subject=instance_id,
    )


def report_overloads(plane: ControlPlane) -> list[Wait]:
    """Return a wait for each master whose overload lasts, even if it has caused no failure yet."""
    lasting = (key for key in sorted(plane.overloaded) if is_confirmed(plane.memory.loads[key]))
    return [wait_for_overload(plane, instance_id) for instance_id in lasting]


def guard_overload(plane: ControlPlane, act: Act) -> Wait | None:
    """Return a wait if the step heals a symptom that an overload may have caused.

    The planners themselves skip the masters that are known to be overloaded.
    """
    if act.step not in _HEALING_STEPS:
        return None
    if act.group == MASTERS:
        return _wait_for_measurement(plane, act)
    return _wait_for_kubelet(plane, act) if act.group == pool_group(act.target.node_pool) else None


def _wait_for_measurement(plane: ControlPlane, act: Act) -> Wait | None:
    for instance_id in (act.target.instance_id, *act.target.instance_ids):
        if until := awaits_check_until(plane.memory, instance_id, plane.at):
            message = f"{act.step.value} waits until the CPU load of {instance_id} is measured: {act.reason}"
            return Wait(message=message, until=min(until, plane.at + _READ_EVERY))
    return None


def _wait_for_kubelet(plane: ControlPlane, act: Act) -> Wait | None:
    """Spare a worker node whose heartbeats an overloaded API server may have failed to accept.

    A restarted kubelet would list all its objects again, and a drain would start its pods elsewhere.
    """
    node, since = plane.nodes.get(act.target.node_name), plane.since(symptoms.UNREADY, act.target.instance_id)
    if node is None or node.ready is not Health.UNKNOWN or since is None:
        return None
    serving = [master.id for master in plane.masters if master.is_backend and master.id in plane.overloaded]
    until = since + SIDE_EFFECTS_LAST
    if not serving or plane.at >= until:
        return None
    return Wait(
        message=f"{node.name} is not Ready, perhaps only because master {serving[0]} is overloaded; "
        f"{act.step.value} waits until {until:%H:%M:%S} UTC",
        until=min(until, plane.at + _RECHECK_AFTER),
    )
