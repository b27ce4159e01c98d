"""The condition types of MasterSet and NodePool, and every reason that wdrip reports.

docs/reference/conditions.md is generated from this module (`make docs`), with the docstring of each type.
The values are public, so never change one. Models hold them as `str`, so that a reason written by another
version of wdrip can still be read.
"""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import Literal

from pydantic import Field

from wdrip.models.base.parsing import Document
from wdrip.models.base.text import Text


class ConditionType(StrEnum):
    """The `type` of a condition."""

    READY = "Ready"
    """True: the machines match the spec and are healthy. False: wdrip is working or waiting."""

    # MasterSet
    HEALTHY = "Healthy"
    """The verdict of `wdrip status` on the whole cluster. False: the reason and the message are those of its
    worst problem."""
    ACCEPTED = "Accepted"
    """True: `spec.replicas` is valid, though perhaps not recommended. False: it is invalid."""
    BACKED_UP = "BackedUp"
    """True: the backups meet the backup policy. False: they do not. Absent until they have been checked."""
    ADDONS_RECOVERED = "AddOnsRecovered"
    """True: the add-ons work after the last recovery. False: they do not. Absent without a recovery."""
    ADDONS_PRESENT = "AddOnsPresent"
    """False: an add-on was deleted. Otherwise absent."""
    CERTIFICATES_VALID = "CertificatesValid"
    """True: no certificate of a master expires soon. False: one does. Absent until they have been read."""
    MEMORY_SUFFICES = "MemorySuffices"
    """False: a master recently ran out of memory. Otherwise absent."""
    CPU_SUFFICES = "CPUSuffices"
    """False: a master is overloaded. Otherwise absent."""
    POD_NETWORK_CONNECTED = "PodNetworkConnected"
    """False: pods do not reach each other across Nodes. Otherwise absent."""
    CONTROLLERS_RUNNING = "ControllersRunning"
    """True: kube-controller-manager and kube-scheduler are active. False: one is not. Unknown: wdrip cannot
    tell. Absent if their leases could not be read."""
    JOINABLE = "Joinable"
    """False: a new machine cannot join the cluster. Otherwise absent."""
    ETCD_HAS_SPACE = "EtcdHasSpace"
    """True: the etcd database is below 70 % of its quota. False: it is not. Absent if its size is unknown."""
    ETCD_CONSISTENT = "EtcdConsistent"
    """False: the etcd members have different data. Unknown: the comparison failed. Otherwise absent."""
    ETCD_REPORTS_AGREE = "EtcdReportsAgree"
    """False: the masters report different states of etcd. Otherwise absent."""
    API_READABLE = "ApiReadable"
    """False: the API server is healthy, but a read fails. Otherwise absent."""
    WRITES_ACCEPTED = "WritesAccepted"
    """False: wdrip cannot write a status, finalizer, label, Event or CRD. Otherwise absent."""
    NODES_REMOVED = "NodesRemoved"
    """False: a deleted Node still exists. Otherwise absent."""
    PAUSED = "Paused"
    """True: `wdrip pause` has paused the cluster. Otherwise absent."""
    NODES_PAUSED = "NodesPaused"
    """True: a Node has the annotation `wdrip/paused`. Otherwise absent."""
    MAINTENANCE_PENDING = "MaintenancePending"
    """True: work waits for a maintenance window. Otherwise absent."""
    CLOUD_MAINTENANCE = "CloudMaintenance"
    """True: the cloud plans maintenance of a machine. Unknown: that cannot be read. Otherwise absent."""
    MACHINES_LOCKED = "MachinesLocked"
    """True: the cloud has locked a machine. Otherwise absent."""
    SUBSCRIPTIONS = "Subscriptions"
    """True: a machine of the cluster was converted to a subscription. Otherwise absent."""
    CHANGING = "Changing"
    """True: an apply, upgrade or rotation is running. False: the last one stopped. Otherwise absent."""

    # NodePool
    DRAIN_BLOCKED = "DrainBlocked"
    """True: a Node of the pool cannot be drained. False: nothing blocks a drain."""
    PODS_UNPLACED = "PodsUnplaced"
    """True: pods are pending, and more machines would not help. False: none are. Only with autoscaling."""
    DELETION_BLOCKED = "DeletionBlocked"
    """True: the pool was deleted, but its machines are protected. Otherwise absent."""
    SIZE_CONTESTED = "SizeContested"
    """True: the autoscaler and another client overwrite each other's `desiredCapacity`. Otherwise absent."""
    WRITES_REFUSED = "WritesRefused"
    """True: wdrip cannot add its finalizer to the NodePool. Otherwise absent."""
    LOCAL_VOLUMES_AT_RISK = "LocalVolumesAtRisk"
    """True: a spot instance of the pool has a local volume, which a reclaim destroys. Otherwise absent."""
    MACHINES_OUTDATED = "MachinesOutdated"
    """True: the pool has outdated machines that no rollout replaces. Otherwise absent."""


