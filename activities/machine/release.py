"""Reads the local data that a command shows, and tags the machines whose data a user gives up."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta

from temporalio import activity

from activities.api.session import cluster_api
from activities.machine.local_data import read_cluster_data
from activities.machine.lookup import list_instances, to_machine_state
from activities.store.memory import read_memory
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from wdrip import names
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.local_data import LocalData, MachinesTask
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.planning.workloads.losses import list_losses, select_machines

_MAX_TAGS = 20

_TRUST_MEMORY_FOR = timedelta(hours=2)
"""The volumes of a cluster that wdrip can reach are read at least every hour."""


class LocalDataConsent(ActivityGroup):
    """Both activities raise InvalidInput if a named machine is not the cluster's. Neither needs its API."""

    @activity.defn(no_thread_cancel_exception=True)
    def read_local_data(self, task: MachinesTask) -> LocalData:
        """Return what is lost with the named machines, or with all of them."""
        machines = self._list_machines(task.record)
        named = select_machines(task.record.name, machines, task.machines)
        return read_losses(self._clients, task.record, named or machines)

    @activity.defn(no_thread_cancel_exception=True)
    def release_machines(self, task: MachinesTask) -> None:
        """Set the tag that allows wdrip to destroy the machines with their local data."""
        # This raises if another workflow has taken the cluster over.
        record = read_record(self._clients, task.record.key.any_copy)
        named = select_machines(record.name, self._list_machines(record), task.machines)
        ecs, ids = self._clients.ecs(record.provider), [machine.instance_id for machine in named]
        tags = {names.TAG_DELETE_LOCAL_VOLUMES: "true"}
        for instance in ecs.instances(ids=ids):
            if len({**instance.tags, **tags}) > _MAX_TAGS:
                annotation = names.ANNOTATION_DELETE_LOCAL_VOLUMES
                problem = f"{instance.instance_id} has {_MAX_TAGS} tags, and ECS allows no more"
                remedy = f"remove one of your own, or annotate its Node with {annotation}=true"
                raise InvalidInput("MACHINE", problem, remedy)
        ecs.tag_instances(ids, tags)

    def _list_machines(self, record: ClusterRecord) -> list[MachineState]:
        """List the machines that a delete would destroy, except those that have never run a user's pod."""
        # Only the index entry lists the worker nodes, which finds those that have lost their tags.
        with suppress(WdripError):
            record = record.with_workers_of(read_record(self._clients, record.key.any_copy))
        instances = list_instances(self._clients.ecs(record.provider), record)
        used = (instance for instance in instances if instance.tags.get(names.TAG_ROLE) != names.ROLE_COMING)
        return [to_machine_state(instance, record) for instance in used]


def read_losses(
    clients: Clients, record: ClusterRecord, machines: Sequence[MachineState], *, only_known: bool = False
) -> LocalData:
    """Return the local data that is lost with these machines.

    only_known: leave out the machines on which data merely cannot be ruled out.
    """
    data = read_cluster_data(clients, record, [machine.node_name for machine in machines])
    try:
        nodes, pools = _read_consent(clients, record)
    except WdripError as error:
        # Consent that cannot be read does not count, so the user is asked again.
        nodes, pools = {}, {}
        if not _was_read_recently(clients, record):
            doubt = {"unknown": f"the cluster was not read recently: {error}"}
            data = {node: remembered.model_copy(update=doubt) for node, remembered in data.items()}
    if only_known:
        machines = [machine for machine in machines if data[machine.node_name].volumes]
    return list_losses(machines, data, nodes, pools)


def _read_consent(
    clients: Clients, record: ClusterRecord
) -> tuple[dict[str, NodeState], dict[str, NodePoolSpec]]:
    """Return the Nodes and the pools' specs by name. Raises the client's errors."""
    with cluster_api(clients, record) as api:
        api.check_health()
        nodes = {node.name: node for node in api.nodes()}
        return nodes, {pool.name: pool.spec for pool in map(node_pool_state, api.node_pools())}


def _was_read_recently(clients: Clients, record: ClusterRecord) -> bool:
    """True if the memory can rule data out. A cluster that wdrip cannot reach may still serve its users."""
    try:
        located = read_memory(clients, record.key).memory.survey.located
    except WdripError:
        return False
    return located is not None and clock.now() - located <= _TRUST_MEMORY_FOR
