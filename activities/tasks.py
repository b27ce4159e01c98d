"""Inputs and results of activities: references and facts, never secrets.

They are stored in the workflow's history, so none may grow with the cluster. A task for a managed cluster has
its key, and the activity reads the record. Only the tasks of a create have the record itself, because it is
still small, and newer than the index.
"""

from pydantic import AwareDatetime, BaseModel, Field

from wdrip.models.backup.index import BackupEntry, BackupPurpose
from wdrip.models.base.text import Text
from wdrip.models.change_state.change import ChangeStage
from wdrip.models.change_state.rotation import Rotation
from wdrip.models.cluster.record import (
    ClusterKey,
    ClusterRecord,
    InfrastructureOutputs,
    MachineRecord,
    Versions,
)
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.network import Network
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Act, QuorumLost, Wait
from wdrip.models.reconcile.local_data import Mount
from wdrip.models.recovery.last_changes import LastChanges
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan, Stage


class ValidationResult(BaseModel):
    """The result of checking a valid configuration against the cloud."""

    asked: Versions
    actual: Versions
    package: str
    """Name of the software package that provides the requested versions."""
    software: PackageEntry | None = None
    config: ClusterConfig | None = None
    """The request's configuration, with the safe defaults."""
    image: str = ""
    """The id of the image, if the configuration names a family."""
    continuous_backup: bool | None = None
    """The new cluster's `backup.continuous`."""
    notes: list[Text]
    """Messages for the user, e.g. that the provided version differs from the requested one."""


class OwnershipTask(BaseModel):
    """Make a workflow the owner of a cluster."""

    cluster: ClusterKey
    run: str
    """The id of that workflow's first run."""
    take_over: bool = False
    """Proceed even if another installation manages the cluster."""


class SecretsTask(BaseModel):
    """Issue a cluster's secrets."""

    record: ClusterRecord
    token_reference: str | None
    """See `CreateRequest.token_reference`."""
    setup_reference: str | None = None
    """Bucket key of the encrypted content of the new revisions in `nodeSetup`."""


class TransitObject(BaseModel):
    """A temporary object in the bucket."""

    provider: str
    key: str


class MachineTask(BaseModel):
    """Start a machine in a cluster's network."""

    record: ClusterRecord
    outputs: InfrastructureOutputs


class StartedMachine(BaseModel):
    """A machine that was requested and may still be starting."""

    record: ClusterRecord
    instance_id: str


class BackendsTask(BaseModel):
    """Make exactly these machines the backends of the API server's load balancer."""

    record: ClusterRecord
    stack_id: str
    instance_ids: list[str]


class NodeTask(BaseModel):
    """Work on one machine of a cluster."""

    record: ClusterRecord
    machine: MachineRecord


class HandoverTask(NodeTask):
    """Send a machine its secrets, encrypted with its own certificate."""

    certificate: str
    """PEM, from the machine."""
    secrets_key: str = ""
    """Bucket key of the encrypted secrets; empty for the cluster's own."""


class InitTask(NodeTask):
    """Start the control plane on its first machine."""

    outputs: InfrastructureOutputs


class ManifestsTask(BaseModel):
    """Apply the user's manifests to a new cluster."""

    record: ClusterRecord
    reference: str
    """Bucket key of the encrypted manifests; empty if the request itself had the `objects`."""
    objects: list[dict[str, object]] = Field(default_factory=list)


class AddonsTask(BaseModel):
    """Check a cluster's add-ons."""

    cluster: ClusterKey
    patience: float
    """How many seconds to wait for them to become healthy."""
    network: Network | None = None
    """See `RecoverTask`."""


class StepTask(BaseModel):
    """Run the step that a pass decided on."""

    cluster: ClusterKey
    act: Act
    attempt_id: str
    """Unique for each attempt, but the same when Temporal retries. Client tokens derive from it."""


class StepResult(BaseModel):
    """The result of a step: one attempt for each of its subjects."""

    attempts: tuple[Attempt, ...]


class ReclaimTask(BaseModel):
    """Handle spot instances that ECS is about to reclaim, or wait for further ones."""

    cluster: ClusterKey
    machines: dict[str, str]
    """The pool of each machine, by instance id."""


class BackupTask(BaseModel):
    """Take a backup of a cluster."""

    cluster: ClusterKey
    reason: Text
    attempt_id: str
    """Unique for each attempt, but the same when Temporal retries."""
    from_survivor: bool = False
    """Used before a recovery. Without a quorum, back up the reachable member with the highest revision, if
    that is above the latest good backup's. Retention spares such a backup for a while."""
    purpose: BackupPurpose | None = None
    """None: an operation's if `from_survivor` is set or a change is in its stage BackUp; else routine."""


class CopyTask(BaseModel):
    """Copy a backup into the second bucket that its entry names."""

    cluster: ClusterKey
    date: str


