"""Launches a machine and turns it into the first master, through Cloud Assistant."""

from contextlib import suppress
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine import bootstrap
from activities.machine.lookup import await_running, cluster_tags, to_machine_record
from activities.machine.node_setup import MachineSetup
from activities.machine.run_command import describe_with_log
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_both
from activities.tasks import HandoverTask, InitTask, MachineTask, NodeTask, StartedMachine
from wdrip import names
from wdrip.clients.ecs_options import MachineOptions
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.api import definitions
from wdrip.models.change_state.template import Transition
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes import operations
from wdrip.nodes.kubeadm import KubeadmInput, NodeIdentity, init_config
from wdrip.nodes.launcher import NodeOperation


class Bootstrap(ActivityGroup):
    """Runs idempotent operations on a machine. A failure raises PermanentError with the end of the log."""

    @activity.defn(no_thread_cancel_exception=True)
    def prepare_identity(self, task: NodeTask) -> str:
        """Create a key that never leaves the machine, and return its certificate (PEM)."""
        return bootstrap.prepare_identity(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def install_package(self, task: NodeTask) -> None:
        """Mount etcd's disk, if there is one. Fetch, verify and install the cluster's software package."""
        bootstrap.prepare_disks(self._clients, task)
        bootstrap.install_package(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def hand_over_secrets(self, task: HandoverTask) -> None:
        """Deliver the cluster's keys to the machine, encrypted for the machine's own key."""
        bootstrap.hand_over_secrets(self._clients, task)

    @activity.defn(no_thread_cancel_exception=True)
    def start_first_etcd(self, task: NodeTask) -> None:
        """Begin the set-up, start a one-member etcd with TLS, and wait until it is healthy."""
        MachineSetup(self._clients, task).run_before_join()
        ip = task.machine.private_ip
        start = operations.start_first_etcd(task.machine.node_name, ip, task.record.uid)
        run_both(partial(self._run, task, start), partial(self._set_endpoint_address, task))

    @activity.defn(no_thread_cancel_exception=True)
    def init_control_plane(self, task: InitTask) -> None:
        """Run `kubeadm init` and wait for the API server."""
        init = operations.init_control_plane(kubeadm_yaml(task), task.machine.node_name)
        register = operations.until_node_registered(init)
        self._run(task, register)
        # Begin two later steps while kubeadm finishes. They repeat this work, and report its errors.
        early = partial(run_both, partial(self._try_pod_network, task), partial(self._try_crds, task))
        run_both(partial(self._run, task, init), early)
        MachineSetup(self._clients, task).run_after_join()

    @activity.defn(no_thread_cancel_exception=True)
    def configure_pod_network(self, task: NodeTask) -> None:
        """Write the machine's CNI configuration from its Node's pod range."""
        network = task.record.config.network
        name, pod_cidr = task.machine.node_name, str(network.podcidr)
        configure = operations.configure_pod_network(
            name, pod_cidr, network.net_mask, block_metadata=network.block_metadata
        )
        forward = operations.forward_api_service(str(network.svccidr), task.machine.private_ip)
        run_both(partial(self._run, task, configure), partial(self._run, task, forward))

    @activity.defn(no_thread_cancel_exception=True)
    def collect_diagnostics(self, task: NodeTask) -> str:
        """Return the last lines of the machine's logs and where they are stored, or why they are unreadable.

        Never fails permanently, because it only explains another failure.
        """
        try:
            logs = self._run(task, operations.collect_diagnostics())
            return describe_with_log(f"the logs of {task.machine.instance_id} end with", "diagnostics", logs)
        except TemporaryError:
            raise
        except WdripError as error:
            return f"(no logs: {error})"

    def _set_endpoint_address(self, task: NodeTask) -> None:
        # A master uses its own API server, because a TCP load balancer may be unreachable from its backends.
        endpoint = names.endpoint_name(task.record.name)
        self._run(task, operations.set_endpoint_address(endpoint, task.machine.private_ip))

    def _try_pod_network(self, task: NodeTask) -> None:
        if task.record.config.network.is_ours:
            with suppress(WdripError):
                self.configure_pod_network(task)

    def _try_crds(self, task: NodeTask) -> None:
        """Create the CRDs, because the API server delays their objects during their first two seconds."""
        with suppress(WdripError), cluster_api(self._clients, task.record) as api:
            api.apply_crd(definitions.master_set_crd())
            api.apply_crd(definitions.node_pool_crd())

    def _run(self, task: NodeTask, operation: NodeOperation) -> str:
        return bootstrap.run(self._clients, task, operation)


def kubeadm_yaml(task: InitTask) -> str:
    """Render the configuration of `kubeadm init` for the task's machine."""
    record, endpoints = task.record, (task.outputs.private_endpoint, task.outputs.public_endpoint)
    return init_config(
        kubeadm_input(record.config, record.kubernetes_version, task.machine, endpoints, record.transition)
    )


def kubeadm_input(
    config: ClusterConfig,
    version: str,
    machine: MachineRecord,
    endpoints: tuple[str, ...],
    transition: Transition | None = None,
) -> KubeadmInput:
    """Collect the inputs of the first master's configuration. version: the package's, e.g. `v1.37.3`."""
    network = config.network
    return KubeadmInput(
        cluster_name=config.clusterid,
        kubernetes_version=version,
        endpoint_name=names.endpoint_name(config.clusterid),
        sans=(*config.sans, *filter(None, endpoints)),
        pod_cidr=str(network.podcidr),
        service_cidr=str(network.svccidr),
        dns_domain=network.domain,
        node_mask=network.net_mask,
        proxy_mode=network.mode,
        image_repository=bootstrap.image_repository(config),
        kubernetes=config.kubernetes,
        transition=transition,
        node=NodeIdentity(
            name=machine.node_name,
            ip=machine.private_ip,
            provider_id=names.provider_id(config.iaas.region, machine.instance_id),
        ),
    )


class Machines(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def start_first_master(self, task: MachineTask) -> str:
        """Launch the first master and return its instance id. A retry returns the same machine.

        Raises PermanentError if the zone is out of stock or a quota is used up.
        """
        record, iaas = task.record, task.record.config.iaas
        tags = {names.TAG_ROLE: names.ROLE_MASTER, names.TAG_SPEC: master_digest(record)}
        return self._clients.ecs(record.provider).run_instance(
            name=names.machine_name(record.name, names.ROLE_MASTER, "1"),
            image_id=iaas.image,
            type_id=iaas.instance,
            zone_id=iaas.zoneid,
            vswitch_id=task.outputs.vswitch_ids[iaas.zoneid],
            security_group_id=task.outputs.security_group_id,
            disk_type=iaas.disk.type,
            disk_gigabytes=iaas.disk.gigabytes,
            role_name=task.outputs.master_role,
            tags={**cluster_tags(record), **tags},
            client_token=names.client_token(record.uid, "first-master"),
            metadata_tokens=iaas.metadata_tokens,
            options=MachineOptions.of_master(iaas),
            deployment_set_id=task.outputs.deployment_set_id,
        )

    @activity.defn(no_thread_cancel_exception=True)
    def await_machine(self, task: StartedMachine) -> MachineRecord:
        """Wait until the machine runs, has its address, and its Cloud Assistant accepts commands."""
        instance = await_running(self._clients.ecs(task.record.provider), task.instance_id)
        return to_machine_record(instance, names.ROLE_MASTER)
