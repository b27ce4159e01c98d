"""Reading the spec from which a pool's machines are launched and joined."""

from contextlib import suppress

from activities.runtime.step_activity import StepCall
from activities.store.memory import read_memory
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.errors import WdripError
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.planning.pools.accepted import for_new_machines


def read_usable_pool(clients: Clients, task: StepCall, api: ClusterApi, name: str) -> NodePoolState | None:
    """Read a NodePool. If its spec is refused, return it with the last accepted one.

    Returns None if the pool does not exist, or has no spec from which a machine may be made.
    """
    manifest = api.node_pool(name)
    if manifest is None:
        return None
    memory = PoolMemory()
    # A pool with a valid spec must grow even while the bucket is unreachable.
    with suppress(WdripError):
        memory = (read_memory(clients, task.cluster).memory.pools or {}).get(name, memory)
    return for_new_machines(node_pool_state(manifest), memory, task.record.config)
