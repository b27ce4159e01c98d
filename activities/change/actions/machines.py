"""The stages that change the ROS stack and the running machines in place."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine import bootstrap
from activities.machine.lookup import cluster_tags, find_machine, machines_in_service
from activities.store.index import reject_former_owner
from activities.store.memory import read_memory
from activities.support.clients import Clients
from activities.support.load_balancer import update_stack
from activities.support.parallel import run_parallel
from activities.support.waiting import raise_if_cancelled
from activities.tasks import NodeTask
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.errors import CredentialsError, NotFoundError, ThrottledError
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.infrastructure.template import stack_template
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.transitions import list_former_records
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.package import PackageEntry
from wdrip.nodes.operations import configure_pod_network
from wdrip.nodes.registries import configure_registries, ignores_registries

PARALLEL_MACHINES = 20
TRIES = 2
"""Attempts for each unresponsive machine. A retry of the whole stage would not report which one failed."""


def load_images(clients: Clients, record: ClusterRecord) -> list[str]:
    """Load the images of the optional add-ons on every machine, and the stage's package's on worker nodes.

    The masters are replaced next. If one remains, `UpdateAddons` gives it the images before it needs them.
    """
    stage = record.change.stage if record.change else None
    return distribute_images(clients, record, stage.package if stage else None, workers_only=True)


def distribute_images(
    clients: Clients, record: ClusterRecord, package: PackageEntry | None, *, workers_only: bool = False
) -> list[str]:
    """Load the images of the optional add-ons, and of this package's add-ons, on every machine.

    workers_only: the masters do not get this package's images.
    """
    trusted_package = bootstrap.find_trusted_package(clients, record, package) if package else None
    addons = bootstrap.find_trusted_addons(clients, record)

    def load(task: NodeTask) -> None:
        if trusted_package is not None and (task.machine.role == names.ROLE_WORKER or not workers_only):
            bootstrap.load_images(clients, task, trusted_package)
        bootstrap.install_addons(clients, task, addons)

    return run_on_machines(clients, record, "the add-on images", load)


def distribute_policy_image(clients: Clients, record: ClusterRecord) -> list[str]:
    """Load the image that enforces NetworkPolicies on every machine whose own package lacked it."""
    if (package := bootstrap.find_policy_package(clients, record)) is None:
        return []
    load = partial(bootstrap.load_policy_image, clients, package=package)
    return run_on_machines(clients, record, "the image of network-policy", load)


def configure_machines(clients: Clients, record: ClusterRecord) -> list[str]:
    """Give every machine the registry settings, and `network.blockMetadata` if the change has altered it."""
    former, network = [state.config for state in list_former_records(record)], record.config.network
    old_registries = [registry for config in former for registry in config.runtime.registries]
    switches = any(bool(config.network.block_metadata) != bool(network.block_metadata) for config in former)
    operation = configure_registries(record.config.runtime.registries, old_registries)
    has_registries = bool(old_registries or record.config.runtime.registries)
    outdated_ids: list[str] = []

    def configure(task: NodeTask) -> None:
        if has_registries and ignores_registries(bootstrap.run(clients, task, operation)):
            outdated_ids.append(task.machine.instance_id)
        if switches:
            name, cidr = task.machine.node_name, str(network.podcidr)
            switch = configure_pod_network(name, cidr, block_metadata=network.block_metadata)
            bootstrap.run(clients, task, switch)

    what = "the new settings" if switches else "the registry settings"
    notes = run_on_machines(clients, record, what, configure)
    if listed := abbreviate_list(sorted(outdated_ids)):
        notes.append(f"machines of wdrip 0.3.0 ignore registry settings until replaced: {listed}")
    return notes


def run_on_machines(
    clients: Clients, record: ClusterRecord, what: str, call: Callable[[NodeTask], object]
) -> list[str]:
    """Run `call` for every machine that has joined. Other machines get the same update when they join.

    `what` names that update in messages. Returns notes about unmanaged Nodes and held machines that failed.
    If any other machine fails, raises PermanentError after all machines have been tried.
    """
    ecs = clients.ecs(record.provider)
    with cluster_api(clients, record) as api:
        node_names = {node["metadata"]["name"] for node in api.list_node_summaries()}
    machines = [
        machine
        for machine in machines_in_service(ecs, record)
        if machine.record.node_name in node_names and not machine.is_reclaimed
    ]
    held_ids = read_memory(clients, record.key).memory.held

    def run_on(machine: MachineState) -> str:
        # A held machine is tried too, because a user may still repair it.
        tries = 1 if machine.instance_id in held_ids else TRIES
        problem = _try_on_machine(call, record, machine, tries)
        # A failure does not count if the machine has been deleted meanwhile.
        if problem is None or not find_machine(ecs, record, machine.instance_id):
            return ""
        return f"{machine.instance_id}: {problem}"

    calls = [partial(run_on, machine) for machine in machines]
    results = zip(machines, run_parallel(calls, PARALLEL_MACHINES), strict=True)
    failures = {machine.instance_id: problem for machine, problem in results if problem}
    if problems := [problem for instance_id, problem in failures.items() if instance_id not in held_ids]:
        listed = abbreviate_list(problems)
        raise PermanentError(f"{len(problems)} of {len(machines)} machines did not get {what}: {listed}")
    notes = [f"held machines did not get {what}: {abbreviate_list(sorted(failures))}"] if failures else []
    if unmanaged := sorted(node_names - {machine.record.node_name for machine in machines}):
        notes.append(f"Nodes that wdrip does not manage did not get {what}: {abbreviate_list(unmanaged)}")
    return notes


def _try_on_machine(
    call: Callable[[NodeTask], object], record: ClusterRecord, machine: MachineState, tries: int
) -> str | None:
    """Run `call`, and retry after a temporary error. Return the last problem, or None on success."""
    if machine.status != "Running":
        return f"it is {machine.status}"
    problem = None
    for _ in range(tries):
        raise_if_cancelled()
        try:
            call(NodeTask(record=record, machine=machine.record))
        except (ThrottledError, CredentialsError):
            # These affect every machine, so they are not reported as a problem of this one.
            raise
        except TemporaryError as error:
            problem = str(error)
        except WdripError as error:
            return str(error)
        else:
            return None
    return problem


def update_cluster_stack(clients: Clients, record: ClusterRecord) -> list[str]:
    """Update the ROS stack, keeping its backends. `ChangeAllowList` must have tested a new allow-list."""
    reject_former_owner(clients.bucket(record.provider), record)
    info = activity.info()
    template = stack_template(record.config, first_zones=record.first_zones)
    attempt_id = f"change/{info.workflow_run_id}/{info.activity_id}"
    old_config = (record.change.origin.config if record.change else None) or record.config
    former_tags = old_config.iaas.tags if old_config.iaas.tags != record.config.iaas.tags else None
    if former_tags is not None:
        _retag_machines(clients.ecs(record.provider), record, former_tags)
    update_stack(clients.ros(record.provider), record, template, {}, attempt_id, former_tags=former_tags)
    return []


def _retag_machines(ecs: EcsClient, record: ClusterRecord, former: Mapping[str, str]) -> None:
    """Replace the former `iaas.tags` with the record's on every machine and its disks."""
    tags = record.config.iaas.tags
    removed = sorted(former.keys() - tags.keys())
    for machine in ecs.instances(tags=cluster_tags(record)):
        # The machine is tagged after its disks, so a retry can skip it.
        is_retagged = tags.items() <= machine.tags.items() and machine.tags.keys().isdisjoint(removed)
        if is_retagged:
            continue
        raise_if_cancelled()
        # The machine may have been deleted meanwhile.
        with suppress(NotFoundError):
            disk_ids = [disk.disk_id for disk in ecs.own_disks(machine.instance_id)]
            ecs.change_tags("disk", disk_ids, tags, removed)
            ecs.change_tags("instance", [machine.instance_id], tags, removed)
