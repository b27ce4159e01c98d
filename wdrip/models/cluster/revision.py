"""Orders the writes of a cluster's record, also across a restore of Temporal's database."""

from datetime import datetime

from pydantic import AwareDatetime, ConfigDict

from wdrip.models.base.stored import Stored

MAX_UNCONFIRMED = 50


class Revision(Stored):
    """Identifies one write of a cluster's record by its workflow.

    The number orders the writes. It cannot identify one: a workflow from a restored database uses numbers
    again that it has used before the restore.
    """

    model_config = ConfigDict(frozen=True)

    number: int = 0
    """0 until the first write after the name was claimed, and in the records of 0.6.0 and earlier."""
    at: AwareDatetime | None = None
    """When the workflow began the write. It is only compared for equality, so no clock has to be right."""
    unconfirmed: tuple[AwareDatetime, ...] = ()
    """Only in the workflow's copy: `at` of its latest writes, which may or may not be in the bucket."""

    @property
    def confirmed(self) -> int:
        """The number of the latest write that is known to have reached the bucket."""
        return self.number - len(self.unconfirmed)

    @property
    def as_stored(self) -> "Revision":
        return self.model_copy(update={"unconfirmed": ()})

    def includes(self, stored: "Revision") -> bool:
        """True if `stored` is this revision, or one that led to it."""
        return stored.number <= self.confirmed or (
            stored.number <= self.number and stored.at in self.unconfirmed
        )

    def next(self, now: datetime) -> "Revision":
        """Return the revision for the next write."""
        unconfirmed = (*self.unconfirmed, now)[-MAX_UNCONFIRMED:]
        return Revision(number=self.number + 1, at=now, unconfirmed=unconfirmed)

    def confirm(self, stored: "Revision") -> "Revision":
        """Return this revision with the knowledge that `stored`, which it includes, is in the bucket."""
        newly_confirmed = max(stored.number - self.confirmed, 0)
        return self.model_copy(update={"unconfirmed": self.unconfirmed[newly_confirmed:]})
