"""The machine of a sandbox, as the bucket lists it while it is billed."""

from datetime import timedelta

from pydantic import AwareDatetime, ConfigDict, Field

from wdrip.models.base.stored import Stored, StoredEnum

MACHINE_LIFETIME = timedelta(hours=2)
"""ECS itself releases the machine after this time, so it goes even if its workflow or Temporal is lost."""

MAX_IDLE = timedelta(minutes=5)
"""How long a sandbox waits for another request."""

MAX_AGE = timedelta(minutes=40)
MAX_REQUESTS = 100
"""After either, the next request gets a new sandbox."""


class Purpose(StoredEnum):
    """What a sandbox is for. A cluster has at most one for each purpose."""

    OBJECTS = "objects"
    DRILL = "drill"
    REHEARSAL = "rehearsal"


class SandboxMachine(Stored):
    """`wdrip/backup/<name>/sandbox-<purpose>.json`: written before the launch, deleted after the release."""

    model_config = ConfigDict(frozen=True)

    cluster_uid: str
    """Of the cluster in whose network it runs."""
    purpose: Purpose
    instance_type: str
    instance_id: str = ""
    """Empty while it is being launched."""
    since: AwareDatetime
    release_at: AwareDatetime
    """When ECS releases it, if wdrip has not."""
    shares_security_group: bool = Field(default=False, exclude_if=lambda shares: not shares)
    """True if it is in the cluster's security group, because it could not get one of its own."""
