"""The cluster's own API, reached through its public endpoint."""

from temporalio import activity

from activities.api.session import await_node, cluster_api
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from activities.tasks import NodeTask
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.api import resources
from wdrip.models.cluster.record import ClusterRecord


class Kubernetes:
    """Reads the cluster's nodes and defines wdrip's own kinds in it."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def await_node_ready(self, task: NodeTask) -> None:
        """Wait until the machine's Node is Ready, seen through the public endpoint as a person will."""
        with cluster_api(self._clients, task.record) as api:
            await_node(api, task.machine.node_name)

    @activity.defn(name="define_objects", no_thread_cancel_exception=True)
    def create_default_objects(self, record: ClusterRecord) -> None:
        """Define MasterSet and NodePool and create the default objects; a person's changes stay."""
        with cluster_api(self._clients, record) as api:
            install_crds(api)
            api.create_if_missing("mastersets", resources.master_set())
            api.create_if_missing("nodepools", resources.default_node_pool())


def install_crds(api: ClusterApi) -> None:
    """Define MasterSet and NodePool, or update their definitions to this version; wait until they are
    served."""
    definitions = (resources.master_set_crd(), resources.node_pool_crd())
    for definition in definitions:
        api.apply_crd(definition)

    def established() -> bool | Pending:
        missing = [name for each in definitions if not api.is_established(name := each["metadata"]["name"])]
        return not missing or Pending(seen=f"not served yet: {', '.join(missing)}")

    wait_for("MasterSet and NodePool to be served", established, "check the API server's log")
