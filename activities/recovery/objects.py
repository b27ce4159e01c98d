"""Updates the restored objects of a recovered cluster: its sizes, and the images of its add-ons."""

from collections import Counter

from temporalio import activity

from activities.api.admission import fail_on_refusal
from activities.api.session import cluster_api
from activities.create.objects import install_crds
from activities.healing.crds import await_crds, release_pool
from activities.machine.bootstrap import image_repository
from activities.machine.lookup import cluster_tags
from activities.observation.own_objects import read_crds
from activities.recovery.offers import read_backup_record
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.index import read_stored_objects
from activities.store.packages import read_package_index
from activities.store.records import read_record
from activities.support.clients import ActivityGroup
from activities.tasks import SizesTask
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import WdripError
from wdrip.models.api.resources import restored_manifest
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.create.addons import DNS, PROXY, replace_images
from wdrip.planning.recovery.sizes import SizeChanges, plan_sizes
from wdrip.store.keys.package_hashes import list_hashes, read_trusted


class RecoveryAddons(ActivityGroup):
    @stage_activity
    def bind_addons(self, task: StageCall) -> tuple[str, ...]:
        """Replace images from the backup's package that this cluster's machines lack; return the changes.

        Everything else stays as users configured it.
        """
        source = read_backup_record(self._clients, task.record.provider, task.backup)
        packages = self._read_source_versions(task.record.provider, source)
        repositories = {image_repository(source.config), image_repository(task.record.config)}
        changed: list[str] = []
        with fail_on_refusal(), cluster_api(self._clients, task.record) as api:
            available = api.node_images(task.node.machine.node_name)
            for plural, name in (("daemonsets", PROXY), ("deployments", DNS)):
                workload = api.system_object(plural, name)
                if workload is None:
                    continue
                desired = containers = workload["spec"]["template"]["spec"]["containers"]
                for versions in packages:
                    desired = replace_images(desired, versions, repositories, available) or desired
                if desired != containers:
                    spec = {"template": {"spec": {"containers": desired}}}
                    api.change_system_object(plural, workload, {"spec": spec})
                    changed += [f"{name}: {container['image']}" for container in desired]
        return tuple(changed)

    def _read_source_versions(self, provider: str, source: ClusterRecord) -> list[dict[str, str]]:
        """Return the add-on image versions in each package of the source cluster (two during an upgrade). If
        the package was deleted, only the version of kube-proxy is known."""
        package = source.software
        if package is None:
            bucket = self._clients.bucket(provider)
            trusted = set(read_trusted(self._clients.provider(provider), bucket))
            named = (entry for entry in read_package_index(bucket).packages if entry.name == source.package)
            package = next((entry for entry in named if set(list_hashes(entry)) <= trusted), None)
        if package is None:
            return [{PROXY: (source.actual or source.asked).kubernetes}]
        all_versions = [entry.versions for entry in (package, source.worker_software) if entry]
        return [
            {PROXY: versions.kubernetes} | ({DNS: versions.coredns} if versions.coredns else {})
            for versions in all_versions
        ]


class RecoverySizes(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def write_sizes(self, task: SizesTask) -> tuple[str, ...]:
        """Overwrite the backup's sizes with the last requested ones. Return warnings for the user."""
        record = read_record(self._clients, task.cluster)
        stored = read_stored_objects(self._clients, record)
        machines = self._count_workers(record)
        with fail_on_refusal(), cluster_api(self._clients, record) as api:
            if task.is_current and _has_observed_crds(api, stored):
                # The restored sizes are the last requested ones. The copy lacks the requests that were made
                # during the recovery.
                _update_crds(api)
                return ()
            # If a CRD was terminating at the backup, wait until it is gone, or it would delete new objects.
            # To unblock that, `await_crds` removes wdrip's finalizer from the NodePools in `releasable`.
            releasable = stored.with_terminating(_list_backup_only_pools(api, stored)) if stored else None
            await_crds(api, releasable)
            _update_crds(api)
            changes = plan_sizes(
                api.master_set(), api.node_pools(), stored, machines, task.masters, in_place=task.in_place
            )
            _apply_size_changes(api, changes)
        return changes.notes

    def _count_workers(self, record: ClusterRecord) -> dict[str, int]:
        """Count the worker nodes by pool, including those that this recovery has stopped."""
        counts = Counter[str]()
        for instance in self._clients.ecs(record.provider).instances(tags=cluster_tags(record)):
            role = instance.tags.get(names.TAG_FORMER_ROLE) or instance.tags.get(names.TAG_ROLE)
            if role == names.ROLE_WORKER and (pool := instance.tags.get(names.TAG_NODE_POOL)):
                counts[pool] += 1
        return dict(counts)


def _has_observed_crds(api: ClusterApi, stored: StoredObjects | None) -> bool:
    """False if a CRD was deleted with its objects, which only the stored copy can bring back."""
    observed = stored.definitions if stored else {}
    return all(crd.is_usable and crd.uid == observed.get(crd.name, crd.uid) for crd in read_crds(api))


def _update_crds(api: ClusterApi) -> None:
    """Update the CRDs, but tolerate a rejection by admission if the restored CRDs work.

    Failing could deadlock: the rejecting webhook may need a new machine, and none is added until
    `write_sizes` has succeeded.
    """
    try:
        install_crds(api)
    except WdripError as error:
        if not extract_refusal(error) or not all(crd.is_usable for crd in read_crds(api)):
            raise


def _list_backup_only_pools(api: ClusterApi, stored: StoredObjects) -> list[StoredObject]:
    """List the NodePools that are in the backup but not among the last known objects."""
    pools = (pool for pool in api.node_pools() if stored.pool(pool["metadata"]["name"]) is None)
    return [StoredObject.of(pool) for pool in pools]


def _apply_size_changes(api: ClusterApi, changes: SizeChanges) -> None:
    if changes.master_set is not None:
        api.create_if_missing("mastersets", restored_manifest("MasterSet", changes.master_set))
    if changes.replicas is not None:
        api.set_replicas(changes.replicas)
    for name in changes.released:
        release_pool(api, name)
    for name, spec in changes.changed:
        api.change_node_pool(name, {"spec": spec})
    for pool in changes.created:
        api.create_if_missing("nodepools", restored_manifest("NodePool", pool))
    for name in changes.deleted:
        api.delete_node_pool(name)
