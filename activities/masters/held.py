"""Holding the machine of a former master for its local volumes, and deleting it once it is released."""

from activities.delete.teardown import delete_instances
from activities.machine.local_data import read_node_data, recall_mounts
from activities.machine.lookup import cluster_tags
from activities.observation.node_data import with_data
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState, RetiredMachine
from wdrip.planning.facts.subscriptions import why_subscription_holds
from wdrip.planning.masters.held import find_held_data, make_hold_tag, why_still_held
from wdrip.planning.workloads.consent import describe_deleted


def hold_master(ecs: EcsClient, api: ClusterApi, machine: MachineState, held_for: str = "") -> str:
    """Take a master that has left etcd out of service without deleting it. Return a note for the history.

    held_for: the value of the hold tag. By default, it lists the local volumes that the machine has now.
    """
    if not machine.is_confirmed:
        raise PermanentError(f"machine {machine.instance_id} has lost its tags, so it was left unchanged")
    data = read_node_data(api, machine.node_name)
    roles = {names.TAG_ROLE: names.ROLE_RETIRED, names.TAG_FORMER_ROLE: names.ROLE_MASTER}
    ecs.tag_instances([machine.instance_id], {**roles, names.TAG_HELD: held_for or make_hold_tag(data)})
    return why_subscription_holds(machine) or "the machine is held for its local data, not deleted"


def release(clients: Clients, record: ClusterRecord, api: ClusterApi, machine: RetiredMachine) -> str:
    """Delete a held machine, unless a fresh check says to keep holding it. Return a note for the history."""
    if name := machine.node_name:
        remembered = recall_mounts(clients, record.key).get(name, ())
        machine = with_data(api, machine, remembered).model_copy(update={"node": api.node(name)})
    if why := why_still_held(machine, record.name):
        return why
    delete_retired(clients.ecs(record.provider), record, (machine.instance_id,))
    return describe_deleted(find_held_data(machine))


def delete_retired(ecs: EcsClient, record: ClusterRecord, instance_ids: tuple[str, ...]) -> None:
    """Delete these machines if they are still tagged as retired, and wait until they are gone."""
    tags = {**cluster_tags(record), names.TAG_ROLE: names.ROLE_RETIRED}
    delete_instances(ecs, "the retired machines", lambda: ecs.instances(ids=instance_ids, tags=tags))
