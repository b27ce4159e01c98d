"""Stops the machines that a recovery replaces, restarts them on a rollback, and finally deletes them."""

from contextlib import suppress

from temporalio import activity

from activities.api.session import cluster_api
from activities.delete.teardown import describe_instances
from activities.machine.etcd_members import read_members
from activities.machine.lookup import cluster_tags, find_retired, list_instances, machines_in_service
from activities.masters.held import delete_retired, hold_if_needed
from activities.observation.cluster import observe_api
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.records import read_record
from activities.support.clients import ActivityGroup, Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import RetireTask
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.volumes import volume_states
from wdrip.errors import PermanentError, QuorumBackError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import RetiredMachine
from wdrip.planning.masters.held import SUBSCRIPTION, why_still_held
from wdrip.planning.recovery.approval import describe_quorum_return

_REMEDY = "check the machines in the ECS console"

_MAX_TAGS = 20
"""ECS's limit for one machine."""


class RecoveryPreflight(ActivityGroup):
    @stage_activity("look_again")
    def confirm_quorum_lost(self, task: StageCall) -> None:
        _require_quorum_lost(self._clients, task.record)


class OldMachines(ActivityGroup):
    @stage_activity("set_old_aside")
    def stop_old_machines(self, task: StageCall) -> tuple[str, ...]:
        """Tag the replaced machines as retired and stop them, preserving their disks. Return their ids.

        Raises QuorumBackError if the recovery's only reason was a lost quorum, and the quorum returns before
        any machine is retired. Raises TakenOverError if another workflow now manages the cluster.
        """
        # Check that the bucket is reachable before stopping anything, because the next stages need it.
        read_record(self._clients, task.record.key.any_copy, fresh=True)
        ecs, record = self._clients.ecs(task.record.provider), task.record
        old = _list_machines_to_stop(ecs, task)
        ids = [machine.instance_id for machine in old]
        has_begun_retiring = any(_is_retired_by(machine, task.attempt_id) for machine in old)
        if task.plan.only_while_lost and not has_begun_retiring:
            # The previous stage checked this too, but the Temporal worker may have been down since then.
            _require_quorum_lost(self._clients, record)
        if not ids:
            return ()
        _tag_former_roles(ecs, old, task.attempt_id)
        # Set the cluster's tags too: a machine that has lost them would be neither stopped nor deleted.
        ecs.tag_instances(ids, {**cluster_tags(record), names.TAG_ROLE: names.ROLE_RETIRED})
        stop_machines(ecs, record, ids)
        return tuple(ids)

    @stage_activity("take_old_back")
    def restart_old_machines(self, task: StageCall) -> None:
        """Roll back `stop_old_machines`: restore the machines' roles, then start them.

        Raises PermanentError if a machine does not start. Its role is restored, so healing starts it later.
        """
        ecs, record = self._clients.ecs(task.record.provider), task.record
        others = _list_other_machines(ecs, task)
        retired = [
            machine
            for machine in others
            if machine.tags.get(names.TAG_RECOVERY) == task.attempt_id
            # A worker node at ECS's limit of tags was retired without the recovery's tags.
            or (_lacks_tag_room(machine) and not task.plan.in_place)
        ]
        for machine in retired:
            if machine.tags.get(names.TAG_ROLE) == names.ROLE_RETIRED:
                former = machine.tags.get(names.TAG_FORMER_ROLE, "")
                role = names.ROLE_WORKER if _lacks_tag_room(machine) else former
                ecs.tag_instances([machine.instance_id], {names.TAG_ROLE: role})
        ids = [machine.instance_id for machine in retired]
        start_machines(ecs, record, ids)

    @activity.defn(no_thread_cancel_exception=True)
    def retire_old_machines(self, task: RetireTask) -> None:
        """Delete the task's machines that are still tagged as retired, and wait until they are gone.

        After an automatic recovery, machines that have or may have local volumes are held, not deleted.
        Subscription instances are held after any recovery.
        """
        record = read_record(self._clients, task.cluster, fresh=True)
        ecs = self._clients.ecs(record.provider)
        if task.automatic:
            with cluster_api(self._clients, record) as api:
                _delete_or_hold(ecs, api, record, task.instance_ids)
        else:
            _delete_except_subscriptions(ecs, record, task.instance_ids)


def _delete_except_subscriptions(ecs: EcsClient, record: ClusterRecord, ids: tuple[str, ...]) -> None:
    """Delete the retired machines. Subscription instances are tagged as held instead."""
    subscribed = [
        machine.instance_id for machine in find_retired(ecs, record, ids) if machine.subscribed_until
    ]
    delete_retired(ecs, record, tuple(instance_id for instance_id in ids if instance_id not in subscribed))
    if subscribed:
        ecs.tag_instances(subscribed, {names.TAG_HELD: SUBSCRIPTION})


def _delete_or_hold(ecs: EcsClient, api: ClusterApi, record: ClusterRecord, ids: tuple[str, ...]) -> None:
    """Delete the retired machines and their Nodes. A machine that must be kept is tagged as held instead."""
    retired = [
        # A missing Node normally means that a user deleted it, which permits deleting the machine. That does
        # not apply to a machine that joined after the backup, because the backup never had its Node.
        hold_if_needed(ecs, api, machine, user_requested=not _is_newer_than_backup(api, machine))
        for machine in find_retired(ecs, record, ids)
    ]
    deletable = [machine for machine in retired if not why_still_held(machine)]
    delete_retired(ecs, record, tuple(machine.instance_id for machine in deletable))
    # Delete their Nodes, which would look like lost masters. If this fails, healing deletes them.
    with suppress(WdripError):
        for machine in deletable:
            api.delete_node(machine.node_name)


