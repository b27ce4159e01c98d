"""The latest operations of a cluster, from its workflow."""

from starters.client.cluster import find_expected_ref, require_same_cluster
from starters.client.temporal import connect_with_worker, translate_rpc_errors
from wdrip import names
from wdrip.models.cluster.operation import Operations
from wdrip.models.config.provider import WdripConfig

QUERY = "operations"


async def query_operations(config: WdripConfig, name: str) -> Operations:
    """Return the cluster's latest operations, oldest first.

    Raises InvalidInput when the current context has no such cluster, PermanentError without an answer.
    """
    client = await connect_with_worker(config)
    wanted = await find_expected_ref(config.provider(), name)
    handle = client.get_workflow_handle(names.cluster_workflow_id(name))
    with translate_rpc_errors(name):
        answer: Operations = await handle.query(QUERY, result_type=Operations)
    require_same_cluster(name, wanted, answer)
    return answer
