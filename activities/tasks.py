"""Inputs and results of activities: references and facts, never secrets.

They are part of a workflow's history, so none grows with the cluster. A task about a kept cluster has its
key, and the activity reads the record. Only the tasks of a create have the record itself: it is still small,
and newer than the index.
"""

from pydantic import AwareDatetime, BaseModel, ConfigDict

from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import (
    ClusterKey,
    ClusterRecord,
    InfrastructureOutputs,
    MachineRecord,
    Versions,
)
from wdrip.models.config.cluster import Network
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.package import PackageEntry
from wdrip.models.reconcile.decision import Act, QuorumLost, Wait
from wdrip.models.reconcile.memory import Attempt
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan, Stage


class _Task(BaseModel):
    model_config = ConfigDict(extra="forbid")


class ValidationResult(_Task):
    """What the cloud-side checks found for an acceptable configuration."""

    asked: Versions
    actual: Versions
    package: str
    """Name of the software package that provides the requested versions."""
    software: PackageEntry | None = None
    """That package."""
    notes: list[Text]
    """What the person should know, e.g. that the provided version differs from the requested one."""


class OwnershipTask(_Task):
    """Keep a cluster whose workflow is gone, or that another installation keeps."""

    cluster: ClusterKey
    run: str
    """First run of the workflow that is to keep it."""
    take_over: bool = False
    """Take it away from another installation."""


class SecretsTask(_Task):
    """Issue a cluster's secrets."""

    record: ClusterRecord
    token_reference: str | None
    """Bucket key of the sealed kubeadm token; none: one is made."""


class TransitObject(_Task):
    """A temporary object in the bucket."""

    provider: str
    key: str


class MachineTask(_Task):
    """Start a machine in a cluster's network."""

    record: ClusterRecord
    outputs: InfrastructureOutputs


class StartedMachine(_Task):
    """A machine that was requested and may still be starting."""

    record: ClusterRecord
    instance_id: str


class BackendsTask(_Task):
    """The machines behind the API server's load balancer: exactly these."""

    record: ClusterRecord
    stack_id: str
    instance_ids: list[str]


class NodeTask(_Task):
    """Work on one machine of a cluster."""

    record: ClusterRecord
    machine: MachineRecord


class HandoverTask(NodeTask):
    """Give a machine its secrets, encrypted to its own certificate."""

    certificate: str
    """PEM, from the machine."""
    secrets_key: str = ""
    """Bucket key of the sealed bundle; empty: the cluster's own."""


class InitTask(NodeTask):
    """Start the control plane on its first machine."""

    outputs: InfrastructureOutputs
    restored: bool = False
    """Not read; recorded histories have it."""


class ManifestsTask(_Task):
    """Apply a person's manifests to a new cluster."""

    record: ClusterRecord
    reference: str
    """Bucket key of the sealed manifests."""


class AddonsTask(_Task):
    """Check a cluster's add-ons."""

    cluster: ClusterKey
    patience: float
    """Seconds within which they may become healthy."""
    network: Network | None = None
    """See `RecoverTask`."""


class StepTask(_Task):
    """Carry out the step of a decision."""

    cluster: ClusterKey
    act: Act
    attempt_id: str
    """Unique for each attempt, the same when Temporal repeats it; client tokens are derived from it."""


class StepResult(_Task):
    """The result of a step: one attempt for each of its subjects."""

    attempts: tuple[Attempt, ...]


class BackupTask(_Task):
    """Take a backup of a cluster."""

    cluster: ClusterKey
    reason: Text
    """Why now, in words."""
    attempt_id: str
    """Unique for each attempt, the same when Temporal repeats it."""
    from_survivor: bool = False
    """Before a recovery: also without a quorum, then from the answering member with the highest revision, if
    that is above the newest good backup's. Retention spares it for a while."""


class CopyTask(_Task):
    """Copy a backup into the second bucket that its entry names."""

    cluster: ClusterKey
    date: str


