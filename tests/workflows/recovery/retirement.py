"""Reads what a cluster's workflow has asked to be done with a recovery's old machines."""

from activities.tasks import RetireTask
from tests.workflows.recovery.helpers import until_logged
from tests.world.stage import Stage


async def read_retirement(stage: Stage) -> RetireTask:
    """Return the input of the activity that deletes or holds the old machines, once it has run."""
    await until_logged(stage, "retire")
    events = (await stage.handle.fetch_history()).events
    calls = [event.activity_task_scheduled_event_attributes for event in events]
    (call,) = [call for call in calls if call.activity_type.name == "retire_old_machines"]
    (task,) = await stage.client.data_converter.decode(call.input.payloads, [RetireTask])
    return task
