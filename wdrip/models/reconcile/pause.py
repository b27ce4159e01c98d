"""A pause: a user has told wdrip to begin no step on a cluster for a while."""

from datetime import UTC

from pydantic import AwareDatetime, ConfigDict

from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text


class Pause(Stored):
    """A pause lasts until the cluster's workflow removes it, so that only one clock decides when it ends."""

    model_config = ConfigDict(frozen=True)

    since: AwareDatetime
    until: AwareDatetime
    reason: Text = ""
    by: Text = ""

    @property
    def end(self) -> str:
        return f"{self.until.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"

    def describe(self) -> str:
        """Return e.g. `paused until 2026-03-01 14:00:00 UTC by li: replacing a disk`."""
        by = f" by {self.by}" if self.by else ""
        reason = f": {self.reason}" if self.reason else ""
        return f"paused until {self.end}{by}{reason}"
