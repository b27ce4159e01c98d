"""Lets other workflows use a cluster's sandbox: a workflow cannot send an update itself."""

from temporalio import activity

from activities.support.clients import ActivityGroup
from wdrip.clients.temporal import sandbox
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump


class SandboxRequests(ActivityGroup):
    """They run on their workflow's own task queue, which is where a new sandbox is started."""

    @activity.defn
    async def request_dump(self, request: DumpRequest) -> ObjectDump:
        """Return a dump from the open sandbox or a new one. Raises InvalidInput or PermanentError."""
        return await sandbox.request_dump(activity.client(), request, activity.info().task_queue)

    @activity.defn
    async def close_sandbox(self, cluster: str) -> None:
        """Close the cluster's sandbox, if one is open, and wait until its machine is gone."""
        await sandbox.close_sandbox(activity.client(), cluster)
