"""Reads what the plan of a rotation needs."""

from collections.abc import Sequence
from datetime import timedelta

from activities.api.session import cluster_api
from activities.machine.etcd_members import read_members
from activities.observation.dependents import DependentSearch
from activities.rotation.steps import require_matching_record
from activities.store.secrets import read_bundle
from activities.support import clock
from activities.support.clients import Clients
from wdrip.errors import WdripError
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.rotation import RotationAction
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.dependents import Dependent, NameList
from wdrip.planning.change.rotation import plan_rotation
from wdrip.planning.rotation.dependents import list_affected_nodes, list_remedies, require_matching_pods
from wdrip.store.keys.master_key import require_key

_LIST_LIMIT = timedelta(seconds=30)
"""For each of the three lists of objects. The workflow allows a plan three minutes."""


def plan_rotation_request(
    clients: Clients, record: ClusterRecord, action: RotationAction, machines: Sequence[MachineState]
) -> ChangePlan:
    """Plan a request with `rotate`. Raises InvalidInput or PermanentError if it cannot be carried out."""
    # The cluster's secrets are read and written later. If that cannot work, nothing may begin.
    require_matching_record(record, read_bundle(clients, record))
    require_key(clients.provider(record.provider), clients.bucket(record.provider))
    members = read_members(clients.ecs(record.provider), machines)
    plan = plan_rotation(record, action, members, clock.now())
    if not any(stage.trust for stage in plan.stages):
        return plan
    unchecked = require_matching_pods(DependentSearch(clients, record, _LIST_LIMIT).mismatched_pods())
    affected = _read_nodes(clients, record, action, machines) | _read_objects(clients, record, action)
    notes = [*plan.notes, *unchecked, *list_remedies(record.rotation, action, affected)]
    return plan.model_copy(update={"affected": affected, "notes": notes})


def _read_nodes(
    clients: Clients, record: ClusterRecord, action: RotationAction, machines: Sequence[MachineState]
) -> dict[str, NameList]:
    try:
        with cluster_api(clients, record) as api:
            return list_affected_nodes(record.rotation, action, machines, api.nodes())
    except WdripError as error:
        return list_affected_nodes(record.rotation, action, machines, (), str(error))


def _read_objects(clients: Clients, record: ClusterRecord, action: RotationAction) -> dict[str, NameList]:
    rotation, search = record.rotation, DependentSearch(clients, record, _LIST_LIMIT)
    # Nothing is issued from the new credentials before they are published.
    if rotation is None or rotation.published is None or action is RotationAction.START:
        return {}
    if action is RotationAction.STOP:
        return {Dependent.TOKEN_SECRETS: search.token_secrets(rotation.new)}
    return {
        Dependent.TOKEN_SECRETS: search.token_secrets(rotation.old),
        Dependent.PODS: search.pods(rotation.published),
    }
