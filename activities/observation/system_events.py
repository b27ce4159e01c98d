"""Reading the maintenance that the cloud plans for a cluster's machines."""

from collections.abc import Sequence
from datetime import datetime

from wdrip.clients.ecs import EcsClient
from wdrip.errors import WdripError
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.system_events import SystemEvents
from wdrip.planning.facts.system_events import must_read_events

MAX_EVENTS = 200
"""The earliest ones are retained in the memory."""


def read_system_events(
    ecs: EcsClient, machines: Sequence[MachineState], memory: Memory, at: datetime
) -> SystemEvents | None:
    """Return None unless it is time to ask. A failure is returned, not raised, and counts as a request."""
    if not must_read_events(memory, at):
        return None
    try:
        events = ecs.system_events([machine.instance_id for machine in machines])
    except WdripError as error:
        known = memory.system_events.events if memory.system_events else ()
        return SystemEvents(read=at, events=known, error=str(error))
    events.sort(key=lambda event: (event.not_before is None, event.not_before or at, event.instance_id))
    return SystemEvents(read=at, events=tuple(events[:MAX_EVENTS]))
