"""Finding a cluster's machines by tags or id, and waiting for their state."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from time import monotonic

from activities.support import clock
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.errors import PermanentError, TemporaryError, UnresponsiveError, WdripError
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.models.observation.cluster import Discovery, MachineState, RetiredMachine
from wdrip.planning.facts.machine_inventory import LookupResult
from wdrip.planning.facts.system_events import DEBT
from wdrip.planning.workloads.consent import is_consent_tag

STOPPED_SECONDS = 60
"""How long a machine that was started may still be shown as stopped."""

_CHECK_CONSOLE = "check the machine in the ECS console"
_NO_RESPONSE = Pending(seen="no response yet", unresponsive=True)


def cluster_tags(record: ClusterRecord) -> dict[str, str]:
    return {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}


def listed_machines(ecs: EcsClient, record: ClusterRecord) -> tuple[MachineState, ...]:
    """Return the machines with the cluster's tags, except those that a recovery builds or has retired."""
    return list_by_tags(ecs, record).found


def list_by_tags(ecs: EcsClient, record: ClusterRecord) -> LookupResult:
    """Return all machines with the cluster's tags, in service or not."""
    return _classify(ecs.instances(tags=cluster_tags(record)), record)


def find_retired(
    ecs: EcsClient, record: ClusterRecord, instance_ids: Sequence[str]
) -> tuple[RetiredMachine, ...]:
    """Return the cluster's retired machines among these instance ids."""
    return _classify(ecs.instances(ids=instance_ids), record).retired


def look_up(ecs: EcsClient, record: ClusterRecord, instance_ids: Sequence[str]) -> LookupResult:
    """Look up machines by id, whatever their tags. A failure is returned, not raised."""
    if not instance_ids:
        return LookupResult()
    try:
        instances = ecs.instances(ids=instance_ids)
    except WdripError as error:
        return LookupResult(failed=dict.fromkeys(instance_ids, str(error)))
    return _classify(instances, record)


def list_instances(ecs: EcsClient, record: ClusterRecord) -> list[Instance]:
    """Return every instance with the cluster's tags, plus those in the record that have lost their tags.
    Missing tags are filled in from the record."""
    tagged = ecs.instances(tags=cluster_tags(record))
    roles = {machine.instance_id: machine.role for machine in record.machines}
    untagged = ecs.instances(ids=sorted(roles.keys() - {machine.instance_id for machine in tagged}))
    ours = [*tagged, *(instance for instance in untagged if _may_be_ours(instance, record))]
    return [replace(instance, tags=_fill_in_tags(instance, record, roles)) for instance in ours]


def machines_in_service(ecs: EcsClient, record: ClusterRecord) -> tuple[MachineState, ...]:
    """Return the cluster's active machines, including recorded machines that have lost their tags."""
    listed = listed_machines(ecs, record)
    known = {machine.instance_id for machine in listed}
    missing = [machine for machine in record.machines if machine.instance_id not in known]
    roles = {machine.instance_id: machine.role for machine in missing}
    untagged = _select_in_service(ecs.instances(ids=list(roles)), record)
    return (*listed, *(_with_role(machine, roles) for machine in untagged))


