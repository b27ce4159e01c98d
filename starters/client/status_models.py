"""What `wdrip status` shows of a cluster. The fields are the keys of its JSON output."""

from datetime import datetime
from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, Field

from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase, Versions
from wdrip.models.reconcile.members import Health


class ClusterHealth(StrEnum):
    """A cluster's state in one word."""

    HEALTHY = "Healthy"
    PROGRESSING = "Progressing"
    """An operation is running, and nothing is wrong."""
    UNHEALTHY = "Unhealthy"


class MasterStatus(BaseModel):
    """One master."""

    instance_id: str
    private_ip: str
    zone_id: str
    member: str = ""
    """Id of its member of etcd; empty: it has none, or none is known."""
    leader: bool = False
    learner: bool = False
    health: Health = Health.UNKNOWN
    """Unknown while the members are only remembered."""
    last_health: Health = Health.UNKNOWN
    """At `ClusterStatus.members_seen`."""
    machine: str = ""
    """`gone` or `stopped`; empty if nothing is known to be wrong with it."""
    version: str = ""
    """Kubernetes, of the software package that the machines run."""


class PoolStatus(BaseModel):
    """One node pool; or, with an empty name, workers of which no pool is known."""

    name: str
    desired: int | None = None
    machines: int | None = None
    """None: how many there are is not known."""
    autoscaling: str = ""
    """E.g. `1-5`; empty when the number is a person's alone."""


class BackupStatus(BaseModel):
    """A backup."""

    date: str
    taken_at: AwareDatetime
    quality: Quality


class ClusterStatus(BaseModel):
    """All that is shown of a cluster."""

    name: str
    context: str
    provider: str
    region: str
    health: ClusterHealth
    reasons: list[str] = Field(default_factory=list)
    """Why it is not healthy, the most urgent reason first."""
    phase: Phase
    operation: str = ""
    """The running operation; empty when there is none."""
    waiting_for: str = ""
    waiting_since: datetime | None = None
    waiting_until: datetime | None = None
    then: str = ""
    kept: bool | None = None
    """None: not known."""
    kept_by: str = ""
    endpoint: str = ""
    asked: Versions
    actual: Versions | None = None
    package: str = ""
    desired_masters: int | None = None
    masters: list[MasterStatus] = Field(default_factory=list)
    members_seen: AwareDatetime | None = None
    """When the members were last looked at; None: not known."""
    members_remembered: bool = False
    """True if the members' roles and the database's size could not be confirmed since then."""
    observed_at: AwareDatetime | None = None
    """When the latest stored observation was made."""
    stale: bool = False
    """True if nothing is observing the cluster: masters and pools are as of `observed_at`."""
    api_server_down_since: AwareDatetime | None = None
    """Since when observations have found no healthy API server; the pools' specs are from before."""
    database: str = ""
    """The size of etcd's, in words; empty: not known."""
    certificates: str = ""
    """Until when all of the masters' are valid, in words; empty: not known."""
    deleted_addons: list[str] = Field(default_factory=list)
    """Add-ons that a person has deleted, e.g. `DaemonSet kube-proxy`: wdrip does not make them again."""
    pools: list[PoolStatus] = Field(default_factory=list)
    objects_seen: AwareDatetime | None = None
    """When MasterSet and NodePools were last seen to be as they are shown."""
    last_backup: BackupStatus | None = None
    """The newest that is good."""
    last_verified_backup: BackupStatus | None = None
    """The newest that was restored as a drill."""
    offer: str = ""
    """The recovery that waits for consent, in words."""
    warnings: list[str] = Field(default_factory=list)
    """What needs attention and does not make the cluster unhealthy."""
    reminders: list[str] = Field(default_factory=list)
    """What is left to do about the encryption key of its bucket."""
    notes: list[str] = Field(default_factory=list)
