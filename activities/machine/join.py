"""Joining a running machine to the cluster: the part that masters and workers share."""

from functools import partial

from activities.machine import bootstrap
from activities.machine.node_setup import MachineSetup
from activities.machine.recorders import Recorders
from activities.machine.run_command import run_operation
from activities.support.clients import Clients
from activities.support.parallel import run_both, run_parallel
from activities.tasks import HandoverTask, NodeTask
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.workload import REGION, ZONE
from wdrip.nodes import operations
from wdrip.nodes.eviction import complete_kubelet_flags
from wdrip.nodes.kubeadm import JoinInput, NodeIdentity, join_config
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.operations import check_pod


class NodeJoiner:
    """Runs the operations of a join. Each is idempotent on the machine."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def prepare(self, node: NodeTask, secrets_key: str = "", *, wait_for_images: bool = True) -> None:
        """Install the software and send the keys of the machine's role.

        secrets_key: the bucket key of the secrets to send; empty for the cluster's own.
        wait_for_images: see `bootstrap.install_package`.
        """
        # First, because both the images and the kubelet's keys may belong on a data disk.
        bootstrap.prepare_disks(self._clients, node)
        run_both(
            partial(bootstrap.install_package, self._clients, node, wait_for_images=wait_for_images),
            partial(self._hand_over, node, secrets_key),
        )

    def _hand_over(self, node: NodeTask, secrets_key: str) -> None:
        """Send the secrets to the machine, encrypted with a key that the machine generates."""
        certificate = bootstrap.prepare_identity(self._clients, node)
        handover = HandoverTask(
            record=node.record, machine=node.machine, certificate=certificate, secrets_key=secrets_key
        )
        bootstrap.hand_over_secrets(self._clients, handover)

    def join_control_plane(
        self, node: NodeTask, *, optional_setup: bool = False, prepared: bool = False
    ) -> str:
        """Run `kubeadm join` for a master, and configure the pod network. Unless the machine has just been
        `prepared`, the keys are sent again: its client certificate for the join is valid for only an hour.

        With `optional_setup`, a failure of the user's set-up is returned as a message instead of raised.
        """
        if not prepared:
            self.prepare(node)
        record, machine = node.record, node.machine
        config = join_config(JoinInput(record.kubernetes_version, _identity(node), control_plane=True))
        endpoint = names.endpoint_name(record.name), record.endpoints.private
        join = operations.join_control_plane(config, machine.node_name, *endpoint, machine.private_ip)
        recorders = Recorders(self._clients, record)
        run_both(partial(self._join, node, join), partial(recorders.install, machine.instance_id))
        return MachineSetup(self._clients, node).run_on_master(
            MachineSetup.run_after_join, optional=optional_setup
        )

    def join_worker(self, node: NodeTask, pool: str, spec: NodePoolSpec) -> None:
        """Install the software, join the machine to the pool, and configure the pod network."""
        # The machine may have lost the tag that counts its data disks, so that `prepare` would skip them.
        if spec.infra.data_disks and not node.machine.data_disks:
            bootstrap.prepare_disks(self._clients, node, expected=True)
        self.prepare(node)
        setup = MachineSetup(self._clients, node, spec.setup or "")
        setup.run_before_join()
        record, identity = node.record, _identity(node, pool, spec)
        config = join_config(JoinInput(record.kubernetes_version, identity, control_plane=False))
        endpoint = names.endpoint_name(record.name), record.endpoints.private
        self._join(node, operations.join_worker(config, node.machine.node_name, *endpoint))
        setup.run_after_join()

    def run(self, node: NodeTask, operation: NodeOperation) -> str:
        return bootstrap.run(self._clients, node, operation)

    def _join(self, node: NodeTask, join: NodeOperation) -> None:
        """Run the join operation, and configure the pod network if wdrip provides it."""
        if not node.record.config.network.is_ours:
            self.run(node, join)
            return
        # Start the pod network during the join, or the Node would take ten seconds longer to become Ready.
        network = node.record.config.network
        configure = partial(
            operations.configure_pod_network,
            node.machine.node_name,
            str(network.podcidr),
            block_metadata=network.block_metadata,
        )
        early_network = configure(deadline_seconds=0)
        run_parallel([partial(self.run, node, join), partial(self.run, node, early_network)], 2)
        # The early call only starts the service. This one waits until the network is configured.
        self.run(node, configure())


def _identity(node: NodeTask, pool: str = "", spec: NodePoolSpec | None = None) -> NodeIdentity:
    """Return the name, labels and taints with which the machine registers its Node."""
    record, flags = node.record, spec.kubelet_arguments if spec else {}
    return NodeIdentity(
        name=node.machine.node_name,
        ip=node.machine.private_ip,
        provider_id=names.provider_id(node.record.region, node.machine.instance_id),
        kubelet_arguments=complete_kubelet_flags(
            flags, record.config.kubernetes.kubelet, record.kubernetes_version
        ),
        labels={
            **({**spec.labels, names.TAG_NODE_POOL: pool} if spec else {}),
            REGION: node.record.region,
            ZONE: node.machine.zone_id,
        },
        taints=tuple(spec.taints) if spec and spec.taints else None,
    )


def check_services(ecs: EcsClient, record: ClusterRecord, instance_id: str) -> None:
    """Wait until a pod on the machine reaches a Service by name. Raises PermanentError with the reason."""
    run_operation(ecs, instance_id, check_pod(record.config.network.domain))
