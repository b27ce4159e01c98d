"""The latest operations of a cluster, from its workflow."""

from starters.client.cluster import expected, require_same
from starters.client.temporal import require_worker, rpc_errors_in_words
from wdrip import names
from wdrip.clients.temporal.connection import connect
from wdrip.models.cluster.operation import Operations
from wdrip.models.config.provider import WdripConfig

QUERY = "operations"


async def ask_operations(config: WdripConfig, name: str) -> Operations:
    """The cluster's latest operations, oldest first.

    Raises InvalidInput when the current context has no such cluster, PermanentError when nobody answers.
    """
    client = await connect(config)
    await require_worker(client)
    meant = await expected(config.provider(), name)
    handle = client.get_workflow_handle(names.cluster_workflow_id(name))
    with rpc_errors_in_words(name):
        answer: Operations = await handle.query(QUERY, result_type=Operations)
    require_same(name, meant, answer)
    return answer
