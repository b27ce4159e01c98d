"""A full drill: a recovery's stages, run on a sandbox's machine."""

from pydantic import AwareDatetime, ConfigDict, Field

from wdrip.models.backup.requests import VerifyRequest
from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text


class FullDrillRequest(VerifyRequest):
    """Input of the `FullDrill` workflow. Without a date it takes the newest good backup."""


class ObjectCounts(Stored):
    """What a full drill read through the recovered API server."""

    model_config = ConfigDict(frozen=True)

    objects: int = 0
    secrets: int = 0
    """Included in `objects`."""
    unconverted: int = 0
    """Custom resource kinds that could not be read, because no conversion webhook runs in a sandbox."""


class FullDrillResult(Stored):
    """The verdict of a full drill."""

    model_config = ConfigDict(frozen=True)

    date: str
    """The date of the backup."""
    finished_at: AwareDatetime
    ok: bool
    reason: Text = ""
    """The stage that failed, and why; empty if the drill passed."""
    restore_seconds: float | None = None
    """From the request for a machine until the control plane was ready; None if it did not get that far."""
    read: ObjectCounts = Field(default_factory=ObjectCounts)


class FullDrills(Stored):
    """`wdrip/backup/<name>/full-drills.json`: a cluster's latest full drill."""

    model_config = ConfigDict(frozen=True)

    cluster_uid: str
    last_started: AwareDatetime
    result: FullDrillResult | None = None
    """The latest verdict."""
    problem: Text = ""
    """Why a later drill ended without a verdict, e.g. machines were out of stock; empty if none did."""
