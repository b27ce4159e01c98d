"""The sizes of a recovered cluster: those last requested are written before anything acts on the restored
ones."""

from collections import Counter

from temporalio import activity

from activities.api.admission import fail_on_refusal
from activities.api.session import cluster_api
from activities.create.objects import install_crds
from activities.healing.crds import await_crds, release_pool
from activities.machine.lookup import cluster_tags
from activities.observation.workload import read_crds
from activities.store.index import read_stored_objects
from activities.store.records import read_record
from activities.support.clients import Clients
from activities.tasks import SizesTask
from wdrip import names
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import WdripError
from wdrip.models.api.resources import restored_manifest
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.recovery.sizes import SizeChanges, plan_sizes


class RecoverySizes:
    """Writes them."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def write_sizes(self, task: SizesTask) -> tuple[str, ...]:
        """Write the last requested sizes of masters and workers over those of the backup; returns what a
        person should know about it. Repeated, it changes nothing more."""
        record = read_record(self._clients, task.cluster)
        kept = read_stored_objects(self._clients, record)
        machines = self._workers(record)
        with fail_on_refusal(), cluster_api(self._clients, record) as api:
            # One that was being deleted at the backup would lose everything that is written.
            await_crds(api, kept and kept.completed(_only_restored(api, kept)))
            _define_unless_refused(api)
            changes = plan_sizes(
                api.master_set(), api.node_pools(), kept, machines, task.masters, in_place=task.in_place
            )
            _write(api, changes)
        return changes.notes

    def _workers(self, record: ClusterRecord) -> dict[str, int]:
        """How many workers there are, or were before they were set aside, by pool."""
        instances = self._clients.ecs(record.provider).instances(tags=cluster_tags(record))
        roles = [
            (each.tags.get(names.TAG_FORMER_ROLE) or each.tags.get(names.TAG_ROLE), each)
            for each in instances
        ]
        pools = (each.tags.get(names.TAG_NODE_POOL, "") for role, each in roles if role == names.ROLE_WORKER)
        return dict(Counter(pool for pool in pools if pool))


def _define_unless_refused(api: ClusterApi) -> None:
    """The restored definitions serve as well. Without sizes no machine is added, and the webhook that refuses
    may be waiting for one."""
    try:
        install_crds(api)
    except WdripError as error:
        if not extract_refusal(error) or not all(definition.is_usable for definition in read_crds(api)):
            raise


def _only_restored(api: ClusterApi, kept: StoredObjects) -> list[StoredObject]:
    """The NodePools that the backup has and that do not exist now."""
    return [StoredObject.of(each) for each in api.node_pools() if kept.pool(each["metadata"]["name"]) is None]


def _write(api: ClusterApi, changes: SizeChanges) -> None:
    if changes.master_set is not None:
        api.create_if_missing("mastersets", restored_manifest("MasterSet", changes.master_set))
    if changes.replicas is not None:
        api.set_replicas(changes.replicas)
    for name in changes.released:
        release_pool(api, name)
    for name, spec in changes.changed:
        api.change_node_pool(name, {"spec": spec})
    for pool in changes.made:
        api.create_if_missing("nodepools", restored_manifest("NodePool", pool))
    for name in changes.deleted:
        api.delete_node_pool(name)