def list_previous_masters(ecs: EcsClient, task: StageCall) -> list[Instance]:
    """List the masters that served before this recovery, whether or not it has stopped them."""

    def was_master(machine: Instance) -> bool:
        tag = names.TAG_FORMER_ROLE if _is_retired_by(machine, task.attempt_id) else names.TAG_ROLE
        return machine.tags.get(tag) == names.ROLE_MASTER

    return [machine for machine in _list_other_machines(ecs, task) if was_master(machine)]


def _list_machines_to_stop(ecs: EcsClient, task: StageCall) -> list[Instance]:
    """List the machines that the recovery replaces: all old machines, if the backup is another cluster's."""
    machines = _list_other_machines(ecs, task)
    if task.plan.in_place:
        # Replace masters and leftovers of earlier recoveries. A machine of unknown role may be a worker node.
        machines = [machine for machine in machines if _is_replaced(machine)]
    if task.automatic:
        # Machines that are held back from deletion are included only if a user has approved the recovery.
        machines = [machine for machine in machines if not _is_held(machine)]
    return machines


def _tag_former_roles(ecs: EcsClient, old: list[Instance], attempt_id: str) -> None:
    """Save each machine's role in a tag for a rollback, unless a recovery has given it that role."""
    taggable = [machine for machine in old if not _lacks_tag_room(machine)]
    roles = {machine.instance_id: machine.tags.get(names.TAG_ROLE, "") for machine in taggable}
    for role in sorted(set(roles.values()) - {names.ROLE_COMING, names.ROLE_RETIRED}):
        tags = {names.TAG_RECOVERY: attempt_id, names.TAG_FORMER_ROLE: role}
        ecs.tag_instances([instance_id for instance_id in roles if roles[instance_id] == role], tags)


def stop_machines(ecs: EcsClient, record: ClusterRecord, ids: list[str]) -> None:
    def stop_remaining() -> bool | Pending:
        instances = ecs.instances(ids=ids, tags=cluster_tags(record))
        remaining = [machine for machine in instances if machine.status != "Stopped"]
        for machine in remaining:
            if machine.status == "Running":
                # Without `keep_capacity`, a rollback might find the zone out of stock.
                ecs.stop_instance(machine.instance_id, force=True, keep_capacity=True)
        return not remaining or Pending(seen=describe_instances(remaining))

    wait_for("the old machines to be stopped", stop_remaining, _REMEDY)


def start_machines(ecs: EcsClient, record: ClusterRecord, ids: list[str]) -> None:
    """Start the machines and wait for them. If some fail, raise PermanentError once the others run."""
    failures: dict[str, str] = {}

    def start_remaining() -> bool | Pending:
        instances = ecs.instances(ids=ids, tags=cluster_tags(record))
        remaining = [machine for machine in instances if machine.status != "Running"]
        for machine in remaining:
            if machine.status == "Stopped" and machine.instance_id not in failures:
                try:
                    ecs.start_instance(machine.instance_id)
                except PermanentError as error:
                    failures[machine.instance_id] = str(error)
        remaining = [machine for machine in remaining if machine.instance_id not in failures]
        return not remaining or Pending(seen=describe_instances(remaining))

    wait_for("the old machines to run again", start_remaining, _REMEDY)
    if failures:
        raise PermanentError("; ".join(failures.values()))


def _require_quorum_lost(clients: Clients, record: ClusterRecord) -> None:
    """Raise QuorumBackError if etcd has its quorum again, TemporaryError if ECS cannot list the machines."""
    ecs = clients.ecs(record.provider)
    members = read_members(ecs, machines_in_service(ecs, record))
    api = observe_api(clients, record).health
    if evidence := describe_quorum_return(api, members):
        raise QuorumBackError(f"{evidence}, and nothing was changed yet: the recovery ends")


def _is_newer_than_backup(api: ClusterApi, machine: RetiredMachine) -> bool:
    """True if the machine joined after the backup, and may have local volumes that the backup lacks.

    A recovery deletes no Node of a cluster that may have local volumes. In such a cluster, a missing Node
    therefore means that the machine joined later.
    """
    if not machine.node_name or api.node(machine.node_name) is not None:
        return False
    return any(volume.storage != "network" for volume in volume_states(api.list_volumes(), ()))


def _is_held(instance: Instance) -> bool:
    return instance.tags.get(names.TAG_ROLE) == names.ROLE_RETIRED and names.TAG_HELD in instance.tags


def _is_retired_by(instance: Instance, attempt_id: str) -> bool:
    tags = instance.tags
    return tags.get(names.TAG_RECOVERY) == attempt_id and tags.get(names.TAG_ROLE) == names.ROLE_RETIRED


def _lacks_tag_room(instance: Instance) -> bool:
    """True if a worker node has too many ECS tags to get the two tags of a recovery.

    Its pool tag still shows that it was a worker node.
    """
    keys = {*instance.tags, names.TAG_RECOVERY, names.TAG_FORMER_ROLE}
    return names.TAG_NODE_POOL in keys and len(keys) > _MAX_TAGS


def _list_other_machines(ecs: EcsClient, task: StageCall) -> list[Instance]:
    """List the cluster's machines, except the new first master and sandbox machines."""
    new_id = task.node.machine.instance_id
    others = (machine for machine in list_instances(ecs, task.record) if machine.instance_id != new_id)
    return [machine for machine in others if names.TAG_SANDBOX not in machine.tags]


def _is_replaced(instance: Instance) -> bool:
    """True if a recovery in place replaces the machine: a master, or a leftover of an earlier recovery."""
    return instance.tags.get(names.TAG_ROLE) in (names.ROLE_MASTER, names.ROLE_COMING, names.ROLE_RETIRED)
