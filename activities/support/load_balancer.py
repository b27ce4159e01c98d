"""Which machines are behind the API server's load balancer: a parameter of the cluster's stack."""

from collections.abc import Sequence

from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.errors import NothingToChangeError
from wdrip.clients.ros import RosClient, Stack
from wdrip.errors import PermanentError
from wdrip.infrastructure.template import stack_parameters, stack_template
from wdrip.models.cluster.record import ClusterRecord

BACKENDS_PARAMETER = "MasterInstanceIds"

_LOOK_AT_STACK = "check the stack's events in the ROS console"


def get_backends(stack: Stack) -> tuple[str, ...] | None:
    """The instance ids behind the load balancer; None while an update runs, or after an incomplete one."""
    if stack.in_progress or find_incomplete_update(stack) or BACKENDS_PARAMETER not in stack.parameters:
        return None
    return tuple(each for each in stack.parameters[BACKENDS_PARAMETER].split(",") if each)


def find_incomplete_update(stack: Stack) -> str:
    """The status of a stack whose last update ended halfway; else empty. A check that found a difference
    (`CHECK_FAILED`) has changed nothing."""
    return stack.status if stack.status.endswith("_FAILED") and stack.status != "CHECK_FAILED" else ""


def update_backends(
    ros: RosClient, record: ClusterRecord, instance_ids: Sequence[str], attempt_id: str
) -> None:
    """Put exactly these machines behind the load balancer, and wait until they are.

    The client token is derived from the attempt, not only from the wanted machines: ROS remembers a token,
    and the same set may be wanted again later. Raises PermanentError when the stack cannot be updated.
    """
    _settled(ros, record)
    try:
        ros.update_parameters(
            record.stack_id,
            stack_template(record.config),
            stack_parameters(record.name, list(instance_ids)),
            names.client_token(record.uid, f"backends/{attempt_id}"),
        )
    except NothingToChangeError:
        return
    stack = _settled(ros, record)
    if not stack.created:
        reasons = "; ".join(ros.failures(record.stack_id)) or stack.reason
        raise PermanentError(f"stack {stack.name}: {stack.status}: {reasons}; {_LOOK_AT_STACK}")


def _settled(ros: RosClient, record: ClusterRecord) -> Stack:
    """The stack, once no operation runs in it."""

    def settled() -> Stack | Pending:
        stack = ros.stack(record.stack_id)
        if stack is None or stack.deleted:
            raise PermanentError(f"stack {record.stack_id} is gone; without it there is no load balancer")
        return Pending(seen=stack.status) if stack.in_progress else stack

    return wait_for(f"stack {record.stack_id} to be updated", settled, _LOOK_AT_STACK)
