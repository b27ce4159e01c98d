"""Plans a change to a running cluster, or a rollback, and stores the secret part of an accepted request."""

from collections.abc import Sequence
from dataclasses import asdict

from temporalio import activity

from activities.api.session import cluster_api
from activities.change.actions.manifests import plan_manifests
from activities.change.local_data import with_local_data
from activities.change.preflight.run import check_rollback, run_preflight
from activities.create.validation import require_size
from activities.machine.bootstrap import find_trusted_package
from activities.machine.etcd_members import read_members
from activities.machine.lookup import machines_in_service
from activities.machine.references import require_references
from activities.rotation.plan import plan_rotation_request
from activities.store.index import read_stored_objects
from activities.store.memory import read_memory
from activities.store.node_setups import add_setups
from activities.store.packages import read_package_index
from activities.store.records import read_record
from activities.store.secrets import read_bundle
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_catalogue import is_image_family
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.change.plan import ChangePlan, ChangeRequest, PlanTask
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.mistakes import require_no_new_mistakes
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.config.provider import Provider
from wdrip.models.observation.cluster import MachineState
from wdrip.models.package import PackageVersions
from wdrip.planning.change.differences import with_safe_defaults, with_value
from wdrip.planning.change.machines import (
    has_worker_of_other_version,
    list_outdated_masters,
    require_room_for_tags,
    require_used_setups,
    with_machines,
)
from wdrip.planning.change.plan import plan_request, require_well_formed, with_findings, with_plan_digest
from wdrip.planning.change.pod_network import LIST_POLICIES, begins_enforcing, warn_of_policies
from wdrip.planning.change.rollback import plan_finalize, plan_rollback, require_rollback
from wdrip.planning.create.safe_defaults import choose_package, describe_obstacles
from wdrip.planning.create.worker_count import require_no_workers
from wdrip.planning.etcd.quorum import has_quorum
from wdrip.store.backups import BackupStore
from wdrip.store.policy_change import warn_of_policy
from wdrip.store.second_copies import second_bucket


