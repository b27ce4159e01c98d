"""Reads what the plan of a rotation needs."""

from collections.abc import Sequence

from activities.machine.etcd_members import read_members
from activities.rotation.steps import require_matching_record
from activities.store.secrets import read_bundle
from activities.support import clock
from activities.support.clients import Clients
from wdrip.models.apply.plan import ChangePlan
from wdrip.models.change.rotation import RotationAction
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.planning.rotation.plan import plan_rotation
from wdrip.store.keys.master_key import require_key


def plan_rotation_request(
    clients: Clients, record: ClusterRecord, action: RotationAction, machines: Sequence[MachineState]
) -> ChangePlan:
    """Plan a request with `rotate`. Raises InvalidInput or PermanentError if it cannot be carried out."""
    # The cluster's secrets are read and written later. If that cannot work, nothing may begin.
    require_matching_record(record, read_bundle(clients, record))
    require_key(clients.provider(record.provider), clients.bucket(record.provider))
    members = read_members(clients.ecs(record.provider), machines)
    return plan_rotation(record, action, members, clock.now())
