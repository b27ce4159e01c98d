"""Reads the local data that a command shows, and tags the machines whose data a user gives up."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from temporalio import activity

from activities.machine.local_data import read_cluster_data, read_consent
from activities.machine.lookup import list_instances, to_machine_state
from activities.store.records import read_record
from activities.support.clients import ActivityGroup, Clients
from wdrip import names
from wdrip.clients.ecs import Instance
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.cluster.local_data import LocalData, MachinesTask
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.planning.masters.held import LOST_DATA, NODE_LOST
from wdrip.planning.workloads.consent import make_consent_tag
from wdrip.planning.workloads.losses import list_losses, select_machines

_MAX_TAGS = 20


class LocalDataConsent(ActivityGroup):
    """Both activities raise InvalidInput if a named machine is not the cluster's. Neither needs its API."""

    @activity.defn(no_thread_cancel_exception=True)
    def read_local_data(self, task: MachinesTask) -> LocalData:
        """Return what is lost with the named machines, or with all of them."""
        instances = self._list_instances(task.record)
        machines = [to_machine_state(instance, task.record) for instance in instances]
        named = select_machines(task.record.name, machines, task.machines)
        lost = {one.instance_id for one in instances if one.tags.get(names.TAG_HELD) == NODE_LOST}
        return read_losses(
            self._clients, task.record, named or machines, lost=lost, memory_version=task.memory_version
        )

    @activity.defn(no_thread_cancel_exception=True)
    def release_machines(self, task: MachinesTask) -> None:
        """Set the tag that allows wdrip to destroy the machines with their local data."""
        # This raises if another workflow has taken the cluster over.
        record = read_record(self._clients, task.record.key.any_copy)
        machines = [to_machine_state(instance, record) for instance in self._list_instances(record)]
        named = select_machines(record.name, machines, task.machines)
        ecs, ids = self._clients.ecs(record.provider), [machine.instance_id for machine in named]
        tags = {names.TAG_DELETE_LOCAL_VOLUMES: make_consent_tag(task.change_id)}
        for instance in ecs.instances(ids=ids):
            if len({**instance.tags, **tags}) > _MAX_TAGS:
                annotation = names.ANNOTATION_DELETE_LOCAL_VOLUMES
                problem = f"{instance.instance_id} has {_MAX_TAGS} tags, and ECS allows no more"
                remedy = f"remove one of your own, or annotate its Node with {annotation}=true"
                raise InvalidInput("MACHINE", problem, remedy)
        ecs.tag_instances(ids, tags)

    def _list_instances(self, record: ClusterRecord) -> list[Instance]:
        """List the machines that a delete would destroy, except those that have never run a user's pod."""
        # Only the index entry lists the worker nodes, which finds those that have lost their tags.
        with suppress(WdripError):
            record = record.with_workers_of(read_record(self._clients, record.key.any_copy))
        instances = list_instances(self._clients.ecs(record.provider), record)
        return [instance for instance in instances if instance.tags.get(names.TAG_ROLE) != names.ROLE_COMING]


def read_losses(
    clients: Clients,
    record: ClusterRecord,
    machines: Sequence[MachineState],
    *,
    only_known: bool = False,
    lost: Collection[str] = (),
    memory_version: int = 0,
) -> LocalData:
    """Return the local data that is lost with these machines.

    only_known: leave out the machines on which data merely cannot be ruled out.
    lost: the instance ids of the machines that are held because the cluster may have lost their data.
    """
    data = read_cluster_data(clients, record, [machine.node_name for machine in machines], memory_version)
    for machine in machines:
        if machine.instance_id in lost and not data[machine.node_name].volumes:
            data[machine.node_name] = LOST_DATA
    if only_known:
        machines = [machine for machine in machines if data[machine.node_name].volumes]
    return list_losses(machines, data, *read_consent(clients, record))
