"""Stops the machines that a recovery replaces, restarts them on a rollback, and deletes or holds them.

Local data is looked for twice: in the old cluster just before the machines stop, and in the recovered cluster
just before they are deleted. A machine is deleted only if neither has a reason to hold it.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress

from temporalio import activity

from activities.api.session import cluster_api
from activities.delete.teardown import describe_instances
from activities.machine.etcd_members import read_members
from activities.machine.local_data import read_node_data, recall_mounts
from activities.machine.lookup import (
    cluster_tags,
    find_retired,
    list_by_tags,
    list_instances,
    machines_in_service,
    to_machine_state,
)
from activities.masters.held import delete_retired
from activities.observation.cluster import observe_api
from activities.recovery.local_data import read_protected_data
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.records import read_record
from activities.support.clients import ActivityGroup, Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import RetireTask
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.errors import PermanentError, QuorumBackError, TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import RetiredMachine
from wdrip.models.reconcile.local_data import NodeData
from wdrip.planning.masters.held import NODE_LOST, SUBSCRIPTION
from wdrip.planning.recovery.approval import describe_quorum_return
from wdrip.planning.recovery.local_data import without_volumes
from wdrip.planning.workloads.consent import may_destroy

_REMEDY = "check the machines in the ECS console"

_MAX_TAGS = 20
"""ECS's limit for one machine."""

_TAGS_FOR_SERVICE = (names.TAG_NODE_POOL, names.TAG_SPEC, names.TAG_RECOVERY, names.TAG_FORMER_ROLE)

_READ_ATTEMPTS = 5
"""From this attempt on, a machine whose data cannot be read is held."""


class RecoveryPreflight(ActivityGroup):
    @stage_activity
    def confirm_quorum_lost(self, task: StageCall) -> None:
        _require_quorum_lost(self._clients, task.record)


class OldMachines(ActivityGroup):
    @stage_activity
    def stop_old_machines(self, task: StageCall) -> tuple[str, ...]:
        """Tag the replaced machines as retired and stop them, preserving their disks.

        Returns the ids of those that the old cluster knows no reason to hold.

        Raises QuorumBackError if the recovery's only reason was a lost quorum, and the quorum returns before
        any machine is retired. Raises TakenOverError if another workflow now manages the cluster.
        """
        # Check that the bucket is reachable before stopping anything, because the next stages need it.
        read_record(self._clients, task.record.key.any_copy, fresh=True)
        ecs, record = self._clients.ecs(task.record.provider), task.record
        old = _list_machines_to_stop(ecs, task)
        ids = [machine.instance_id for machine in old]
        has_begun_retiring = any(_is_retired_by(machine, task.attempt_id) for machine in old)
        # The recovery may have started the members itself. They are fenced, and it has all their writes.
        has_all_changes = task.last_changes is not None and task.last_changes.has_quorum
        if task.plan.only_while_lost and not has_begun_retiring and not has_all_changes:
            # The previous stage checked this too, but the Temporal worker may have been down since then.
            _require_quorum_lost(self._clients, record)
        _extend_holds(ecs, task)
        if not ids:
            return ()
        deletable = _list_deletable(self._clients, task, old, has_begun=has_begun_retiring)
        _tag_former_roles(ecs, old, task.attempt_id)
        # Set the cluster's tags too: a machine that has lost them would be neither stopped nor deleted.
        ecs.tag_instances(ids, {**cluster_tags(record), names.TAG_ROLE: names.ROLE_RETIRED})
        stop_machines(ecs, record, ids)
        return deletable

    @stage_activity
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
            or (_lacks_tag_room(machine) and not task.plan.in_place and not _is_held(machine))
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
        """Delete the task's machines that are still retired and have no local data, and hold all others.

        A subscription instance is held too. Raises TemporaryError while the cluster cannot be read.
        """
        record = read_record(self._clients, task.cluster, fresh=True)
        ecs = self._clients.ecs(record.provider)
        # Also look the machines up by id, because listing by tags is eventually consistent.
        listed = (*list_by_tags(ecs, record).retired, *find_retired(ecs, record, task.instance_ids))
        retired = {machine.instance_id: machine for machine in listed if not machine.hold}
        candidates = [machine for machine in retired.values() if machine.instance_id in task.instance_ids]
        if task.in_place:
            candidates = _exclude_with_data(self._clients, record, task, candidates)
        # The recovered cluster may lack the volumes of these machines, so only consent ends their hold.
        _hold(ecs, sorted(retired.keys() - {machine.instance_id for machine in candidates}), NODE_LOST)
        subscribed = [machine.instance_id for machine in candidates if machine.subscribed_until]
        _hold(ecs, subscribed, SUBSCRIPTION, consented=task.consented)
        deletable = [machine for machine in candidates if not machine.subscribed_until]
        delete_retired(ecs, record, tuple(machine.instance_id for machine in deletable))
        if task.in_place and deletable:
            # Their Nodes would look like lost masters. If this fails, healing deletes them.
            with suppress(WdripError), cluster_api(self._clients, record) as api:
                for machine in deletable:
                    api.delete_node(machine.node_name)