class Reason(StrEnum):
    """The `reason` of a condition or a `Problem`, or the `reason_code` of a `Wait`."""

    # Phases: `Ready` has the phase as its reason unless wdrip is waiting.
    READY = "Ready"
    """Nothing is left to do."""
    WORKING = "Working"
    """A step is running on the masters."""
    GROWING = "Growing"
    """Machines are being added."""
    SHRINKING = "Shrinking"
    """Machines are being drained and deleted."""
    REPLACING = "Replacing"
    """Failed, outdated or reclaimed machines are being replaced."""
    DELETING = "Deleting"
    """The NodePool was deleted, and its machines are being removed."""
    REFUSED = "Refused"
    """The spec cannot be applied. The message says what to change."""
    WAITING = "Waiting"
    """wdrip is waiting, for example for a machine to start. The message says for what."""

    # Any step
    STEP_FAILED = "StepFailed"
    """A step failed and will be retried."""
    NOT_SEEN_YET = "NotSeenYet"
    """A step has run, but its effect has not been observed yet."""
    READ_FAILED = "ReadFailed"
    """The API server is healthy, but a read fails. Steps that need it wait."""
    API_STALE = "ApiStale"
    """The API server returns stale data, so destructive steps wait."""
    BUCKET_SILENT = "BucketSilent"
    """The bucket is unreachable, and the next step needs it."""
    TAGS_MISSING = "TagsMissing"
    """Machines have lost their ECS tags. They are left alone until the tags are restored."""
    MACHINES_UNCLEAR = "MachinesUnclear"
    """ECS does not list some machines, but they may still exist. They are not replaced."""
    CIRCUIT_BREAKER = "Brake"
    """Too many machines failed at once, so the circuit breaker stops wdrip from replacing them."""
    THROTTLED = "Throttled"
    """The hourly limit of replacements or reboots has been reached."""
    LAUNCH_FAILED = "LaunchFailed"
    """Machines could not be launched, for example because the instance type is out of stock."""
    QUOTA_EXCEEDED = "QuotaExceeded"
    """Machines could not be launched because a quota of the account is used up."""
    JOINS_BROKEN = "JoinsBroken"
    """No machine can join: objects that `kubeadm join` needs are damaged, or no controller manager runs."""
    POLICIES_NOT_ENFORCED = "PoliciesNotEnforced"
    """A NetworkPolicy exists, but wdrip's pod network does not enforce it. The message has the remedy."""
    REQUEST_REFUSED = "RequestRefused"
    """A webhook, an admission policy, a quota or RBAC refuses a request. The message names it."""
    PAUSED = "Paused"
    """The cluster is paused, so no step begins."""
    NODE_PAUSED = "NodePaused"
    """A Node has the annotation `wdrip/paused`, so no step touches its machine."""
    OUTSIDE_WINDOW = "OutsideWindow"
    """No maintenance window is open. The message says what waits, and until when."""
    MAINTENANCE_PLANNED = "MaintenancePlanned"
    """ECS has a system event for a machine. The message says which, and when."""
    MAINTENANCE_UNKNOWN = "MaintenanceUnknown"
    """ECS's system events cannot be read, e.g. for lack of a permission."""
    MACHINE_LOCKED = "MachineLocked"
    """ECS has locked a machine, e.g. because the account has an overdue payment."""
    SUBSCRIBED = "Subscribed"
    """The message names the machines that have subscriptions. The MasterSet's says when these expire."""
    SUBSCRIPTION_EXPIRING = "SubscriptionExpiring"
    """A subscription expires within seven days, after which ECS may stop its machine."""
    MACHINE_HELD = "MachineHeld"
    """wdrip does not remove a machine, because it has local volumes or a subscription. The machine is still
    billed. The message says what holds it, and how to allow the removal."""
    WAITING_FOR_WORKLOADS = "WaitingForWorkloads"
    """A rollout waits, with a deadline, for the evicted pods to be Ready again."""

    # Masters and etcd
    MASTER_UNHEALTHY = "MasterUnhealthy"
    """A master is unhealthy or has not finished joining. No master is added until it is healthy."""
    MASTER_OVERLOADED = "MasterOverloaded"
    """A master lacks CPU, and needs a larger instance type. wdrip does not restart, reboot or replace it."""
    JOIN_FAILED = "JoinFailed"
    """Several new masters in a row failed to join. The next attempt is delayed by at least an hour."""
    JOIN_REFUSED = "JoinRefused"
    """A webhook, an admission policy or RBAC refuses a master's join."""
    CONTROLLERS_STALLED = "ControllersStalled"
    """kube-controller-manager or kube-scheduler does not renew its leader lease."""
    QUORUM_AT_RISK = "QuorumAtRisk"
    """The next change to etcd's members would risk the quorum, or the quorum seems to be lost."""
    NO_QUORUM = "NoQuorum"
    """Too few etcd members are healthy, so the masters are not scaled."""
    QUORUM_LOST = "QuorumLost"
    """etcd has lost its quorum permanently. The cluster needs a recovery."""
    ETCD_UNKNOWN = "EtcdUnknown"
    """The API server responds, but the etcd members could not be queried."""
    ETCD_FULL = "EtcdFull"
    """etcd has reached its quota and rejects writes."""
    ETCD_CORRUPT = "EtcdCorrupt"
    """etcd has raised the CORRUPT alarm and rejects writes. Healing is paused."""
    ETCD_SPLIT = "EtcdSplit"
    """The masters form two etcd clusters that both accept writes. wdrip changes nothing."""
    COMMANDS_REFUSED = "CommandsRefused"
    """Cloud Assistant rejects commands for the masters, so etcd cannot be queried."""
    BACKENDS_UNKNOWN = "BackendsUnknown"
    """The load balancer's backends could not be read."""
    LAST_BACKEND = "LastBackend"
    """A master cannot be removed, because it is the load balancer's only backend."""
    REPLICAS_ACCEPTED = "ReplicasAccepted"
    """The number of masters is a recommended one."""
    EVEN_MASTERS = "EvenMasters"
    """The number of masters is even, which tolerates no more failures than one master fewer."""
    MANY_MASTERS = "ManyMasters"
    """More than 7 masters are requested, which slows down every write."""
    REPLICAS_REFUSED = "ReplicasRefused"
    """`spec.replicas` is less than 1, or not a number."""
    VALID = "Valid"
    """The message says when the first certificate expires."""
    EXPIRING = "Ending"
    """A certificate expires within 60 days, or a CA or etcd's certificate within 180 days."""
    OUT_OF_MEMORY = "OutOfMemory"
    """The kernel killed processes on a master. The message names them."""
    LEASES_RENEWED = "LeasesRenewed"
    """Neither leader lease has stalled."""
    NOT_ELECTED = "NotElected"
    """A component runs without leader election, so it has no lease to check."""
    ENOUGH = "Enough"
    """The message gives the size of the database."""
    NEARLY_FULL = "NearlyFull"
    """The database has reached 70 % of its quota."""
    FULL = "Full"
    """etcd has raised the NOSPACE alarm and rejects writes."""
    DATA_DIFFERS = "DataDiffers"
    """The message names the members that differ, and how to replace the wrong one."""
    NOT_COMPARED = "NotCompared"
    """The masters returned no hashes. wdrip retries every hour."""
    REPORTS_DIFFER = "ReportsDiffer"
    """The masters disagree about the members or the quorum. Check the network between them."""
    WRITE_REFUSED = "WriteRefused"
    """A webhook, an admission policy, a quota or RBAC refuses the write. The message names it."""
    WRITE_FAILED = "WriteFailed"
    """The write failed with another error, and will be retried."""
    NODE_TERMINATING = "NodeTerminating"
    """Another controller's finalizer has blocked the deletion of a Node for more than a minute."""

    # Changes
    CHANGE_RUNNING = "ChangeRunning"
    """The message names the change and its stage."""
    CHANGE_STOPPED = "ChangeStopped"
    """The change failed, or a user stopped it. The message says why."""

    # Backups
    BACKUP_RECENT = "BackupRecent"
    """There is a recent, good backup."""
    BACKUP_EXPECTED = "BackupExpected"
    """There is no backup yet, and none is overdue."""
    BACKUPS_PUBLIC = "BackupsPublic"
    """The bucket's permissions let others read the backups."""
    BACKUPS_UNSCHEDULED = "BackupsUnscheduled"
    """The cluster has no backup schedule in Temporal."""
    BACKUPS_PAUSED = "BackupsPaused"
    """The backup schedule is paused."""
    BACKUP_BAD = "BackupBad"
    """The newest backup failed verification."""
    BACKUP_TOO_OLD = "BackupTooOld"
    """The newest good backup is older than the policy allows."""
    BACKUP_FAILED = "BackupFailed"
    """The last attempt to take a backup failed. Changes to etcd's members wait for a backup."""
    BACKUP_MISSED = "BackupMissed"
    """A scheduled backup was not taken."""
    BACKUP_NOT_COPIED = "BackupNotCopied"
    """The copy to the second bucket is overdue."""
    RECORDING_BEHIND = "RecordingBehind"
    """Continuous backup has uploaded no delta for five minutes."""
    RECORDING_GAP = "RecordingGap"
    """A delta after the newest snapshot is missing or damaged. wdrip takes a new snapshot."""
    RECORDING_CLOCK_WRONG = "RecordingClockWrong"
    """The newest deltas have wrong times. Their changes can be recovered, but not selected with `--at`."""
    RECORDING_BAD = "RecordingBad"
    """A drill found the deltas damaged or different from the next snapshot, or etcd was split."""
    RECOVERY_WINDOW_NOT_MET = "RecoveryWindowNotMet"
    """The limit for deltas or base snapshots makes the recoverable range shorter than the recovery window."""
    DRILL_MISSED = "DrillMissed"
    """A restore test (drill) is overdue."""
    DRILL_FAILED = "DrillFailed"
    """The latest full drill failed. Repeat it with `wdrip backup verify NAME --full`."""
    BACKUPS_NOT_UNDERSTOOD = "BackupsNotUnderstood"
    """This version of wdrip cannot read some backups. It never deletes them."""
    BACKUPS_UNKNOWN = "BackupsUnknown"
    """The backups could not be checked."""

    # Add-ons
    ADDONS_READY = "AddOnsReady"
    """The add-ons in kube-system are Ready."""
    ADDONS_NOT_READY = "AddOnsNotReady"
    """An add-on is not Ready. The message says why."""
    ADDONS_UNKNOWN = "AddOnsUnknown"
    """The add-ons could not be checked."""
    ADMISSION_BLOCKS = "AdmissionBlocks"
    """A restored webhook or admission policy blocks the cluster, which cannot recover from that by itself."""
    RECOVERY_UNFINISHED = "RecoveryUnfinished"
    """The add-ons are Ready, but a stage of the recovery is still being retried."""
    DELETED = "Deleted"
    """wdrip does not recreate a deleted add-on. The message names it."""

    # Node pools
    JOINING = "Joining"
    """New machines have started, and their Nodes are not Ready yet."""
    NOT_READY = "NotReady"
    """A Node of the pool is not Ready. Healing takes care of it."""
    DRAIN_BLOCKED = "DrainBlocked"
    """A drain timed out or was refused, and will be retried."""
    ROLLOUT_STOPPED = "RolloutStopped"
    """New machines failed, or an outdated one could not be removed. Change the spec to try again."""
    NOT_DELETABLE = "NotDeletable"
    """A machine could not be deleted, for example because of its deletion protection in ECS."""
    WORKLOAD_UNREADABLE = "WorkloadUnreadable"
    """Pods or PodDisruptionBudgets cannot be read, so the pool does not shrink."""
    DELETION_PROTECTED = "DeletionProtected"
    """The NodePool was deleted while `spec.deletionProtection` is true. Set it to false to proceed."""
    CRD_DELETED = "DefinitionDeleted"
    """A CRD of wdrip was deleted. No machine is deleted; wdrip recreates the CRD and its objects."""
    POD_DISRUPTION_BUDGET = "PodDisruptionBudget"
    """A PodDisruptionBudget allows no eviction. `status.blockingBudget` names it."""
    NOTHING_BLOCKS = "NothingBlocks"
    """No drain is blocked."""
    NO_MACHINE_HELPS = "NoMachineHelps"
    """The message names the first pending pod that a new machine would not help, and says why."""
    NO_PODS_WAITING = "NoneWaits"
    """No pod is pending that a new machine would not help."""
    DISK_ZONE_MISSING = "DiskZoneMissing"
    """A pod's cloud disk needs a machine in its zone. The zone is sold out, or no other machine is spare."""
    NO_ROLLOUT = "NoRollout"
    """No edit has started a rollout, or the pool has opted out. The message says what to do."""
    SPOT_INSTANCE = "SpotInstance"
    """The message names the claims whose local volumes are on spot instances."""
    LOCAL_VOLUME_LOST = "LocalVolumeLost"
    """A pool's machine was reclaimed or released with a local volume. The message names the claim."""
    RESET_BY_ANOTHER_WRITER = "ResetByAnotherWriter"
    """Typically a GitOps tool resets the field. Remove `desiredCapacity` from the manifest."""

    # The cluster as a whole
    NO_PROBLEM = "NoProblem"
    """Nothing makes the cluster unhealthy."""
    NO_POD_NETWORK = "NoPodNetwork"
    """A Node is not Ready because it lacks your own pod network. wdrip does not heal such a Node."""
    MANIFESTS_NOT_APPLIED = "ManifestsNotApplied"
    """The API server has rejected objects of `addons.manifests`. The message names them."""
    CERTIFICATES_EXPIRED = "CertificatesExpired"
    """A certificate of a master has expired. wdrip renews it before any other work."""
    RENEWAL_OVERDUE = "RenewalOverdue"
    """A certificate of a master should have been renewed ten days ago."""
    API_UNREACHABLE = "ApiUnreachable"
    """The API server does not respond, or does not list its Nodes or NodePools."""
    API_UNKNOWN = "ApiUnknown"
    """wdrip could not query the API server, which may work for other clients. Nothing is restarted."""
    CONTROL_PLANE_SILENT = "ControlPlaneSilent"
    """Too few masters respond to tell whether the quorum is lost. wdrip waits."""
    APPROVAL_NEEDED = "ApprovalNeeded"
    """A recovery waits for `wdrip approve`."""
    POD_NETWORK_BLOCKED = "PodNetworkBlocked"
    """A worker node reaches a master, but not through the pod network. Allow UDP port 4789 between them."""
    NO_MASTER_SET = "NoMasterSet"
    """The MasterSet does not exist. Apply it again."""
    STRAY_MACHINES = "StrayMachines"
    """Machines are tagged for a NodePool that does not exist. They are neither healed nor deleted."""
    OBJECTS_NOT_COPIED = "ObjectsNotCopied"
    """A deleted CRD is not recreated until the MasterSet and NodePools have been saved to the bucket."""
    SIZES_NOT_WRITTEN = "SizesNotWritten"
    """After a recovery or a `scale`, the desired numbers of machines could not be written yet."""
    RECORD_NOT_WRITTEN = "RecordNotWritten"
    """The cluster's record could not be written to the bucket."""
    NOT_SEEN = "NotSeen"
    """The cluster has not been observed yet, or the last observation failed."""
    STALLED = "Stalled"
    """The masters, a node pool or other work has been short of its declared state for 30 minutes without
    progress. The message names the cause."""
    ROTATION_WAITING = "RotationWaiting"
    """A rotation of the CAs and keys has waited a week for its completion. The old credentials still work."""
    ROTATION_INTERRUPTED = "RotationInterrupted"
    """A rotation of the CAs and keys has stopped halfway. The message has the command that continues it."""
    CREDENTIALS_OUTDATED = "CredentialsOutdated"
    """A worker node has missed a rotation of the CAs and keys. `wdrip status` shows this as a warning."""
    FAULT = "Fault"
    """A bug in wdrip prevented a decision. The Temporal worker's log has the traceback."""


