"""A cluster's machines, found by their tags, and by their ids where tags are missing."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from time import monotonic

from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.observation.cluster import Discovery, MachineState
from wdrip.planning.machine_guards import LookupResult

STOPPED_SECONDS = 60
"""How long a machine that was started may still be shown as stopped."""

_LOOK_AT_MACHINE = "check the machine in the ECS console"


def cluster_tags(record: ClusterRecord) -> dict[str, str]:
    """The tags by which the machines of this very cluster are found."""
    return {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}


def listed_machines(ecs: EcsClient, record: ClusterRecord) -> tuple[MachineState, ...]:
    """Every machine with the cluster's tags that is in service: not those that a recovery builds or
    retired."""
    found = ecs.instances(tags=cluster_tags(record))
    return tuple(_state(each, record) for each in found if _has_a_part(each, record))


def look_up(ecs: EcsClient, record: ClusterRecord, instance_ids: Sequence[str]) -> LookupResult:
    """What ECS reports of machines by id, whatever their tags. A failure is part of the answer."""
    if not instance_ids:
        return LookupResult()
    try:
        found = ecs.instances(ids=instance_ids)
    except WdripError as error:
        return LookupResult(silent=dict.fromkeys(instance_ids, str(error)))
    return LookupResult(
        found=tuple(_state(each, record) for each in found if _has_a_part(each, record)),
        foreign=frozenset(each.instance_id for each in found if not _has_a_part(each, record)),
    )


def instances_of(ecs: EcsClient, record: ClusterRecord) -> list[Instance]:
    """Every machine with the cluster's tags, and those of the index that have lost some: with the tags that
    they had, as far as the index knows them."""
    found = ecs.instances(tags=cluster_tags(record))
    roles = {each.instance_id: each.role for each in record.machines}
    lost = ecs.instances(ids=sorted(roles.keys() - {each.instance_id for each in found}))
    ours = [*found, *(each for each in lost if not _is_foreign(each, record))]
    return [replace(each, tags=_completed(each, record, roles)) for each in ours]


def machines_in_service(ecs: EcsClient, record: ClusterRecord) -> tuple[MachineState, ...]:
    """Every machine of the cluster that is in service, by its tags or by the index."""
    listed = listed_machines(ecs, record)
    known = {each.instance_id for each in listed}
    missing = [each for each in record.machines if each.instance_id not in known]
    roles = {each.instance_id: each.role for each in missing}
    lost = [_state(each, record) for each in ecs.instances(ids=list(roles)) if _has_a_part(each, record)]
    return (*listed, *(_with_role(each, roles) for each in lost))


def find_machine(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> MachineState | None:
    """The cluster's machine with that id, whether or not it has lost tags; None when it is gone, retired, or
    belongs to another cluster."""
    roles = {each.instance_id: each.role for each in record.machines}
    found = (_state(each, record) for each in ecs.instances(ids=[instance_id]) if _has_a_part(each, record))
    return next((_with_role(each, roles) for each in found), None)


def to_machine_record(instance: Instance, role: str) -> MachineRecord:
    """A machine that was just started, as the cluster's record keeps it."""
    return MachineRecord(
        instance_id=instance.instance_id,
        private_ip=instance.private_ip,
        zone_id=instance.zone_id,
        role=role,
    )


