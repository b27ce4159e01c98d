"""From a running machine to a node: the part that masters, workers and healed machines share."""

from functools import partial

from activities.machine import bootstrap
from activities.support.clients import Clients
from activities.support.parallel import run_both, run_parallel
from activities.tasks import HandoverTask, NodeTask
from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.workload import REGION, ZONE
from wdrip.nodes import operations
from wdrip.nodes.kubeadm import JoinInput, NodeIdentity, join_config
from wdrip.nodes.launcher import NodeOperation


class NodeJoiner:
    """Carries out the operations of a join. Each is idempotent on the machine itself."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def prepare(self, node: NodeTask, secrets_key: str = "") -> None:
        """Install the software, and put the keys of its role on the machine: the cluster's own, or those
        under another key of the bucket."""
        run_both(
            partial(bootstrap.install_package, self._clients, node),
            partial(self._hand_over, node, secrets_key),
        )

    def _hand_over(self, node: NodeTask, secrets_key: str) -> None:
        certificate = bootstrap.prepare_identity(self._clients, node)
        handover = HandoverTask(
            record=node.record, machine=node.machine, certificate=certificate, secrets_key=secrets_key
        )
        bootstrap.hand_over_secrets(self._clients, handover)

    def join_control_plane(self, node: NodeTask) -> None:
        """`kubeadm join` as a master, and the pod network. The keys are handed over again: the certificate
        that the machine shows the API server is valid for an hour."""
        self.prepare(node)
        config = join_config(
            JoinInput(node.record.kubernetes_version, _identity(node, None), control_plane=True)
        )
        self._join(
            node,
            operations.join_control_plane(
                config,
                node.machine.node_name,
                names.endpoint_name(node.record.name),
                node.record.endpoints.private,
                node.machine.private_ip,
            ),
        )

    def join_worker(self, node: NodeTask, pool: str, spec: NodePoolSpec) -> None:
        """Install and `kubeadm join` as a worker of a pool, and the pod network."""
        self.prepare(node)
        config = join_config(
            JoinInput(node.record.kubernetes_version, _identity(node, (pool, spec)), control_plane=False)
        )
        self._join(
            node,
            operations.join_worker(
                config,
                node.machine.node_name,
                names.endpoint_name(node.record.name),
                node.record.endpoints.private,
            ),
        )

    def run(self, node: NodeTask, operation: NodeOperation) -> str:
        """Carry an operation out on the machine; returns its output."""
        return bootstrap.run(self._clients, node, operation)

    def _join(self, node: NodeTask, join: NodeOperation) -> None:
        if not node.record.config.network.is_ours:
            self.run(node, join)
            return
        self._join_with_network(node, join)

    def _join_with_network(self, node: NodeTask, join: NodeOperation) -> None:
        """The kubelet reports a Node that has its network at once, and one that lacks it some ten seconds
        later: so the network is prepared in parallel."""
        name, pod_cidr = node.machine.node_name, str(node.record.config.network.podcidr)
        prepared = operations.configure_pod_network(name, pod_cidr, deadline_seconds=0)
        run_parallel([partial(self.run, node, join), partial(self.run, node, prepared)], 2)
        self.run(node, operations.configure_pod_network(name, pod_cidr))


def _identity(node: NodeTask, pool: tuple[str, NodePoolSpec] | None) -> NodeIdentity:
    """How the machine enters the cluster; for a pool, with the pool's settings for its Nodes."""
    name, spec = pool or ("", None)
    return NodeIdentity(
        name=node.machine.node_name,
        ip=node.machine.private_ip,
        provider_id=names.provider_id(node.record.region, node.machine.instance_id),
        kubelet_arguments=spec.kubelet_arguments if spec else {},
        labels={
            **({**spec.labels, names.TAG_NODE_POOL: name} if spec else {}),
            REGION: node.record.region,
            ZONE: node.machine.zone_id,
        },
        taints=tuple(spec.taints) if spec and spec.taints else None,
    )
