"""Deleting what costs money: a cluster's machines and its stack."""

from contextlib import suppress

from temporalio import activity

from activities.create.infrastructure import describe_stack_failure, find_own_stack
from activities.machine.lookup import instances_of
from activities.store.index import reject_former_owner
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord


class CloudResources:
    """Deletes them and confirms it. Those of another cluster of the same name are never touched."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def delete_machines(self, record: ClusterRecord) -> None:
        """Delete every machine that has the cluster's tags, or that the index names and that has lost them,
        and wait until they are gone."""
        reject_former_owner(self._clients.bucket(record.provider), record)
        ecs, whole = self._clients.ecs(record.provider), record
        # A bucket that does not answer must not keep the others running; `confirm_gone` reads it again.
        with suppress(TemporaryError):
            whole = self._with_workers(record)

        def gone() -> bool | Pending:
            left = instances_of(ecs, whole)
            for instance in left:
                ecs.delete_instance(instance.instance_id)
            return not left or Pending(seen=_listed(left))

        wait_for(f"the machines of {record.name} to be gone", gone, "delete them in the ECS console")

    @activity.defn(no_thread_cancel_exception=True)
    def delete_stack(self, record: ClusterRecord) -> None:
        """Delete the cluster's stack and wait until it is gone; a missing stack counts as deleted."""
        reject_former_owner(self._clients.bucket(record.provider), record)
        ros = self._clients.ros(record.provider)
        stack = find_own_stack(ros, record)
        if stack is None:
            return

        def gone() -> bool | Pending:
            now = ros.stack(stack.stack_id)
            if now is None or now.deleted:
                return True
            if now.status == "DELETE_FAILED":
                raise PermanentError(f"stack {now.name}: {describe_stack_failure(ros, now)}")
            return Pending(seen=now.status)

        ros.delete_stack(stack.stack_id)
        wait_for(f"stack {stack.name} to be gone", gone, "check the stack's events in the ROS console")

    @activity.defn(no_thread_cancel_exception=True)
    def confirm_gone(self, record: ClusterRecord) -> None:
        """Raise PermanentError naming what still costs money: machines by tag, the stack by name."""
        found = instances_of(self._clients.ecs(record.provider), self._with_workers(record))
        left = [_listed(found)] if found else []
        ros = self._clients.ros(record.provider)
        stack_id = ros.find_stack(names.stack_name(record.name))
        stack = ros.stack(stack_id) if stack_id else None
        if stack and not stack.deleted and stack.tags.get(names.TAG_CLUSTER_UID) == record.uid:
            left.append(f"stack {stack.stack_id} ({stack.status})")
        if left:
            raise PermanentError(f"still exists: {'; '.join(left)}")

    def _with_workers(self, record: ClusterRecord) -> ClusterRecord:
        """The record with all machines that the index names; unchanged when the index has no such record."""
        try:
            machines = read_record(self._clients, record.key.any_copy).machines
        except PermanentError:
            return record
        known = {each.instance_id for each in machines}
        others = [each for each in record.machines if each.instance_id not in known]
        return record.model_copy(update={"machines": [*machines, *others]})


def _listed(instances: list[Instance]) -> str:
    return ", ".join(f"machine {instance.instance_id} ({instance.status})" for instance in instances)
