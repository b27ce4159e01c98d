"""Adds to a change's plan the local data of the machines that it replaces."""

from collections.abc import Sequence

from activities.machine.lookup import look_up
from activities.machine.release import read_losses
from activities.support.clients import Clients
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.change.plan import ChangePlan
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.machines import PlannedRollouts, list_pools


def with_local_data(
    clients: Clients,
    record: ClusterRecord,
    plan: ChangePlan,
    machines: Sequence[MachineState],
    memory: Memory,
    objects: StoredObjects | None,
) -> ChangePlan:
    """Return the plan with its `local_data`.

    Nobody is asked to consent to data that cannot be read: the change holds such a machine until it can be.
    """
    rollouts, pools = PlannedRollouts.of(record, plan.stages, plan.template), dict(list_pools(objects))
    replaced = [one for one in machines if rollouts.replaces(one, pools.get(one.node_pool), memory)]
    if not replaced:
        return plan
    # This plan would replace the running change, and so end the consent that was given for that one.
    if record.change and record.change.is_active:
        ids = [machine.instance_id for machine in replaced]
        without_change = record.model_copy(update={"change": None})
        replaced = list(look_up(clients.ecs(record.provider), without_change, ids).found) or replaced
    return plan.model_copy(update={"local_data": read_losses(clients, record, replaced, only_known=True)})
