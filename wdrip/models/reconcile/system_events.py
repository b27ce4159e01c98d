"""What the cloud plans to do to a cluster's machines: ECS's system events."""

from pydantic import AwareDatetime

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState


class SystemEvent(WorkflowState):
    """An event that has not ended."""

    instance_id: str
    type: str
    """E.g. `SystemMaintenance.Reboot`."""
    status: str
    """`Scheduled`, `Executing`, or `Inquiring` while it waits for the owner's consent."""
    not_before: AwareDatetime | None = None

    @property
    def is_avoidable(self) -> bool:
        """True if replacing the machine avoids this event's interruption (unlike an overdue payment)."""
        cause, _, action = self.type.partition(".")
        interrupts = action.startswith(("Reboot", "Redeploy", "Stop", "Delete"))
        return cause in ("SystemMaintenance", "SystemFailure") and interrupts

    @property
    def is_reboot(self) -> bool:
        """True if the machine comes back by itself, with its disks."""
        return self.type.partition(".")[2] == "Reboot"

    def describe(self) -> str:
        when = f" at {self.not_before:%Y-%m-%d %H:%M} UTC" if self.not_before else ""
        consent = ", and waits for your consent in the ECS console" if self.status == "Inquiring" else ""
        return f"ECS plans {self.type} of {self.instance_id}{when}{consent}"


class SystemEvents(WorkflowState):
    """The result of the last query for system events."""

    read: AwareDatetime
    events: tuple[SystemEvent, ...] = ()
    """The earliest first."""
    error: Text = ""
    """Why the request failed; `events` are then the last known ones."""
