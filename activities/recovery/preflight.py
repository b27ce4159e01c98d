"""The last check before a recovery's first disruptive stage."""

from activities.machine.etcd_members import read_members
from activities.machine.lookup import machines_in_service
from activities.observation.cluster import observe_api
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support.clients import Clients
from activities.support.group import ActivityGroup
from wdrip.errors import QuorumBackError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.recovery.approval import describe_quorum_return


class RecoveryPreflight(ActivityGroup):
    @stage_activity("look_again")
    def confirm_quorum_lost(self, task: StageCall) -> None:
        require_quorum_lost(self._clients, task.record)


def require_quorum_lost(clients: Clients, record: ClusterRecord) -> None:
    """Raise QuorumBackError if etcd has its quorum again, TemporaryError if ECS cannot list the machines."""
    ecs = clients.ecs(record.provider)
    members = read_members(ecs, machines_in_service(ecs, record))
    api = observe_api(clients, record).health
    if evidence := describe_quorum_return(api, members):
        raise QuorumBackError(f"{evidence}, and nothing was changed yet: the recovery ends")
