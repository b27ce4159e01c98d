"""The last check before a recovery disturbs what still runs."""

from activities.machine.etcd_members import read_members
from activities.machine.lookup import machines_in_service
from activities.observation.cluster import observe_api
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support.clients import Clients
from wdrip.errors import QuorumBackError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.recovery.approval import describe_quorum_return


class RecoveryPreflight:
    """Checks whether the reason for the recovery has ended."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @stage_activity
    def look_again(self, task: StageCall) -> None:
        """Raises QuorumBackError when etcd has its quorum again, TemporaryError when ECS does not list the
        machines: then nothing can be judged."""
        require_quorum_lost(self._clients, task.record)


def require_quorum_lost(clients: Clients, record: ClusterRecord) -> None:
    """Raise as `LastLook.look_again` does, unless the quorum is still lost."""
    ecs = clients.ecs(record.provider)
    members = read_members(ecs, machines_in_service(ecs, record))
    api = observe_api(clients, record).health
    back = describe_quorum_return(api, members)
    if back:
        raise QuorumBackError(f"{back}, and nothing was disturbed yet: the recovery ends")
