"""What `wdrip status` shows of a cluster. The fields are the keys of its JSON output."""

from datetime import datetime
from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, Field

from wdrip.models.backup.index import Quality
from wdrip.models.backup.timeline import Recording
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.cluster.progress import ChangeProgress
from wdrip.models.cluster.record import Phase, Versions
from wdrip.models.reconcile.dependents import NameList
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.pause import Pause
from wdrip.models.sandbox.drill import FullDrills
from wdrip.models.sandbox.machine import SandboxMachine


class ClusterHealth(StrEnum):
    """A cluster's state in one word."""

    HEALTHY = "Healthy"
    PROGRESSING = "Progressing"
    """An operation is running, and nothing is wrong."""
    UNHEALTHY = "Unhealthy"


class MasterStatus(BaseModel):
    instance_id: str
    private_ip: str
    zone_id: str
    member: str = ""
    """ID of its etcd member; empty if it has none, or none is known."""
    leader: bool = False
    learner: bool = False
    health: Health = Health.UNKNOWN
    """Unknown while the list of members is stale."""
    last_health: Health = Health.UNKNOWN
    """The member's health at `ClusterStatus.members_seen`."""
    machine: str = ""
    """`gone` or `stopped`; empty if nothing is known to be wrong with it."""
    version: str = ""
    """Kubernetes version of the installed software package."""
    outdated: bool = False
    """True if the master's configuration or package differs from the desired one."""


class PoolStatus(BaseModel):
    """One node pool; with an empty name, the workers whose pool is unknown."""

    name: str
    desired: int | None = None
    machines: int | None = None
    """None if unknown."""
    autoscaling: str = ""
    """E.g. `1-5`; empty without autoscaling."""
    outdated: int = 0


class BackupStatus(BaseModel):
    date: str
    taken_at: AwareDatetime
    quality: Quality


class RotationStatus(BaseModel):
    phase: RotationPhase
    since: AwareDatetime
    interrupted: bool = False
    """True if a user must continue it. A warning has the command."""
    message: str = ""
    """How to complete it; empty unless it waits for that."""
    dependents: dict[str, NameList] = Field(default_factory=dict)
    """What still needs the old credentials, by `Dependent`; empty unless the phase is Waiting."""
    objects_read: AwareDatetime | None = None
    """When the token Secrets and the pods were read."""


class ClusterStatus(BaseModel):
    name: str
    context: str
    provider: str
    region: str
    health: ClusterHealth
    reasons: list[str] = Field(default_factory=list)
    """Why it is not healthy, the most urgent reason first."""
    phase: Phase
    pause: Pause | None = None
    """None unless the cluster is paused."""
    maintenance: str = ""
    """When the next maintenance window opens, as text; empty if the cluster has no windows."""
    operation: str = ""
    """The running operation; empty when there is none."""
    change: ChangeProgress | None = None
    """The running change, or the last one if it has stopped."""
    waiting_for: str = ""
    waiting_since: datetime | None = None
    waiting_until: datetime | None = None
    then: str = ""
    kept: bool | None = None
    """True if the cluster is managed; None if unknown."""
    kept_by: str = ""
    endpoint: str = ""
    asked: Versions
    actual: Versions | None = None
    package: str = ""
    desired_masters: int | None = None
    masters: list[MasterStatus] = Field(default_factory=list)
    members_seen: AwareDatetime | None = None
    """When the etcd members were last observed; None if unknown."""
    members_remembered: bool = False
    """True if the members' roles and the database size are stale: not confirmed since `members_seen`."""
    observed_at: AwareDatetime | None = None
    """When the latest stored observation was made."""
    stale: bool = False
    """True if nothing is observing the cluster: masters and pools are as of `observed_at`."""
    api_server_down_since: AwareDatetime | None = None
    """Since when no API server has been healthy; the pools' specs are older than this."""
    database: str = ""
    """Size of etcd's database, as text; empty if unknown."""
    certificates: str = ""
    """When the first master certificate expires, as text; empty if unknown."""
    rotation: RotationStatus | None = Field(default=None, exclude_if=lambda rotation: rotation is None)
    """The current or last rotation of the CAs and keys."""
    deleted_addons: list[str] = Field(default_factory=list)
    """Add-ons that a user deleted, e.g. `DaemonSet kube-proxy`; wdrip does not create them again."""
    pools: list[PoolStatus] = Field(default_factory=list)
    objects_seen: AwareDatetime | None = None
    """When the MasterSet and NodePools were last observed."""
    last_backup: BackupStatus | None = None
    """The newest good backup."""
    last_verified_backup: BackupStatus | None = None
    """The newest backup that passed a restore test (drill)."""
    continuous_backup: Recording | None = None
    """None if no retained backup was taken with continuous backup."""
    full_drill: FullDrills | None = None
    """None if no full drill has ever begun."""
    sandboxes: list[SandboxMachine] = Field(default_factory=list)
    """The sandbox machines that are running, and billed, in the cluster's network."""
    offer: str = ""
    """The recovery that waits for approval, as text."""
    lacks: dict[str, str] = Field(default_factory=dict)
    """What `wdrip apply NAME --safe-defaults` would add, by key. It does not make the cluster unhealthy."""
    limits: list[str] = Field(default_factory=list)
    """The safe defaults that the cluster cannot have, each with the reason."""
    warnings: list[str] = Field(default_factory=list)
    """Problems that need attention but do not make the cluster unhealthy."""
    reminders: list[str] = Field(default_factory=list)
    """Pending tasks for the bucket's encryption key, such as saving a copy."""
    notes: list[str] = Field(default_factory=list)
