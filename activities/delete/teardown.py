"""Deletes a cluster's machines, security groups and stack, and its objects in the bucket except backups."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress

from temporalio import activity

from activities.create.infrastructure import find_own_stack
from activities.machine.lookup import list_instances
from activities.store.index import is_own_entry, reject_former_owner, require_own_entry
from activities.store.logs import remove_logs
from activities.store.records import read_record
from activities.store.transit import remove_abandoned_archives
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.waiting import Pending, pause, wait_for
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.errors import ForbiddenError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.store.ended import mark_ended
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.owners import remove_owners

RETRY_PAUSES = (5, 15, 30, 60, 120)
"""Seconds between attempts to delete a stack. A deleted machine's network interface is released with a
delay, and until then its security group and vSwitch cannot be deleted."""
_NOT_ALLOWED = re.compile(r"Forbidden|NoPermission")
"""Matches a stack failure that is caused by missing permissions, which a retry cannot fix."""


class CloudResources(ActivityGroup):
    """Deletes a cluster's cloud resources, but never those of another cluster with the same name."""

    @activity.defn(no_thread_cancel_exception=True)
    def delete_machines(self, record: ClusterRecord) -> None:
        """Delete the machines with the cluster's tags or in its record, and wait until they are gone."""
        reject_former_owner(self._clients.bucket(record.provider), record)
        ecs = self._clients.ecs(record.provider)
        full_record = record
        # If the bucket is unreachable, delete the known machines anyway; `confirm_gone` reads it again.
        with suppress(TemporaryError):
            full_record = self._with_workers(record)
        delete_instances(ecs, f"the machines of {record.name}", lambda: list_instances(ecs, full_record))

    @activity.defn(no_thread_cancel_exception=True)
    def delete_stack(self, record: ClusterRecord) -> None:
        """Delete the cluster's stack and wait until it is gone; a missing stack counts as deleted."""
        reject_former_owner(self._clients.bucket(record.provider), record)
        ros, ecs = self._clients.ros(record.provider), self._clients.ecs(record.provider)
        tags = {names.TAG_CLUSTER_UID: record.uid}
        # These groups refer to the stack's VPC and security group, which cannot be deleted before them.
        delete_sandbox_groups(ecs, tags, RETRY_PAUSES)
        stack = find_own_stack(ros, record)
        if stack is None:
            return

        retry_delays = iter(RETRY_PAUSES)
        remedy = "check the stack's events in the ROS console"

        def check_gone() -> bool | Pending:
            current = ros.stack(stack.stack_id)
            if current is None or current.deleted:
                return True
            if current.status == "DELETE_FAILED":
                seconds = next(retry_delays, None)
                if seconds is None or _NOT_ALLOWED.search(current.reason):
                    reasons = "; ".join(dict.fromkeys(ros.failures(stack.stack_id))) or current.reason
                    raise PermanentError(f"stack {current.name}: {current.status}: {reasons}; {remedy}")
                pause(seconds)
                delete_sandbox_groups(ecs, tags)
                ros.delete_stack(stack.stack_id)
            return Pending(seen=current.status)

        ros.delete_stack(stack.stack_id)
        wait_for(f"stack {stack.name} to be gone", check_gone, remedy)

    @activity.defn(no_thread_cancel_exception=True)
    def confirm_gone(self, record: ClusterRecord) -> None:
        """Raise PermanentError if a machine, the security group of a sandbox or the stack remains."""
        ecs = self._clients.ecs(record.provider)
        instances = list_instances(ecs, self._with_workers(record))
        remaining = [describe_instances(instances)] if instances else []
        groups = _find_sandbox_groups(ecs, {names.TAG_CLUSTER_UID: record.uid})
        remaining += [f"security group {group_id}" for group_id in groups]
        ros = self._clients.ros(record.provider)
        stack_id = ros.find_stack(names.stack_name(record.name))
        stack = ros.stack(stack_id) if stack_id else None
        if stack and not stack.deleted and stack.tags.get(names.TAG_CLUSTER_UID) == record.uid:
            remaining.append(f"stack {stack.stack_id} ({stack.status})")
        if remaining:
            raise PermanentError(f"still exists: {'; '.join(remaining)}")

    def _with_workers(self, record: ClusterRecord) -> ClusterRecord:
        """Return the record with all machines of the index entry added; unchanged if there is no entry."""
        try:
            machines = read_record(self._clients, record.key.any_copy).machines
        except PermanentError:
            return record
        known = {machine.instance_id for machine in machines}
        others = [machine for machine in record.machines if machine.instance_id not in known]
        return record.model_copy(update={"machines": [*machines, *others]})