def find_machine(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> MachineState | None:
    """Return the cluster's machine with this id, even without tags; None if it is gone, retired, or belongs
    to another cluster."""
    roles = {machine.instance_id: machine.role for machine in record.machines}
    machines = _select_in_service(ecs.instances(ids=[instance_id]), record)
    return next((_with_role(machine, roles) for machine in machines), None)


def to_machine_record(instance: Instance, role: str) -> MachineRecord:
    return MachineRecord(
        instance_id=instance.instance_id,
        private_ip=instance.private_ip,
        zone_id=instance.zone_id,
        role=role,
        data_disks=instance.data_disks,
    )


def require_machine(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> MachineRecord:
    """Return the cluster's machine with this id. Raises PermanentError if it is gone or has no address."""
    machine = find_machine(ecs, record, instance_id)
    if machine is None or not machine.private_ip:
        raise PermanentError(f"machine {instance_id} is gone or has no address")
    return machine.record


def await_running(ecs: EcsClient, instance_id: str) -> Instance:
    """Wait until the machine runs, has its address, and its Cloud Assistant accepts commands.

    Raises PermanentError when it stays stopped.
    """
    instance = _await_up(ecs, instance_id)

    def responds() -> bool | Pending:
        return ecs.assistant_ready(instance_id) or _NO_RESPONSE

    wait_for(f"the Cloud Assistant of {instance_id}", responds, _CHECK_CONSOLE)
    return instance


def responds_after_boot(ecs: EcsClient, instance_id: str, seconds: float) -> bool:
    """Wait until the machine runs; return whether its Cloud Assistant is ready within `seconds` after that.

    Call it right after the reboot was requested. Raises PermanentError if it stays stopped.
    """
    # After a forced reboot, ECS may go on showing the machine as running and its assistant as connected.
    old_heartbeat = ecs.assistant_heartbeat(instance_id)
    _await_up(ecs, instance_id)
    running_since = monotonic()

    def responds() -> bool | Pending:
        is_ready = ecs.assistant_ready(instance_id)
        if is_ready and (old_heartbeat is None or ecs.assistant_heartbeat(instance_id) != old_heartbeat):
            return True
        return False if monotonic() - running_since > seconds else _NO_RESPONSE

    return wait_for(f"the Cloud Assistant of {instance_id}", responds, _CHECK_CONSOLE)


def start_when_possible(ecs: EcsClient, instance_id: str) -> None:
    """Start a stopped machine. ECS rejects that for a while after it has accepted a new system disk."""

    def start() -> bool | Pending:
        instance = ecs.instance(instance_id)
        if instance is None or instance.status not in ("Starting", "Running"):
            try:
                ecs.start_instance(instance_id)
            except TemporaryError as error:
                return Pending.after(error)
        return True

    wait_for(f"{instance_id} to accept a start", start, _CHECK_CONSOLE)


def _await_up(ecs: EcsClient, instance_id: str) -> Instance:
    """Wait until the machine runs and has its address. Raises PermanentError when it stays stopped."""
    started = monotonic()

    def is_running() -> Instance | Pending:
        instance = ecs.instance(instance_id)
        if instance is None:
            return Pending(seen="not listed yet")
        if instance.status == "Stopped" and monotonic() - started > STOPPED_SECONDS:
            raise UnresponsiveError(f"machine {instance_id} is still stopped; {_CHECK_CONSOLE}")
        if instance.status != "Running" or not instance.private_ip:
            return Pending(seen=instance.status, unresponsive=instance.status != "Running")
        return instance

    return wait_for(f"{instance_id} to run", is_running, _CHECK_CONSOLE)


def await_status(ecs: EcsClient, instance_id: str, status: str) -> None:
    """Wait until ECS reports this status of the machine. Raises PermanentError when it is gone."""

    def has_status() -> bool | Pending:
        instance = ecs.instance(instance_id)
        if instance is None:
            raise PermanentError(f"machine {instance_id} is gone")
        return instance.status == status or Pending(seen=instance.status)

    wait_for(f"{instance_id} to be {status}", has_status, _CHECK_CONSOLE)


def delete_and_await(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> None:
    """Delete one of the cluster's machines and wait until it is gone. Succeeds if it is already gone.

    Raises PermanentError unless the machine's own tags show that it belongs to the cluster.
    """
    requested = False

    def is_gone() -> bool | Pending:
        nonlocal requested
        machine = find_machine(ecs, record, instance_id)
        if machine is None:
            return True
        # Before the first request to delete it, its tags must prove that it is this cluster's.
        if not (machine.is_confirmed or requested):
            raise PermanentError(f"machine {instance_id} has lost its tags, so it was not deleted")
        ecs.delete_instance(instance_id)
        requested = True
        return Pending(seen=machine.status)

    wait_for(f"{instance_id} to be gone", is_gone, "delete it in the ECS console")


def is_in_cluster_network(instance: Instance, record: ClusterRecord) -> bool:
    """True if the instance is in the cluster's own VPC or, in a user's VPC, in wdrip's security group."""
    if record.config.iaas.vpc is not None:
        return record.security_group_id in instance.security_group_ids
    return instance.vpc_id == record.vpc_id


def _may_be_ours(instance: Instance, record: ClusterRecord) -> bool:
    """True if a recorded machine that lacks tags may belong to this cluster."""
    if instance.tags.get(names.TAG_CLUSTER_UID):
        return not _is_foreign(instance, record)
    # The record also lists machines that a user joined as Nodes. In a VPC that wdrip did not create, they
    # may belong to anyone, so require the cluster's security group.
    return record.config.iaas.vpc is None or is_in_cluster_network(instance, record)


def _is_foreign(instance: Instance, record: ClusterRecord) -> bool:
    """True if the instance is tagged with another cluster's UID. A name or a missing UID proves nothing."""
    return instance.tags.get(names.TAG_CLUSTER_UID, "") not in ("", record.uid)


def _classify(instances: Sequence[Instance], record: ClusterRecord) -> LookupResult:
    """Sort instances into those in service and all others, and list the cluster's retired machines."""
    return LookupResult(
        found=_select_in_service(instances, record),
        foreign=frozenset(
            instance.instance_id for instance in instances if not _is_in_service(instance, record)
        ),
        retired=tuple(
            RetiredMachine(
                instance_id=instance.instance_id,
                node_name=instance.private_ip and names.node_name(instance.private_ip, instance.instance_id),
                hold=instance.tags.get(names.TAG_HELD, ""),
                subscribed_until=_subscribed_until(instance),
                delete_local_volumes=_has_consent_tag(instance, record),
            )
            for instance in instances
            if instance.tags.get(names.TAG_ROLE) == names.ROLE_RETIRED and not _is_foreign(instance, record)
        ),
    )


def _select_in_service(instances: Sequence[Instance], record: ClusterRecord) -> tuple[MachineState, ...]:
    return tuple(
        to_machine_state(instance, record) for instance in instances if _is_in_service(instance, record)
    )


def _is_in_service(instance: Instance, record: ClusterRecord) -> bool:
    """True unless the instance is retired, is still being built by a recovery, or is another cluster's."""
    in_recovery = instance.tags.get(names.TAG_ROLE) in (names.ROLE_COMING, names.ROLE_RETIRED)
    return not in_recovery and not _is_foreign(instance, record)


def _role(instance: Instance) -> str:
    """Return master or worker, according to the tag; empty if that is missing or has another value."""
    role = instance.tags.get(names.TAG_ROLE, "")
    return role if role in (names.ROLE_MASTER, names.ROLE_WORKER) else ""


def to_machine_state(instance: Instance, record: ClusterRecord) -> MachineState:
    """Describe one of the cluster's instances. Its role is empty unless it is a master or a worker node."""
    tags = instance.tags
    role, pool = _role(instance), tags.get(names.TAG_NODE_POOL, "")
    has_role_tags = bool(pool) if role == names.ROLE_WORKER else bool(role)
    has_all_tags = has_role_tags and cluster_tags(record).items() <= tags.items()
    # The lock of an expired subscription is no sign of an account in debt, and must not stop healing.
    has_expired = instance.charge_type == "PrePaid" and not instance.is_subscribed(clock.now())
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
        data_disks=instance.data_disks,
        lock="" if has_expired and instance.lock == DEBT else instance.lock,
        spot=instance.spot,
        spot_strategy=instance.spot_strategy,
        subscribed_until=_subscribed_until(instance),
        delete_local_volumes=_has_consent_tag(instance, record),
        spec=tags.get(names.TAG_SPEC, ""),
        discovery=Discovery.LISTED if has_all_tags else Discovery.BY_ID,
    )


def _has_consent_tag(instance: Instance, record: ClusterRecord) -> bool:
    return is_consent_tag(instance.tags.get(names.TAG_DELETE_LOCAL_VOLUMES, ""), record.change)


def _subscribed_until(instance: Instance) -> datetime | None:
    return instance.expires if instance.is_subscribed(clock.now()) else None


def _recorded_address(instance_id: str, record: ClusterRecord) -> str:
    """Return the machine's recorded address, or "". The Node's name needs it, and ECS sometimes omits it."""
    return next((machine.private_ip for machine in record.machines if machine.instance_id == instance_id), "")


def _with_role(machine: MachineState, roles: Mapping[str, str]) -> MachineState:
    """Fill in the recorded role if the machine has lost its role tag. roles: by instance id."""
    role = machine.role or roles.get(machine.instance_id, "")
    return machine.model_copy(update={"role": role})


def _fill_in_tags(instance: Instance, record: ClusterRecord, roles: Mapping[str, str]) -> dict[str, str]:
    """Return the instance's tags, with missing or empty cluster and role tags filled in."""
    expected = cluster_tags(record)
    if role := roles.get(instance.instance_id):
        expected[names.TAG_ROLE] = role
    missing = {key: value for key, value in expected.items() if not instance.tags.get(key)}
    return {**instance.tags, **missing}
