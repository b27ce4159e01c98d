"""Installs the first objects of a new cluster: wdrip's CRDs, its default objects and the user's manifests."""

from temporalio import activity

from activities.api.session import await_node, cluster_api
from activities.create.manifests import apply_changed, read_upload
from activities.support.clients import ActivityGroup
from activities.support.waiting import Pending, wait_for
from activities.tasks import ManifestsTask, NodeTask
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError
from wdrip.models.api import definitions, resources
from wdrip.models.change_state.manifests import Inventory
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest
from wdrip.planning.change.manifests import index_objects


class Kubernetes(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def await_node_ready(self, task: NodeTask) -> None:
        """Wait until the machine's Node is Ready, as a user sees it through the load balancer."""
        with cluster_api(self._clients, task.record) as api:
            await_node(api, task.machine.node_name)

    @activity.defn(no_thread_cancel_exception=True)
    def create_default_objects(self, record: ClusterRecord) -> None:
        """Install the CRDs, and create the default MasterSet and NodePool unless they exist."""
        with cluster_api(self._clients, record) as api:
            install_crds(api)
            api.create_if_missing("mastersets", resources.master_set())
            api.create_if_missing("nodepools", resources.default_node_pool())


def install_crds(api: ClusterApi) -> None:
    """Create or update the MasterSet and NodePool CRDs, and wait until they are served."""
    crds = (definitions.master_set_crd(), definitions.node_pool_crd())
    for crd in crds:
        api.apply_crd(crd)

    def check_established() -> bool | Pending:
        crd_names = [crd["metadata"]["name"] for crd in crds]
        missing = [name for name in crd_names if not api.is_established(name)]
        return not missing or Pending(seen=f"not served yet: {', '.join(missing)}")

    wait_for("MasterSet and NodePool to be served", check_established, "check the API server's log")


class Manifests(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def apply_manifests(self, task: ManifestsTask) -> list[str]:
        """Apply every object that the API server accepts, and return messages on the others.

        Raises PermanentError if the uploaded manifests are gone from the bucket.
        """
        uploaded = read_upload(self._clients, task.record, task.reference)
        if uploaded is None:
            raise PermanentError("the uploaded manifests are gone from the bucket; create the cluster again")
        inline = [Manifest(file="the request", content=content) for content in task.objects]
        with cluster_api(self._clients, task.record) as api:
            return apply_changed(api, index_objects(uploaded + inline), Inventory())