class Meanwhile(StrEnum):
    """What wdrip does while it waits for a user."""

    STOPS = "stops"
    """The work stops. A command that waits exits with 1."""
    RETRIES = "retries"
    """wdrip retries, which rarely helps until you remove the cause. A command that waits keeps waiting."""
    CONTINUES = "continues"
    """All other work continues. A command that waits is not affected."""


NEEDS_USER: Mapping[str, Meanwhile] = {
    Reason.APPROVAL_NEEDED: Meanwhile.STOPS,
    Reason.NO_MASTER_SET: Meanwhile.STOPS,
    Reason.REFUSED: Meanwhile.STOPS,
    Reason.REPLICAS_REFUSED: Meanwhile.STOPS,
    Reason.STRAY_MACHINES: Meanwhile.STOPS,
    Reason.DELETION_PROTECTED: Meanwhile.STOPS,
    Reason.ROLLOUT_STOPPED: Meanwhile.STOPS,
    Reason.REQUEST_REFUSED: Meanwhile.RETRIES,
    Reason.SIZES_NOT_WRITTEN: Meanwhile.RETRIES,
    Reason.TAGS_MISSING: Meanwhile.RETRIES,
    Reason.COMMANDS_REFUSED: Meanwhile.RETRIES,
    Reason.JOIN_FAILED: Meanwhile.RETRIES,
    Reason.MASTER_OVERLOADED: Meanwhile.RETRIES,
    Reason.FAULT: Meanwhile.RETRIES,
    Reason.STALLED: Meanwhile.RETRIES,
    Reason.NODE_PAUSED: Meanwhile.STOPS,
    Reason.POD_NETWORK_BLOCKED: Meanwhile.CONTINUES,
    Reason.MACHINE_HELD: Meanwhile.CONTINUES,
    Reason.LOCAL_VOLUME_LOST: Meanwhile.CONTINUES,
}
"""The reasons of the waits that need a user, in the order in which they are reported. `wdrip status`,
notifications, metrics, the Web UI and the commands that wait all read this table."""


class Condition(Document):
    """One condition of a status, like `metav1.Condition`.

    Write it without the fields that are None: the API server does not accept null here.
    """

    type: str
    status: Literal["True", "False", "Unknown"]
    reason: str
    message: Text = ""
    last_transition_time: datetime | None = Field(default=None, alias="lastTransitionTime")
    observed_generation: int = Field(default=0, alias="observedGeneration")
