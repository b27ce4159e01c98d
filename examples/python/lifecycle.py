"""Create a cluster, wait for it, back it up and delete it.

Usage: python lifecycle.py PROVIDER CONFIG.json

It needs the package `temporalio`, and nothing of wdrip. TEMPORAL_ADDRESS, TEMPORAL_NAMESPACE and Temporal's
other environment variables select the server. For the compose deployment, set TEMPORAL_CONFIG_FILE to
~/.wdrip/temporal/client.toml.
"""

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import Any

from temporalio.client import Client, WithStartWorkflowOperation, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.envconfig import ClientConfig
from temporalio.exceptions import TemporalError
from temporalio.service import RPCError

TASK_QUEUE = "wdrip"
REQUESTED_BY = "the Python example"
TIMEOUT_SECONDS = 3600


async def create(client: Client, provider: str, config: dict[str, Any]) -> WorkflowHandle:
    """Return once the worker has checked the configuration against the cloud."""
    name = config["clusterid"]
    start = WithStartWorkflowOperation(
        "Cluster",
        {"cluster": name},
        id=name,
        task_queue=TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
    )
    request = {"provider": provider, "config": config, "requested_by": REQUESTED_BY}
    accepted = await client.execute_update_with_start_workflow(
        "create", request, start_workflow_operation=start
    )
    for note in accepted["notes"]:
        print(f"note: {note}")
    # Without a run id: the workflow continues as new from time to time.
    return client.get_workflow_handle(name)


async def wait_until_running(cluster: WorkflowHandle) -> str:
    """Return the cluster's uid."""
    while True:
        try:
            progress = await cluster.query("progress")
        except RPCError as error:
            # The create goes on while a worker or Temporal restarts.
            print(f"no answer yet: {error}", file=sys.stderr)
        else:
            if progress["phase"] == "Running":
                return progress["uid"]
            if progress["phase"] != "Creating":
                raise RuntimeError(f"the cluster is {progress['phase']}: {progress['failure']}")
        await asyncio.sleep(2)


async def back_up(client: Client, name: str, ref: dict[str, str]) -> dict[str, Any]:
    """Take a backup, or wait for the one that is running."""
    return await client.execute_workflow(
        "Backup",
        {**ref, "cluster": name, "reason": f"for {REQUESTED_BY}"},
        id=f"{name}/backup",
        task_queue=TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
        memo={"wdrip-cluster-uid": ref["uid"]},
    )


async def delete(cluster: WorkflowHandle, ref: dict[str, str]) -> None:
    """Return when the cluster is gone. Its backups are retained.

    The update fails if the cluster may have local data, unless it has `"delete_local_volumes": True`.
    """
    await cluster.execute_update("delete", {**ref, "requested_by": REQUESTED_BY})
    await cluster.result()


async def main(provider: str, config: dict[str, Any]) -> None:
    client = await Client.connect(
        **{"target_host": "127.0.0.1:7233", **ClientConfig.load_client_connect_config()}
    )
    name = config["clusterid"]
    cluster = await create(client, provider, config)
    ref = {"provider": provider, "uid": await wait_until_running(cluster)}
    print(f"created {name} with uid {ref['uid']}")
    backup = await back_up(client, name, ref)
    print(f"backed up to {backup['path']}")
    await delete(cluster, ref)
    print(f"deleted {name}")


def run(provider: str, file: str) -> int:
    config = json.loads(Path(file).read_bytes())
    try:
        asyncio.run(asyncio.wait_for(main(provider, config), TIMEOUT_SECONDS))
    except TimeoutError:
        print(f"error: not finished after {TIMEOUT_SECONDS} s", file=sys.stderr)
        return 1
    except (TemporalError, RuntimeError) as error:
        # The innermost cause has wdrip's own message.
        cause: BaseException = error
        while cause.__cause__:
            cause = cause.__cause__
        print(f"error: {cause}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    code = run(sys.argv[1], sys.argv[2])
    # The native threads of temporalio 1.35 can crash an interpreter that shuts down in the usual way.
    sys.stdout.flush()
    os._exit(code)
