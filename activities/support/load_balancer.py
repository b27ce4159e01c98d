"""The backends of the API server's load balancer, which are a parameter of the cluster's ROS stack."""

from collections.abc import Mapping, Sequence
from typing import Any

from activities.support.waiting import Pending, pause, wait_for
from wdrip import names
from wdrip.clients.errors import NothingToChangeError
from wdrip.clients.ros import RosClient, Stack
from wdrip.errors import PermanentError
from wdrip.infrastructure.template import stack_parameters, stack_template
from wdrip.models.cluster.record import ClusterRecord

BACKENDS_PARAMETER = "MasterInstanceIds"

CONFIRM_PAUSES = (0, 1, 2, 4, 8)
"""Seconds before each read that looks for the effect of an update. A read may lag behind it."""

_REMEDY = "check the stack's events in the ROS console"


def get_backends(stack: Stack) -> tuple[str, ...] | None:
    """Return the instance ids of the backends; None if a stack update is running or failed halfway."""
    if stack.in_progress or find_incomplete_update(stack) or BACKENDS_PARAMETER not in stack.parameters:
        return None
    return tuple(filter(None, stack.parameters[BACKENDS_PARAMETER].split(",")))


def find_incomplete_update(stack: Stack) -> str:
    """Return the stack's status if its last update failed halfway, else an empty string. `CHECK_FAILED` only
    means that a drift check found a difference."""
    return stack.status if stack.status.endswith("_FAILED") and stack.status != "CHECK_FAILED" else ""


def update_backends(
    ros: RosClient, record: ClusterRecord, instance_ids: Sequence[str], attempt_id: str
) -> None:
    """Make exactly these machines the backends, and wait until they are.

    The client token derives from the attempt, not from the machines: ROS ignores a repeated token, and the
    same machines may be requested again later. Raises PermanentError if the stack cannot be updated.
    """
    parameters = {BACKENDS_PARAMETER: ",".join(sorted(instance_ids))}
    template = stack_template(record.config, first_zones=record.first_zones)
    update_stack(ros, record, template, parameters, f"backends/{attempt_id}")


def update_stack(
    ros: RosClient,
    record: ClusterRecord,
    template: Mapping[str, Any],
    parameters: Mapping[str, str],
    attempt_id: str,
    *,
    may_replace: bool = False,
    former_tags: Mapping[str, str] | None = None,
) -> Stack:
    """Update the stack, and return it once it has these parameters. The others keep their values.

    former_tags: if given, `iaas.tags` replace these tags on the stack and its resources.
    Raises PermanentError if ROS rejects the update, if it fails, or if it has no effect.
    """
    stack = _wait_until_idle(ros, record)
    tags = None if former_tags is None else _other_tags(stack, former_tags) | record.config.iaas.tags
    desired = {**_current_parameters(stack, record), **parameters}
    token = names.client_token(record.uid, attempt_id)
    started = True
    try:
        ros.update_parameters(record.stack_id, template, desired, token, may_replace=may_replace, tags=tags)
    except NothingToChangeError:
        started = False
    for seconds in CONFIRM_PAUSES:
        pause(seconds)
        stack = _wait_until_idle(ros, record)
        # `created` is False after a rollback. If no update has started, that rollback was an earlier one's.
        was_rolled_back = started and not stack.created
        if find_incomplete_update(stack) or was_rolled_back:
            reasons = "; ".join(ros.failures(record.stack_id)) or stack.reason
            raise PermanentError(f"stack {stack.name}: {stack.status}: {reasons}", remedy=_REMEDY)
        stale = [key for key, value in desired.items() if stack.parameters.get(key, "") != value]
        has_tags = all((stack.tags.get(key) or "") == value for key, value in (tags or {}).items())
        if has_tags and not stale:
            return stack
    if not stale:
        raise PermanentError(f"stack {stack.name}: ROS did not change its tags", remedy=_REMEDY)
    problem = f"ROS accepted the update, but {stale[0]} is still {stack.parameters.get(stale[0], '')!r}"
    raise PermanentError(f"stack {stack.name}: {problem}", remedy=_REMEDY)


def _other_tags(stack: Stack, former_tags: Mapping[str, str]) -> dict[str, str]:
    """Return the stack's tags without `former_tags`, and without the cloud's own, which cannot be sent."""
    kept = [key for key in stack.tags if key not in former_tags and not key.startswith("acs:")]
    return {key: stack.tags[key] for key in kept}


def _current_parameters(stack: Stack, record: ClusterRecord) -> dict[str, str]:
    """Return the stack's parameters. If ROS does not report the backends, they are the record's masters."""
    masters = [machine.instance_id for machine in record.machines if machine.role == names.ROLE_MASTER]
    if BACKENDS_PARAMETER in stack.parameters:
        masters = stack.parameters[BACKENDS_PARAMETER].split(",")
    return stack_parameters(record.name, masters, stack.tags.get(names.TAG_CLUSTER, ""))


def _wait_until_idle(ros: RosClient, record: ClusterRecord) -> Stack:
    def probe() -> Stack | Pending:
        stack = ros.stack(record.stack_id)
        if stack is None or stack.deleted:
            raise PermanentError(f"stack {record.stack_id} is gone; without it there is no load balancer")
        return Pending(seen=stack.status) if stack.in_progress else stack

    return wait_for(f"stack {record.stack_id} to be updated", probe, _REMEDY)