def require_machine(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> MachineRecord:
    """The cluster's machine with that id. Raises PermanentError when it is gone or has no address."""
    found = find_machine(ecs, record, instance_id)
    if found is None or not found.private_ip:
        raise PermanentError(f"machine {instance_id} is gone or has no address")
    return found.record


def await_running(ecs: EcsClient, instance_id: str) -> Instance:
    """Wait until the machine runs, has its address, and its Cloud Assistant accepts commands.

    Raises PermanentError when it stays stopped.
    """
    instance = _await_up(ecs, instance_id)

    def answers() -> bool | Pending:
        return ecs.assistant_ready(instance_id) or Pending(seen="no answer yet")

    wait_for(f"the Cloud Assistant of {instance_id}", answers, _LOOK_AT_MACHINE)
    return instance


def answers_once_up(ecs: EcsClient, instance_id: str, seconds: float) -> bool:
    """Wait until the machine runs, then at most `seconds` for its Cloud Assistant; whether that accepts
    commands.

    Raises PermanentError when it stays stopped.
    """
    _await_up(ecs, instance_id)
    up = monotonic()

    def answers() -> bool | Pending:
        if ecs.assistant_ready(instance_id):
            return True
        return False if monotonic() - up > seconds else Pending(seen="no answer yet")

    return wait_for(f"the Cloud Assistant of {instance_id}", answers, _LOOK_AT_MACHINE)


def _await_up(ecs: EcsClient, instance_id: str) -> Instance:
    """Wait until the machine runs and has its address. Raises PermanentError when it stays stopped."""
    begun = monotonic()

    def runs() -> Instance | Pending:
        instance = ecs.instance(instance_id)
        if instance is None:
            return Pending(seen="not listed yet")
        if instance.status == "Stopped" and monotonic() - begun > STOPPED_SECONDS:
            raise PermanentError(f"machine {instance_id} stays stopped; {_LOOK_AT_MACHINE}")
        if instance.status != "Running" or not instance.private_ip:
            return Pending(seen=instance.status)
        return instance

    return wait_for(f"{instance_id} to run", runs, _LOOK_AT_MACHINE)


def await_status(ecs: EcsClient, instance_id: str, status: str) -> None:
    """Wait until ECS reports this status of the machine. Raises PermanentError when it is gone."""

    def reached() -> bool | Pending:
        instance = ecs.instance(instance_id)
        if instance is None:
            raise PermanentError(f"machine {instance_id} is gone")
        return instance.status == status or Pending(seen=instance.status)

    wait_for(f"{instance_id} to be {status}", reached, _LOOK_AT_MACHINE)


def delete_and_await(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> None:
    """Delete one of the cluster's machines and wait until it is gone; a missing machine is success.

    Raises PermanentError when the machine's own tags do not show that it belongs to the cluster.
    """
    asked = False

    def gone() -> bool | Pending:
        nonlocal asked
        found = find_machine(ecs, record, instance_id)
        if found is None:
            return True
        if not (found.is_confirmed or asked):
            raise PermanentError(f"machine {instance_id} has lost its tags and is not deleted")
        ecs.delete_instance(instance_id)
        asked = True
        return Pending(seen=found.status)

    wait_for(f"{instance_id} to be gone", gone, "delete it in the ECS console")


def _is_foreign(instance: Instance, record: ClusterRecord) -> bool:
    """Whether it has another cluster's uid. A name is easily edited and proves nothing; nor does a missing or
    empty uid."""
    return instance.tags.get(names.TAG_CLUSTER_UID, "") not in ("", record.uid)


def _has_a_part(instance: Instance, record: ClusterRecord) -> bool:
    aside = instance.tags.get(names.TAG_ROLE) in (names.ROLE_COMING, names.ROLE_RETIRED)
    return not aside and not _is_foreign(instance, record)


def _role(instance: Instance) -> str:
    """Master or worker, by its tag; empty when that is missing or not a role in service."""
    role = instance.tags.get(names.TAG_ROLE, "")
    return role if role in (names.ROLE_MASTER, names.ROLE_WORKER) else ""


def _state(instance: Instance, record: ClusterRecord) -> MachineState:
    tags = instance.tags
    ours = cluster_tags(record).items() <= tags.items()
    role, pool = _role(instance), tags.get(names.TAG_NODE_POOL, "")
    complete = ours and (bool(pool) if role == names.ROLE_WORKER else bool(role))
    return MachineState(
        instance_id=instance.instance_id,
        private_ip=instance.private_ip or _recorded_address(instance.instance_id, record),
        zone_id=instance.zone_id,
        role=role,
        node_pool=pool,
        status=instance.status,
        created=instance.created or record.created,
        instance_type=instance.type_id,
        image_id=instance.image_id,
        discovery=Discovery.LISTED if complete else Discovery.BY_ID,
    )


def _recorded_address(instance_id: str, record: ClusterRecord) -> str:
    """The address that the index has of a machine: ECS may show it without one, and its Node is named after
    it. Empty for a machine that has had none."""
    return next((each.private_ip for each in record.machines if each.instance_id == instance_id), "")


def _with_role(machine: MachineState, roles: Mapping[str, str]) -> MachineState:
    role = machine.role or roles.get(machine.instance_id, "")
    return machine.model_copy(update={"role": role})


def _completed(instance: Instance, record: ClusterRecord, roles: Mapping[str, str]) -> dict[str, str]:
    """Its tags, with those of the cluster and of its role where they are missing or empty."""
    role = roles.get(instance.instance_id, "")
    known = {**cluster_tags(record), **({names.TAG_ROLE: role} if role else {})}
    return {**known, **{key: value for key, value in instance.tags.items() if value}}