class ChangePlanning(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def plan_change(self, task: PlanTask) -> ChangePlan:
        """Return what the request would do. Raises InvalidInput if it cannot be planned."""
        clients, request = self._clients, task.request
        record = read_record(clients, task.cluster, fresh=True)
        require_well_formed(request)
        memory = read_memory(clients, task.cluster).memory
        in_service = machines_in_service(clients.ecs(record.provider), record)
        machines = [machine for machine in in_service if not memory.machine(machine.instance_id).held]
        if request.rotate:
            return with_plan_digest(
                plan_rotation_request(clients, record, request.rotate, in_service), record
            )
        if request.back or request.finalize:
            plan = plan_rollback_or_finalize(clients, record, request)
        else:
            plan = plan_manifests(clients, record, request, _plan_forward(clients, record, request, machines))
        objects = read_stored_objects(clients, record)
        plan = with_machines(plan, record, machines, memory, objects)
        plan = with_local_data(clients, record, plan, machines, memory, objects)
        return with_plan_digest(plan, record)

    @activity.defn(no_thread_cancel_exception=True)
    def store_setups(self, task: PlanTask) -> None:
        """Add the request's new set-ups to the cluster's secrets, before the record refers to them."""
        record = read_record(self._clients, task.cluster, fresh=True)
        desired = (task.request.config or record.config).node_setup
        add_setups(self._clients, record, desired, task.request.setup_reference)


def _require_setups(clients: Clients, record: ClusterRecord, desired: NodeSetup, *, has_upload: bool) -> None:
    """Raise InvalidInput if a set-up's content is unknown, or if a NodePool uses a removed set-up.

    has_upload: the request comes with new content, which `store_setups` checks later.
    """
    current = record.config.node_setup
    new_revisions = desired.revisions - current.revisions
    if new_revisions and not has_upload:
        desired.require_known(read_bundle(clients, record).setups)
    removed_names = current.named.keys() - desired.named.keys()
    if removed_names:
        require_used_setups(current, desired, read_stored_objects(clients, record))


def _plan_forward(
    clients: Clients, record: ClusterRecord, request: ChangeRequest, machines: Sequence[MachineState]
) -> ChangePlan:
    """Validate and plan an upgrade or a new configuration, and add the findings of the preflight checks."""
    provider, bucket = clients.provider(record.provider), clients.bucket(record.provider)
    packages = read_package_index(bucket).packages
    notes: list[str] = []
    if (config := request.config) is not None:
        _require_valid_config(clients, provider, record, config, has_upload=bool(request.setup_reference))
        image, notes = _resolve_image(
            clients.ecs(record.provider), record.config.iaas.image, config.iaas.image
        )
        request = with_value(request, "config.iaas.image", image)
    elif request.safe_defaults:
        package = choose_package(record, packages)
        request = request.model_copy(update={"config": with_safe_defaults(record.config, package)})
        notes = list(describe_obstacles(record.config, package))
    plan = plan_request(
        record,
        request,
        packages,
        provider.version_policy,
        find_software=lambda: find_trusted_package(clients, record),
        has_outdated_masters=bool(list_outdated_masters(record, machines)),
        has_outdated_workers=has_worker_of_other_version(record, machines),
    )
    warnings = warn_of_policy(bucket, record, (plan.config or record.config).backup, clock.now())
    if request.config and begins_enforcing(record.config, request.config):
        warnings = [*warnings, *_warn_of_network_policies(clients, record)]
    plan = plan.model_copy(update={"warnings": [*warnings, *plan.warnings], "notes": [*plan.notes, *notes]})
    if not plan.stages:
        return plan
    if config is not None and config.iaas.tags.keys() - record.config.iaas.tags.keys():
        require_room_for_tags(config.iaas.tags, read_stored_objects(clients, record))
    if any(stage.kind.replaces_machines for stage in plan.stages):
        notes = require_references(
            clients.ecs(record.provider), (config or record.config).iaas, record.vpc_id
        )
        plan = plan.model_copy(update={"notes": [*plan.notes, *notes]})
    return with_findings(plan, run_preflight(clients, record, plan.stages), request.ignored_checks)


def _warn_of_network_policies(clients: Clients, record: ClusterRecord) -> list[str]:
    try:
        with cluster_api(clients, record) as api:
            return warn_of_policies(api.list_network_policies())
    except WdripError as error:
        return [f"cannot tell which NetworkPolicies begin to block traffic ({error}); run `{LIST_POLICIES}`"]


def _require_valid_config(
    clients: Clients, provider: Provider, record: ClusterRecord, config: ClusterConfig, *, has_upload: bool
) -> None:
    """Raise InvalidInput for a problem with the configuration's size, values, set-ups or second bucket."""
    require_size(config)
    require_no_new_mistakes(config, record.config)
    if config.iaas.worker_count != record.config.iaas.worker_count:
        require_no_workers(config)
    _require_setups(clients, record, config.node_setup, has_upload=has_upload)
    if target := config.backup.copy_to:
        second_bucket(provider, target.bucket, target.region)  # Raises if it is the primary bucket.


def _resolve_image(ecs: EcsClient, current_id: str, requested: str) -> tuple[str, list[str]]:
    """Resolve `iaas.image` to an image id, and return it with notes for the user.

    If the current image belongs to the requested family, it stays in use, which avoids a rollout.
    """
    if requested == current_id or not is_image_family(requested):
        return requested, []
    current, newest = ecs.image(current_id), ecs.image(requested)
    if newest is None:
        raise InvalidInput(
            "iaas.image", f"the region has no image of the family {requested}", f"write {current_id}"
        )
    if current is None or current.family != requested or newest.image_id == current_id:
        return newest.image_id, []
    return current_id, [f"{requested} has a newer image; to use it, set iaas.image to {newest.image_id}"]


def plan_rollback_or_finalize(clients: Clients, record: ClusterRecord, request: ChangeRequest) -> ChangePlan:
    """Plan a request with `back` or `finalize`. Raises InvalidInput if it cannot be carried out."""
    ecs, bucket = clients.ecs(record.provider), clients.bucket(record.provider)
    if request.finalize:
        return plan_finalize(record, machines_in_service(ecs, record))
    package = require_rollback(record).old.software
    # If the package was deleted, machines install the latest upload with the same name.
    uploads = [entry for entry in read_package_index(bucket).packages if entry.name == package.name]
    usable = [entry for entry in (package, *uploads) if entry.versions == package.versions]
    if not any(bucket.head(entry.key) for entry in usable):
        problem = f"oss://{bucket.name}/{package.key} was deleted"
        raise InvalidInput("--back", problem, _suggest_upload(package.versions))
    machines = machines_in_service(ecs, record)
    members = read_members(ecs, machines)
    if members is None or not has_quorum(members):
        state = "cannot be read" if members is None else "has no quorum"
        raise InvalidInput(
            "--back",
            f"etcd of {record.name} {state}, so no machine can be replaced",
            f"see `wdrip status {record.name}`; if the quorum is lost for good, "
            f"`wdrip recover {record.name}` shows what a recovery loses, and asks first",
        )
    plan = plan_rollback(record, machines, members, BackupStore(bucket, record.name).index(), clock.now())
    return with_findings(plan, check_rollback(clients, record, plan), request.ignored_checks)


def _suggest_upload(versions: PackageVersions) -> str:
    """Say how to get a deleted package back. A rollback needs the same version of every component."""
    # Imported here, because it loads all code that builds packages, which a worker otherwise never needs.
    from wdrip.package.versions import COMPANIONS, minor_of

    bundled = COMPANIONS.get(minor_of(versions.kubernetes))
    if bundled and versions == PackageVersions(kubernetes=versions.kubernetes, **asdict(bundled)):
        return f"upload it again with `wdrip build --kubernetes {versions.kubernetes} --upload`"
    return (
        "restore that object from the bucket's previous versions, or upload the package with the version of "
        "wdrip that built it; this version would build it with other components"
    )
