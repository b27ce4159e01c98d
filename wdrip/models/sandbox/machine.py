"""The limits of a sandbox's machine, and its record in the bucket."""

from datetime import timedelta

from pydantic import AwareDatetime, ConfigDict

from wdrip.models.base.stored import Stored, StoredEnum

MACHINE_LIFETIME = timedelta(hours=2)
"""ECS releases the machine after this time, even if its workflow or Temporal is lost."""

MAX_IDLE = timedelta(minutes=5)
"""How long a sandbox waits for another request."""

MAX_AGE = timedelta(minutes=40)
MAX_REQUESTS = 100
"""When a sandbox reaches either limit, the next request gets a new sandbox."""


class Purpose(StoredEnum):
    """What a sandbox is for. A cluster has at most one for each purpose."""

    OBJECTS = "objects"
    DRILL = "drill"
    REHEARSAL = "rehearsal"


class SandboxMachine(Stored):
    """`wdrip/backup/<name>/sandbox-<purpose>.json`: written before the launch, deleted after the release."""

    model_config = ConfigDict(frozen=True)

    cluster_uid: str
    """The uid of the cluster in whose network the machine runs."""
    purpose: Purpose
    instance_type: str
    instance_id: str = ""
    """Empty while it is being launched."""
    since: AwareDatetime
    release_at: AwareDatetime
    """When ECS releases the machine, unless wdrip has deleted it before."""
    shares_security_group: bool = False
    """True if the machine uses the cluster's security group, because no other could be created."""
