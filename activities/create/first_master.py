"""From a running machine to a control plane of one: everything through Cloud Assistant."""

from temporalio import activity

from activities.machine import bootstrap
from activities.machine.run_command import describe_failure
from activities.support.clients import Clients
from activities.tasks import HandoverTask, InitTask, NodeTask
from wdrip import names
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes import operations
from wdrip.nodes.kubeadm import KubeadmInput, NodeIdentity, init_config
from wdrip.nodes.operations import NodeOperation


class Bootstrap:
    """Carries out operations on a cluster's machines. Each is idempotent on the machine itself.

    All raise PermanentError with the last words of the operation's log when it failed.
    """

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def prepare_identity(self, task: NodeTask) -> str:
        """The machine's certificate (PEM), of a key that never leaves it."""
        return bootstrap.prepare_identity(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def install_package(self, task: NodeTask) -> None:
        """Fetch, verify and install the cluster's software package."""
        bootstrap.install_package(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def hand_over_secrets(self, task: HandoverTask) -> None:
        """Put the cluster's keys on the machine, encrypted on the way to the machine's own key."""
        bootstrap.hand_over_secrets(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def start_first_etcd(self, task: NodeTask) -> None:
        """Start etcd with TLS as a cluster of one and wait until it is healthy."""
        ip = task.machine.private_ip
        self._run(task, operations.start_first_etcd(task.machine.node_name, ip, task.record.uid))

    @activity.defn(no_thread_cancel_exception=True)
    def init_control_plane(self, task: InitTask) -> str | None:
        """`kubeadm init`, until the API server is healthy. Returns nothing; 0.3.0 returned a text."""
        endpoint = names.endpoint_name(task.record.name)
        # A master uses its own API server: a layer-4 backend may not reach its own balancer.
        self._run(task, operations.set_endpoint_address(endpoint, task.machine.private_ip))
        self._run(task, operations.init_control_plane(kubeadm_yaml(task), task.machine.node_name))
        return None

    @activity.defn(no_thread_cancel_exception=True)
    def configure_pod_network(self, task: NodeTask) -> None:
        """Give the machine its CNI configuration, from the pod range of its node."""
        network = task.record.config.network
        name, pod_cidr = task.machine.node_name, str(network.podcidr)
        self._run(task, operations.configure_pod_network(name, pod_cidr, network.net_mask))

    @activity.defn(no_thread_cancel_exception=True)
    def collect_diagnostics(self, task: NodeTask) -> str:
        """The ends of the machine's logs, and where the logs are kept, or why they cannot be read: never
        fails permanently, since it explains another failure."""
        try:
            logs = self._run(task, operations.collect_diagnostics())
            return describe_failure(f"the logs of {task.machine.instance_id} end", "diagnostics", logs)
        except TemporaryError:
            raise
        except WdripError as error:
            return f"(no logs: {error})"

    def _run(self, task: NodeTask, operation: NodeOperation) -> str:
        return bootstrap.run(self._clients, task, operation)


def kubeadm_yaml(task: InitTask) -> str:
    """The configuration of `kubeadm init` on that machine."""
    record, endpoints = task.record, (task.outputs.private_endpoint, task.outputs.public_endpoint)
    return init_config(kubeadm_input(record.config, record.kubernetes_version, task.machine, endpoints))


def kubeadm_input(
    config: ClusterConfig, version: str, machine: MachineRecord, endpoints: tuple[str, ...]
) -> KubeadmInput:
    """What decides the first control plane node's configuration. version: of the package, e.g. `v1.37.3`."""
    network = config.network
    return KubeadmInput(
        cluster_name=config.clusterid,
        kubernetes_version=version,
        endpoint_name=names.endpoint_name(config.clusterid),
        sans=(*config.sans, *endpoints),
        pod_cidr=str(network.podcidr),
        service_cidr=str(network.svccidr),
        dns_domain=network.domain,
        node_mask=network.net_mask,
        proxy_mode=network.mode,
        image_repository=bootstrap.image_repository(config),
        kubernetes=config.kubernetes,
        node=NodeIdentity(
            name=machine.node_name,
            ip=machine.private_ip,
            provider_id=names.provider_id(config.iaas.region, machine.instance_id),
        ),
    )