class OfferTask(_Task):
    """Plan a recovery."""

    cluster: ClusterKey
    """Of the cluster whose infrastructure is used."""
    request: RecoverRequest
    wanted_masters: int
    last_revision: int | None = None
    """The highest that was ever seen of the cluster."""
    only_while_lost: bool = False
    """A lost quorum is the only reason."""


class SizesTask(_Task):
    """Write the sizes that were last requested into a recovered cluster, before anything acts on the restored
    ones.

    They are those of the bucket's copy of MasterSet and NodePools.
    """

    cluster: ClusterKey
    in_place: bool
    masters: int
    """How many there were, in case the objects are unknown."""


class RecoverTask(_Task):
    """Carry out a recovery, or one stage of it."""

    cluster: ClusterKey
    """The cluster whose infrastructure is used."""
    plan: RecoveryPlan
    attempt_id: str
    """Distinguishes this recovery's machines and objects from another's."""
    machine: MachineRecord | None = None
    """The new first master, once there is one."""
    network: Network | None = None
    """The restored cluster's, once its identity is staged: the record gets it when the recovery has ended."""

    @property
    def backup(self) -> BackupEntry:
        """What is restored."""
        return self.plan.backup

    @property
    def sizes(self) -> SizesTask:
        """To write the target's sizes, as the bucket's copy of MasterSet and NodePools has them."""
        return SizesTask(cluster=self.cluster, in_place=self.plan.in_place, masters=self.plan.wanted_masters)


class UnfinishedStages(_Task):
    """Stages after a recovery's switch that the cluster refused; they are retried."""

    task: RecoverTask
    stages: tuple[Stage, ...]


class RecoveryResult(_Task):
    """The result of a recovery that has switched."""

    machine: MachineRecord
    network: Network | None
    """The restored cluster's; None: as the record has it."""
    old: tuple[str, ...]
    """Instance ids of the machines that were set aside: stopped, with all their data."""
    notes: tuple[Text, ...] = ()
    """What a person should know, e.g. a worker that did not come back in time."""
    addons: AddonHealth | None = None
    """The add-ons' health; None: it could not be checked."""
    unwritten: SizesTask | None = None
    """Sizes that could not be written yet: nothing may act on the restored objects before they are."""
    unfinished: UnfinishedStages | None = None


Recovered = RecoveryResult  # released name


class RetireTask(_Task):
    """Delete the machines that a recovery has set aside."""

    cluster: ClusterKey
    instance_ids: tuple[str, ...]
    attempt_id: str
    """Of that recovery."""


class VerifyTask(_Task):
    """Restore a backup as a drill."""

    cluster: ClusterKey
    date: str = ""
    """Which backup; empty: the newest."""


class ScaleTask(_Task):
    """Write how many masters a cluster should have."""

    cluster: ClusterKey
    replicas: int


class WatchTask(_Task):
    """Wait until something changes that matters."""

    cluster: ClusterKey
    seen: str = ""
    """From the last `Change`; empty: that of the first read, so that only later changes count."""
    until: AwareDatetime | None = None
    """Return by then at the latest; None: when the activity's time is up."""


class Change(_Task):
    """The result of a watch."""

    seen: str
    """Digest of what matters, to be given to the next watch."""
    changed: bool = False
    """Whether it differs from before; False when the time was up."""


class PolicyApprovalTask(_Task):
    """Decide whether a lost quorum may be recovered now without a person's consent."""

    cluster: ClusterKey
    lost: QuorumLost
    since: AwareDatetime
    """When this loss was first observed."""
    plan: RecoveryPlan
    """What is offered."""
    last_automatic: AwareDatetime | None = None
    """When wdrip last recovered the cluster by itself."""


class PolicyApproval(_Task):
    """The policy's answer."""

    by: Text = ""
    """The policy that consents, in words; empty: a person must consent."""
    wait: Wait | None = None
    """The wait, when there is no consent."""
