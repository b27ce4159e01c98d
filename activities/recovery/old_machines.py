"""The machines that a recovery replaces: set aside, taken back on undo, and finally deleted."""

from temporalio import activity

from activities.machine.lookup import cluster_tags, instances_of
from activities.recovery.preflight import require_quorum_lost
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import RetireTask
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import ClusterRecord

_LOOK_AT_MACHINE = "check the machines in the ECS console"


class OldMachines:
    """Stops, starts and deletes them. Every step may be repeated."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @stage_activity
    def set_old_aside(self, task: StageCall) -> tuple[str, ...]:
        """Tag and stop the machines that the recovered cluster does not use: in place the other masters, else
        all that the target had. Their disks stay unchanged. Returns their instance ids.

        In place, a machine whose role neither its tags nor the index show is left unchanged: it may be a
        worker.

        Raises QuorumBackError when the loss that was the only reason has ended before the first is set aside,
        TakenOverError when another workflow keeps the cluster by now.
        """
        # The stages after this one need the bucket as well: until it answers, what serves keeps serving.
        read_record(self._clients, task.record.key.any_copy, fresh=True)
        ecs, record = self._ecs(task.record), task.record
        old = [each for each in _others(ecs, task) if not task.plan.in_place or _is_replaced(each)]
        ids = [each.instance_id for each in old]
        # The previous stage has checked this as well, but the worker may have been down since.
        if task.plan.only_while_lost and not any(_is_aside(each, task.attempt_id) for each in old):
            require_quorum_lost(self._clients, record)
        if not ids:
            return ()
        roles = {each.tags.get(names.TAG_ROLE, "") for each in old}
        for role in sorted(roles - {names.ROLE_COMING, names.ROLE_RETIRED}):
            in_service = [each.instance_id for each in old if each.tags.get(names.TAG_ROLE, "") == role]
            tags = {names.TAG_RECOVERY: task.attempt_id, names.TAG_FORMER_ROLE: role}
            ecs.tag_instances(in_service, tags)
        # Missing tags are restored here; otherwise the machine would neither be stopped nor deleted later.
        ecs.tag_instances(ids, {**cluster_tags(record), names.TAG_ROLE: names.ROLE_RETIRED})

        def stopped() -> bool | Pending:
            left = _awake(ecs, record, ids)
            for each in left:
                if each.status == "Running":
                    # Otherwise an undo might find its processors and memory sold.
                    ecs.stop_instance(each.instance_id, force=True, keep_capacity=True)
            return not left or Pending(seen=_listed(left))

        wait_for("the old machines to be stopped", stopped, _LOOK_AT_MACHINE)
        return tuple(ids)

    @stage_activity
    def take_old_back(self, task: StageCall) -> None:
        """Undo: restore the former roles of the machines that this recovery set aside, and start them.

        In this order: a machine that cannot be started now is started later, as any other of the cluster.
        Raises PermanentError when there is one.
        """
        ecs, record = self._ecs(task.record), task.record
        ours = [each for each in _others(ecs, task) if each.tags.get(names.TAG_RECOVERY) == task.attempt_id]
        for each in ours:
            if _is_aside(each, task.attempt_id):
                role = each.tags.get(names.TAG_FORMER_ROLE, "")
                ecs.tag_instances([each.instance_id], {names.TAG_ROLE: role})
        ids, refused = [each.instance_id for each in ours], dict[str, str]()

        def started() -> bool | Pending:
            left = [each for each in ecs.instances(ids=ids, tags=cluster_tags(record)) if not _runs(each)]
            for each in left:
                if each.status == "Stopped" and each.instance_id not in refused:
                    try:
                        ecs.start_instance(each.instance_id)
                    except PermanentError as error:
                        refused[each.instance_id] = str(error)
            left = [each for each in left if each.instance_id not in refused]
            return not left or Pending(seen=_listed(left))

        wait_for("the old machines to run again", started, _LOOK_AT_MACHINE)
        if refused:
            raise PermanentError("; ".join(refused.values()))

    @activity.defn(no_thread_cancel_exception=True)
    def retire_old_machines(self, task: RetireTask) -> None:
        """Delete the machines that were set aside and still are, and wait until they are gone."""
        record = read_record(self._clients, task.cluster, fresh=True)
        ecs = self._ecs(record)
        wanted = {**cluster_tags(record), names.TAG_ROLE: names.ROLE_RETIRED}

        def gone() -> bool | Pending:
            left = ecs.instances(ids=task.instance_ids, tags=wanted)
            for each in left:
                ecs.delete_instance(each.instance_id)
            return not left or Pending(seen=_listed(left))

        wait_for("the retired machines to be gone", gone, "delete them in the ECS console")

    def _ecs(self, record: ClusterRecord) -> EcsClient:
        return self._clients.ecs(record.provider)


def list_previous_masters(ecs: EcsClient, task: StageCall) -> list[Instance]:
    """The masters that served before this recovery, whether or not it has set them aside."""
    return [
        each
        for each in _others(ecs, task)
        if each.tags.get(names.TAG_ROLE) == names.ROLE_MASTER
        or (_is_aside(each, task.attempt_id) and each.tags.get(names.TAG_FORMER_ROLE) == names.ROLE_MASTER)
    ]


def _is_aside(instance: Instance, attempt_id: str) -> bool:
    """Whether this very recovery has set the machine aside."""
    tags = instance.tags
    return tags.get(names.TAG_RECOVERY) == attempt_id and tags.get(names.TAG_ROLE) == names.ROLE_RETIRED


def _others(ecs: EcsClient, task: StageCall) -> list[Instance]:
    """Every machine of the cluster but the new first master."""
    found = instances_of(ecs, task.record)
    return [each for each in found if each.instance_id != task.node.machine.instance_id]


def _awake(ecs: EcsClient, record: ClusterRecord, ids: list[str]) -> list[Instance]:
    found = ecs.instances(ids=ids, tags=cluster_tags(record))
    return [each for each in found if each.status != "Stopped"]


def _is_replaced(instance: Instance) -> bool:
    """Whether a recovery in place does not use it: a master, or a machine that an earlier recovery left."""
    gone = (names.ROLE_MASTER, names.ROLE_COMING, names.ROLE_RETIRED)
    return instance.tags.get(names.TAG_ROLE, "") in gone


def _runs(instance: Instance) -> bool:
    return instance.status == "Running"


def _listed(instances: list[Instance]) -> str:
    return ", ".join(f"{each.instance_id} {each.status}" for each in instances)