def _list_deletable(
    clients: Clients, task: StageCall, old: Sequence[Instance], *, has_begun: bool
) -> tuple[str, ...]:
    """Return the ids of the old machines that have no local data, or whose data a user has given up.

    What an earlier recovery has stopped is left out: only that recovery could still read its data.
    So is a master whose etcd may have writes that this recovery could not read.
    has_begun: an earlier attempt of this stage may have stopped the API servers.
    """
    plan, attempt_id = task.plan, task.attempt_id
    unused = [machine for machine in old if _was_never_in_service(machine)]
    served = [
        to_machine_state(machine, task.record)
        for machine in old
        if machine not in unused
        and (machine.tags.get(names.TAG_ROLE) != names.ROLE_RETIRED or _is_retired_by(machine, attempt_id))
    ]
    # A request to an API server that is down, or that refuses writes by now, would prolong the outage.
    is_down = has_begun or plan.only_while_lost or plan.takes_last_changes
    protected = set(
        read_protected_data(
            clients, task.record, plan, served, live=not is_down, memory_version=task.memory_version
        )
    )
    if task.last_changes:
        protected.update(task.last_changes.unread)
    if not plan.deletes_volumes:
        # The offer has promised to hold these, and the memory may be older than the offer.
        protected.update(plan.shown_volumes)
    ids = [*(machine.instance_id for machine in served), *(machine.instance_id for machine in unused)]
    return tuple(sorted(set(ids) - protected))


def _extend_holds(ecs: EcsClient, task: StageCall) -> None:
    """Keep the machines that are already held until a user consents, if their volumes may not be restored.

    Otherwise a volume that the restored state lacks would look like one that a user has deleted.
    """
    if task.plan.takes_last_changes and not task.plan.doubts:
        return
    retired = list_by_tags(ecs, task.record).retired
    _hold(ecs, [one.instance_id for one in retired if one.hold not in ("", SUBSCRIPTION)], NODE_LOST)


def _exclude_with_data(
    clients: Clients, record: ClusterRecord, task: RetireTask, machines: Sequence[RetiredMachine]
) -> list[RetiredMachine]:
    """Return the machines on which the recovered cluster shows no data, except with a user's consent."""
    remembered, result = recall_mounts(clients, task.cluster), []
    with cluster_api(clients, record) as api:
        for machine in machines:
            data = NodeData(unknown=f"ECS shows no address of {machine.instance_id}")
            if machine.node_name:
                data = read_node_data(api, machine.node_name, remembered.get(machine.node_name, ()))
            if data.unknown and activity.info().attempt < _READ_ATTEMPTS:
                raise TemporaryError(
                    f"the local data of {machine.instance_id} cannot be read: {data.unknown}"
                )
            data = without_volumes(data, task.consented.get(machine.instance_id, ()))
            if may_destroy(machine, data, api.node(machine.node_name) if data.volumes else None):
                result.append(machine)
    return result


def _hold(ecs: EcsClient, ids: Sequence[str], hold: str, consented: Collection[str] = ()) -> None:
    """Tag retired machines as held. Those in `consented` also get the consent, for when the hold ends."""
    for instance in ecs.instances(ids=ids) if ids else ():
        if len({*instance.tags, names.TAG_HELD, names.TAG_DELETE_LOCAL_VOLUMES}) > _MAX_TAGS:
            # Make room for both tags. Nothing reads these of a machine that never returns into service.
            ecs.change_tags("instance", [instance.instance_id], {}, _TAGS_FOR_SERVICE)
    if given := [instance_id for instance_id in ids if instance_id in consented]:
        ecs.tag_instances(given, {names.TAG_DELETE_LOCAL_VOLUMES: "true"})
    if ids:
        ecs.tag_instances(ids, {names.TAG_HELD: hold})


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
    # A user may be copying the data of a machine that is already held, and it is out of service anyway.
    return [machine for machine in machines if not _is_held(machine)]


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


def _was_never_in_service(instance: Instance) -> bool:
    """True for the master that a failed recovery has left, also after it is retired. No pod has run on it."""
    tags = instance.tags
    is_retired = tags.get(names.TAG_ROLE) == names.ROLE_RETIRED
    had_no_role = is_retired and names.TAG_RECOVERY in tags and names.TAG_FORMER_ROLE not in tags
    return had_no_role or tags.get(names.TAG_ROLE) == names.ROLE_COMING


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
