"""The kinds of step and their properties. workflows/cluster/steps.py says how each is run."""

from dataclasses import dataclass
from enum import Enum, StrEnum, auto


class Preemption(Enum):
    """What may preempt a running step."""

    NEVER = auto()
    """Nothing: the step heals, or takes only seconds, or must not stop halfway."""
    OUTAGE = auto()
    """An outage of the control plane, during which the step would be stuck for up to half an hour."""
    MASTERS = auto()
    """Healing a master."""
    HEALING = auto()
    """Healing any machine: the step lasts for as long as a PodDisruptionBudget blocks a drain."""


@dataclass(frozen=True)
class StepTraits:
    """What the planners must know about a kind of step."""

    preempted_by: Preemption = Preemption.NEVER
    needs_backup: bool = False
    """The step changes etcd's membership or stops a member. A backup is taken before it, and another one
    before the next such step on a different machine."""
    destructive: bool = False
    """The step deletes pods, a machine or data. It runs only on a machine that certainly belongs to the
    cluster, and is limited while many machines are unhealthy."""
    replaces: bool = False
    """The step removes a machine, disk or member that is then replaced. Such steps have an hourly limit."""
    needs_bucket: bool = False
    """The step launches or deletes a machine, wipes its disk, or installs software. It waits while the bucket
    is unreachable: the software is there, and another installation may have taken over the cluster."""
    can_wait: bool = False
    """As planned work, the step begins only in a maintenance window. Leave it False for a step that finishes
    what another began. When the step heals or a user requests it, it never waits."""
    stops_on_pause: bool = False
    """A pause cancels the running step, because it could destroy something hours later. Others run to their
    end."""


_DEFAULT = StepTraits()
_UNLESS_OUTAGE = StepTraits(preempted_by=Preemption.OUTAGE)
_UNLESS_MASTERS = StepTraits(preempted_by=Preemption.MASTERS)
_NEW_MASTER = StepTraits(preempted_by=Preemption.OUTAGE, needs_bucket=True)
_NEW_WORKER = StepTraits(preempted_by=Preemption.MASTERS, needs_bucket=True)
_DESTRUCTIVE = StepTraits(destructive=True)
_CAN_WAIT = StepTraits(can_wait=True)
_WRITES_RECORD = StepTraits(needs_bucket=True)
"""For steps that change only the record. No machine is added or removed until the record is written."""


