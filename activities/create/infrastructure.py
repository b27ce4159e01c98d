"""Manages the cluster's ROS stack: network, RAM roles, and the load balancer with its backends."""

import hashlib

from temporalio import activity

from activities.support.clients import ActivityGroup
from activities.support.load_balancer import update_backends
from activities.support.waiting import Pending, wait_for
from activities.tasks import BackendsTask
from wdrip import names
from wdrip.clients.errors import AlreadyExistsError
from wdrip.clients.ros import RosClient, Stack
from wdrip.errors import PermanentError
from wdrip.infrastructure.template import parse_stack_outputs, stack_parameters, stack_tag, stack_template
from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs

_REMEDY = "check the stack's events in the ROS console, then create the cluster again"


class Infrastructure(ActivityGroup):
    """Creates and updates the stack. Client tokens make every call safe to retry."""

    @activity.defn(no_thread_cancel_exception=True)
    def create_stack(self, record: ClusterRecord) -> str:
        """Request the stack and return its id. Raises PermanentError if another stack has the name."""
        ros = self._clients.ros(record.provider)
        name = names.stack_name(record.name)
        try:
            return ros.create_stack(
                name,
                stack_template(record.config),
                stack_parameters(record.name),
                names.client_token(record.uid, "create-stack"),
                {
                    names.TAG_CLUSTER: stack_tag(record.name),
                    names.TAG_CLUSTER_UID: record.uid,
                    **record.config.iaas.tags,
                },
                record.config.iaas.resource_group_id,
            )
        except AlreadyExistsError:
            # An earlier attempt may have created it, with a client token that has expired since.
            own_stack = find_own_stack(ros, record)
            if own_stack:
                return own_stack.stack_id
            raise PermanentError(
                f"ROS stack {name} exists and is not this cluster's; delete it, or choose another name"
            ) from None

    @activity.defn(no_thread_cancel_exception=True)
    def await_stack(self, record: ClusterRecord) -> InfrastructureOutputs:
        """Wait until the stack is complete. Raises PermanentError with ROS's reasons if it fails."""
        stack = self._await_complete(self._clients.ros(record.provider), record.stack_id)
        return parse_stack_outputs(stack.stack_id, stack.outputs)

    @activity.defn(no_thread_cancel_exception=True)
    def set_backends(self, task: BackendsTask) -> None:
        """Set the load balancer's backends to exactly these machines, and wait for the update."""
        record = task.record.model_copy(update={"stack_id": task.stack_id})
        attempt_id = _digest(",".join(sorted(task.instance_ids)))
        update_backends(self._clients.ros(record.provider), record, task.instance_ids, attempt_id)

    def _await_complete(self, ros: RosClient, stack_id: str) -> Stack:
        def check_complete() -> Stack | Pending:
            stack = ros.stack(stack_id)
            if stack is None:
                raise PermanentError(f"stack {stack_id} was deleted; create the cluster again")
            if stack.created:
                return stack
            if not stack.in_progress:
                raise PermanentError(f"stack {stack.name}: {describe_stack_failure(ros, stack)}")
            resources = ros.resources(stack_id)
            done = sum(resource.status.endswith("_COMPLETE") for resource in resources)
            return Pending(seen=f"{stack.status}, {done} of {len(resources)} resources complete")

        return wait_for(f"stack {stack_id} to be complete", check_complete, _REMEDY)


def find_own_stack(ros: RosClient, record: ClusterRecord) -> Stack | None:
    """Return the stack with this cluster's uid; None if there is none, or it is another cluster's."""
    stack_id = record.stack_id or ros.find_stack(names.stack_name(record.name))
    stack = ros.stack(stack_id) if stack_id else None
    if stack is None or stack.deleted or stack.tags.get(names.TAG_CLUSTER_UID) != record.uid:
        return None
    return stack


def describe_stack_failure(ros: RosClient, stack: Stack) -> str:
    """Return the status of a failed stack, with its reasons and what to do."""
    failures = ros.failures(stack.stack_id)
    return f"{stack.status}: {'; '.join(failures) or stack.reason}; {_REMEDY}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
