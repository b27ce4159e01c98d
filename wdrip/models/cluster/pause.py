"""Inputs of the updates `pause` and `resume`."""

from datetime import timedelta

from wdrip.errors import InvalidInput
from wdrip.models.base.text import Text
from wdrip.models.cluster.reference import ClusterRef

DEFAULT_PAUSE = timedelta(hours=2)
MAX_PAUSE = timedelta(days=7)
"""Limits a forgotten pause, which would otherwise block the renewal of certificates in their last month."""
MAX_REASON_LENGTH = 200


class PauseRequest(ClusterRef):
    """Input of the `pause` update. If the cluster is paused already, it sets a new end."""

    seconds: int = int(DEFAULT_PAUSE.total_seconds())
    """How long the pause lasts from now, at most seven days."""
    reason: Text = ""
    """Displayed with the pause. If it is empty, the current pause keeps its reason."""
    requested_by: Text = ""


class ResumeRequest(ClusterRef):
    """Input of the `resume` update."""

    requested_by: Text = ""


def check_pause(seconds: int, reason: str, fields: tuple[str, str]) -> InvalidInput | None:
    """Return the error for an invalid duration or reason, if any. fields: their names in the error."""
    if not 0 < seconds <= MAX_PAUSE.total_seconds():
        problem = f"a pause lasts between a second and {MAX_PAUSE.days} days"
        return InvalidInput(fields[0], problem, "to make it last longer, pause again before it ends")
    if len(reason) > MAX_REASON_LENGTH:
        return InvalidInput(fields[1], f"has more than {MAX_REASON_LENGTH} characters", "shorten it")
    return None