class StepKind(StrEnum):
    """One change to a cluster. Each is idempotent, and ends by itself with an outcome or at its deadline."""

    _value_: str
    traits: StepTraits

    def __new__(cls, value: str, traits: StepTraits = _DEFAULT) -> "StepKind":
        kind = str.__new__(cls, value)
        kind._value_ = value
        kind.traits = traits
        return kind

    # Adding a master.
    LAUNCH_MASTER = "LaunchMaster", _NEW_MASTER
    """Launch the machines of `launches` in parallel, and install the software."""
    JOIN_ETCD = ("JoinEtcd", StepTraits(preempted_by=Preemption.OUTAGE, needs_backup=True, needs_bucket=True))
    """Install, hand over secrets, add the machine as a learner, start its etcd on an empty directory."""
    PROMOTE_MEMBER = "PromoteMember", StepTraits(preempted_by=Preemption.OUTAGE, needs_backup=True)
    """Make a caught-up learner a voter. etcd itself rejects one that is behind."""
    JOIN_CONTROL_PLANE = "JoinControlPlane", _NEW_MASTER
    """`kubeadm join` as masters of `instance_ids`, in parallel, until their Nodes exist."""
    CHECK_MASTER = "CheckMaster", _UNLESS_MASTERS
    """Check that a change's new master reads Secrets and reaches Services, before it gets requests."""

    # Removing and maintaining masters.
    SET_BACKENDS = "SetBackends"
    """Put exactly `instance_ids` behind the load balancer."""
    MOVE_LEADER = "MoveLeader", _CAN_WAIT
    """Move etcd's leadership from this machine's member to `to_member_id`."""
    REMOVE_MEMBER = "RemoveMember", StepTraits(needs_backup=True, destructive=True, replaces=True)
    """Remove the member from etcd. Succeeds if it is already gone."""
    DEFRAGMENT = "Defragment", _CAN_WAIT
    """Free the unused space in the member's database file, and clear the NOSPACE alarm."""
    BACK_UP = "BackUp", _UNLESS_OUTAGE
    """Take a backup and check its structure."""
    RESTART_CONTROLLERS = "RestartControllers"
    """Restart kube-controller-manager and kube-scheduler on the masters of `instance_ids`, in parallel.
    Rewrite their manifests if these are missing or broken."""
    REPAIR_JOINS = "RepairJoins"
    """Rewrite the damaged objects that `kubeadm join` needs, from the one master of `instance_ids`."""

    # Any machine.
    DRAIN = "Drain", StepTraits(preempted_by=Preemption.OUTAGE, destructive=True)
    """Cordon the Node and evict its pods until the deadline. Remaining pods are only reported."""
    UNCORDON = "Uncordon"
    START_MACHINE = "StartMachine"
    RESTART_SERVICES = "RestartServices"
    """Restart containerd and the kubelet, and on a master an etcd that is not healthy."""
    RENEW_CERTIFICATES = "RenewCertificates", _CAN_WAIT
    """Renew a master's certificates that expire soon, and restart its control plane, but not its etcd."""
    UPDATE_CREDENTIALS = "UpdateCredentials", StepTraits(needs_bucket=True)
    """Give one master, or the worker nodes of `instance_ids`, the CAs and keys that the record names. The
    kubelet restarts, and on a master so do etcd and the control plane."""
    REBOOT = "Reboot", StepTraits(needs_backup=True, destructive=True)
    REPLACE_SYSTEM_DISK = (
        "ReplaceSystemDisk",
        StepTraits(needs_backup=True, destructive=True, replaces=True, needs_bucket=True),
    )
    """Replace the disk. The instance id and the address stay, and the machine must join again."""
    JOIN_WORKER = "JoinWorker", _NEW_WORKER
    """Install and `kubeadm join` as a worker, until the Node exists."""
    DELETE_MACHINE = "DeleteMachine", StepTraits(destructive=True, replaces=True, needs_bucket=True)
    DELETE_NODE = "DeleteNode", _DESTRUCTIVE
    TAG_MACHINES = "TagMachines"
    """Restore the cluster's tags of `instance_ids`: as workers of `node_pool`, else as masters."""

    # Node pools.
    GROW_POOLS = "GrowPools", _NEW_WORKER
    """Launch the machines of `launches` in parallel, install and join each, until its Node is Ready. One that
    fails does not delay the others; each is recorded as a separate attempt."""
    SHRINK_POOL = (
        "ShrinkPool",
        StepTraits(preempted_by=Preemption.HEALING, destructive=True, needs_bucket=True, stops_on_pause=True),
    )
    """Set desiredCapacity if `desired` is given. Then, for all `instance_ids` in parallel: cordon, drain,
    check that the removal is still needed, delete the machine, delete its Node."""
    SET_DESIRED = "SetDesired"
    """Write the autoscaler's `desired` to the pool's desiredCapacity."""
    RELEASE_POOL = "ReleasePool"
    """Remove wdrip's finalizer from a pool without machines."""

    # wdrip's own objects.
    RESTORE_DEFINITIONS = "RestoreDefinitions", _UNLESS_MASTERS
    """Let the deletion of wdrip's CRDs finish, then recreate them and their objects from the stored copy. No
    machine is changed."""

    # The stages of a change.
    RUN_STAGE = "RunStage", StepTraits(preempted_by=Preemption.HEALING, needs_bucket=True)
    """Run the action of the running stage. If it succeeds, the next stage begins."""
    FINISH_STAGE = "FinishStage", _WRITES_RECORD
    """Begin the next stage, because other steps have completed the current one. Only the record changes."""
    STOP_CHANGE = "StopChange", _WRITES_RECORD
    """Stop the change, and roll back to `Act.template` if there is one. Only the record changes."""