class OfferTask(BaseModel):
    """Plan a recovery."""

    cluster: ClusterKey
    """The cluster whose infrastructure is used."""
    request: RecoverRequest
    wanted_masters: int
    last_revision: int | None = None
    """The highest etcd revision that was ever observed."""
    only_while_lost: bool = False
    """True if a lost quorum is the only reason for the recovery."""
    backup_failure: Text = ""
    """Why the backup just before has failed; empty if it succeeded, or none was tried."""
    memory_version: int = 0
    """The newest version of the stored memory that the workflow knows of; 0 if none."""


class SizesTask(BaseModel):
    """Write the last requested sizes to a recovered cluster, before anything acts on the restored ones.

    They come from the bucket's copy of MasterSet and NodePools.
    """

    cluster: ClusterKey
    in_place: bool
    masters: int
    """The number of masters to use if the bucket has no copy."""
    is_current: bool = False
    """True if the restored objects have the old masters' last changes, and so are newer than that copy."""


class RecoverTask(BaseModel):
    """Run a recovery, or one stage of it."""

    cluster: ClusterKey
    """The cluster whose infrastructure is used."""
    plan: RecoveryPlan
    attempt_id: str
    """Distinguishes this recovery's machines and objects from another's."""
    machine: MachineRecord | None = None
    """The new first master, once there is one."""
    network: Network | None = None
    """The restored cluster's network, once its identity is staged. The record gets it after the recovery."""
    last_changes: LastChanges | None = None
    """What has been taken from the old masters so far."""
    memory_version: int = 0
    """See `OfferTask`."""

    @property
    def backup(self) -> BackupEntry:
        return self.plan.backup

    @property
    def sizes(self) -> SizesTask:
        """The task that writes the desired sizes to the target cluster's MasterSet and NodePools."""
        return SizesTask(
            cluster=self.cluster,
            in_place=self.plan.in_place,
            masters=self.plan.wanted_masters,
            is_current=bool(self.last_changes and self.last_changes.has_quorum),
        )


class UnfinishedStages(BaseModel):
    """The stages after a recovery's switch that the cluster refused, and that are retried."""

    task: RecoverTask
    stages: tuple[Stage, ...]


class RecoveredTrust(BaseModel):
    """The state of the credentials that a recovery has activated."""

    rotation: Rotation
    follow_up: tuple[ChangeStage, ...] = ()
    """The stages that the machines and the restored objects still need."""


class RecoveryResult(BaseModel):
    """The result of a recovery that has switched the load balancer to the new master."""

    machine: MachineRecord
    network: Network | None
    """The restored cluster's network; None if it is the same as in the record."""
    old: tuple[str, ...]
    """Instance ids of the stopped machines that may be deleted. The others are held for their local data."""
    notes: tuple[Text, ...] = ()
    """Messages for the user, e.g. that a worker node did not become Ready in time."""
    addons: AddonHealth | None = None
    """None if the add-ons could not be checked."""
    unwritten: SizesTask | None = None
    """Sizes that could not be written yet. Until they are, nothing may act on the restored objects."""
    unfinished: UnfinishedStages | None = None
    trust: RecoveredTrust | None = None
    """None if neither the target nor the source was ever rotated."""


class RetireTask(BaseModel):
    """Delete or hold the old machines that a recovery has stopped."""

    cluster: ClusterKey
    instance_ids: tuple[str, ...]
    """Those that may be deleted. Every other retired machine is held."""
    attempt_id: str
    """That recovery's `RecoverTask.attempt_id`."""
    in_place: bool = True
    """False if the cluster now has another cluster's objects, which say nothing about these machines."""
    consented: dict[str, tuple[str, ...]] = Field(default_factory=dict)
    """That recovery's `RecoveryPlan.consented_volumes`."""


class VerifyTask(BaseModel):
    """Run a drill: test that a backup can be restored."""

    cluster: ClusterKey
    date: str = ""
    """Identifies the backup; empty for the latest."""


class ScaleTask(BaseModel):
    """Set the MasterSet's replicas."""

    cluster: ClusterKey
    replicas: int


class WatchTask(BaseModel):
    """Wait for a change in the cluster that needs a pass."""

    cluster: ClusterKey
    seen: str = ""
    """The last `WatchResult.seen`. If empty, only changes after the first read count."""
    until: AwareDatetime | None = None
    """When to return at the latest; None for the activity's deadline."""


class WatchResult(BaseModel):
    """The result of a watch."""

    seen: str
    """A digest of the watched state, for the next watch."""
    changed: bool = False
    """False if the time was up without a change."""
    mounts: tuple[Mount, ...] = ()
    """What the pods that have got a Node since the last result mount there."""


class PolicyApprovalTask(BaseModel):
    """Decide whether the policy approves a recovery from a lost quorum now, without a user."""

    cluster: ClusterKey
    lost: QuorumLost
    since: AwareDatetime
    """When this loss was first observed."""
    plan: RecoveryPlan
    last_automatic: AwareDatetime | None = None
    """When the policy last approved a recovery."""


class PolicyApproval(BaseModel):
    """The policy's answer."""

    by: Text = ""
    """Describes the policy that approves; empty if it does not."""
    wait: Wait | None = None
    """What to wait for if the policy does not approve."""
