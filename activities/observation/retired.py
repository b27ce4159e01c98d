"""Reading the local volumes of retired machines."""

from contextlib import suppress

from activities.api.session import cluster_api
from activities.machine.local_data import read_node_data
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.objects.volumes import volume_states
from wdrip.errors import WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, RetiredMachine
from wdrip.models.observation.workload import NodeData
from wdrip.planning.masters.held import with_tagged_volumes


def with_held_data(
    clients: Clients, record: ClusterRecord, observation: ClusterObservation
) -> ClusterObservation:
    """Read the volumes of the held machines. After a failure, those of the others stay unknown."""
    retired = list(observation.retired)
    if not any(machine.hold for machine in retired):
        return observation
    with suppress(WdripError), cluster_api(clients, record) as api:
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = 2 * REACH_SECONDS
        for index, machine in enumerate(retired):
            if machine.hold and machine.has_node:
                retired[index] = with_data(api, machine)
                if retired[index].data.unknown:
                    break
    return observation.model_copy(update={"retired": tuple(retired)})


def with_data(api: ClusterApi, machine: RetiredMachine) -> RetiredMachine:
    """Return the machine with its local volumes. If a read fails, they are unknown."""
    data = read_node_data(api, machine.node_name)
    if machine.hold and not data.unknown and not data.volumes:
        try:
            data = with_tagged_volumes(data, machine.hold, volume_states(api.list_volumes(), ()))
        except WdripError as error:
            data = NodeData(unknown=str(error))
    return machine.model_copy(update={"data": data})