def delete_instances(ecs: EcsClient, what: str, find: Callable[[], list[Instance]]) -> None:
    """Delete the instances that `find` returns until none is left. `what` describes them in messages."""

    def delete_remaining() -> bool | Pending:
        remaining = find()
        errors = []
        for instance in remaining:
            try:
                ecs.delete_instance(instance.instance_id)
            except PermanentError as error:
                # Continue, so that one prepaid or protected machine does not keep all others running.
                errors.append(error)
        if errors:
            raise errors[0]
        return Pending(seen=describe_instances(remaining)) if remaining else True

    wait_for(f"{what} to be gone", delete_remaining, "delete them in the ECS console")


def delete_sandbox_groups(ecs: EcsClient, tags: Mapping[str, str], pauses: Sequence[float] = ()) -> None:
    """Delete the sandboxes' security groups that have these tags, and retry after each of `pauses`.

    A group that cannot be deleted is only logged, because it costs nothing. The next sandbox uses it again,
    and `confirm_gone` reports it.
    """
    remaining_pauses = iter(pauses)
    for group_id in _find_sandbox_groups(ecs, tags):
        try:
            _delete_group(ecs, group_id, remaining_pauses)
        except (TemporaryError, PermanentError) as error:
            activity.logger.warning("a sandbox's security group remains: %s", error)


def _delete_group(ecs: EcsClient, group_id: str, pauses: Iterator[float]) -> None:
    """Delete a security group. Retry after a temporary error until `pauses` is used up."""
    while True:
        try:
            ecs.security_groups.delete(group_id)
        except TemporaryError:
            seconds = next(pauses, None)
            if seconds is None:
                raise
            pause(seconds)
        else:
            return


def _find_sandbox_groups(ecs: EcsClient, tags: Mapping[str, str]) -> list[str]:
    try:
        groups = ecs.security_groups.find(tags)
    except ForbiddenError:
        # Without this permission, a sandbox gets no group of its own.
        return []
    return [group_id for group_id, group_tags in groups.items() if names.TAG_SANDBOX in group_tags]


def describe_instances(instances: list[Instance]) -> str:
    return ", ".join(f"machine {instance.instance_id} ({instance.status})" for instance in instances)


class BucketObjects(ActivityGroup):
    """Deletes a cluster's objects in the bucket. Missing objects count as deleted."""

    @activity.defn(no_thread_cancel_exception=True)
    def remove_secrets(self, record: ClusterRecord) -> None:
        """Delete the encrypted secrets, and the copies that were made for recoveries and machines."""
        bucket = self._clients.bucket(record.provider)
        require_own_entry(bucket, record)
        with lock_secrets(bucket, record.name, "delete"):
            bucket.delete(names.secrets_key(record.name))
            for copy in bucket.list(names.recovery_secrets_prefix(record.name)):
                bucket.delete(copy.key)
        remove_abandoned_archives(bucket, record.uid)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_record(self, record: ClusterRecord) -> None:
        """Delete the cluster's index entry, memory and stored objects. The logs of a failed create stay."""
        bucket = self._clients.bucket(record.provider)
        if is_own_entry(bucket, record):
            if record.phase is Phase.DELETING:
                remove_logs(bucket, record.name)
            bucket.delete(names.stored_objects_key(record.name))
            bucket.delete(names.memory_key(record.name))
            for object_list in bucket.list(names.object_lists_prefix(record.name)):
                bucket.delete(object_list.key)
            mark_ended(bucket, record.uid, clock.now())
            remove_owners(bucket, record.uid)
            bucket.delete(names.cluster_key(record.name))
