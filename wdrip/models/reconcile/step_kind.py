"""The kinds of step that a decision can ask for, and what planning has to know about each.

How they are carried out is in workflows/cluster/steps.py.
"""

from dataclasses import dataclass
from enum import Enum, StrEnum, auto


class Preemption(Enum):
    """What may preempt a running step."""

    NEVER = auto()
    """It heals, or takes only seconds, or must not stop halfway."""
    OUTAGE = auto()
    """It cannot proceed while the control plane is down, and may wait half an hour for it."""
    MASTERS = auto()
    """It can wait until the masters are healthy."""
    HEALING = auto()
    """It may last as long as budgets block a drain, and can wait until every machine is healthy."""


@dataclass(frozen=True)
class StepTraits:
    """What planning has to know about a kind of step."""

    preempted_by: Preemption = Preemption.NEVER
    needs_backup: bool = False
    """It changes etcd's membership, or takes a member away for a while: a backup comes first, and another one
    before the next such step on another machine."""
    destructive: bool = False
    """It ends pods, a machine or data: never done to a machine that does not certainly belong to the cluster,
    and limited while many machines are unhealthy at once."""
    replaces: bool = False
    """Another machine, disk or member replaces what it removes: limited per hour."""
    needs_bucket: bool = False
    """It buys or deletes a machine, wipes its disk, or installs software. Never while the bucket is silent:
    another installation may have taken the cluster over, and the software comes from there."""


_ALONE = StepTraits()
_UNLESS_OUTAGE = StepTraits(preempted_by=Preemption.OUTAGE)
_UNLESS_MASTERS = StepTraits(preempted_by=Preemption.MASTERS)
_NEW_MASTER = StepTraits(preempted_by=Preemption.OUTAGE, needs_bucket=True)
_NEW_WORKER = StepTraits(preempted_by=Preemption.MASTERS, needs_bucket=True)
_DESTRUCTIVE = StepTraits(destructive=True)


class StepKind(StrEnum):
    """One change to a cluster. Each is idempotent, and ends by itself: with an outcome, or at its deadline.

    docs/operations/masters.md and healing.md describe each.
    """

    _value_: str
    traits: StepTraits

    def __new__(cls, word: str, traits: StepTraits = _ALONE) -> "StepKind":
        """word: how it is stored and shown."""
        kind = str.__new__(cls, word)
        kind._value_ = word
        kind.traits = traits
        return kind

    # Masters, on the way in.
    LAUNCH_MASTER = "LaunchMaster", _NEW_MASTER
    """Launch the masters' machines of `launches` in parallel, including the software."""
    JOIN_ETCD = (
        "JoinEtcd",
        StepTraits(preempted_by=Preemption.OUTAGE, needs_backup=True, needs_bucket=True),
    )
    """Install, hand over secrets, add the machine as a learner, start its etcd on an empty directory."""
    PROMOTE_MEMBER = "PromoteMember", StepTraits(preempted_by=Preemption.OUTAGE, needs_backup=True)
    """Make a caught-up learner a voter. etcd itself rejects one that is behind."""
    JOIN_CONTROL_PLANE = "JoinControlPlane", _NEW_MASTER
    """`kubeadm join` as masters of `instance_ids`, in parallel, until their Nodes exist."""

    # Masters, on the way out, and all along.
    SET_BACKENDS = "SetBackends"
    """Put exactly `instance_ids` behind the load balancer."""
    MOVE_LEADER = "MoveLeader"
    """Move etcd's leadership from this machine's member to `to_member_id`."""
    REMOVE_MEMBER = "RemoveMember", StepTraits(needs_backup=True, destructive=True, replaces=True)
    """Remove the member from etcd; one that is already gone is success."""
    DEFRAGMENT = "Defragment"
    """Return the space that deletions have freed from the member's database file; ends the alarm of a full
    etcd."""
    BACK_UP = "BackUp", _UNLESS_OUTAGE
    """Take a backup and check its structure."""
    RESTART_CONTROLLERS = "RestartControllers"
    """On the masters of `instance_ids`, in parallel: restart controller manager and scheduler, and write
    their manifests again where these are missing or do not start them."""
    REPAIR_JOINS = "RepairJoins"
    """On the one master of `instance_ids`: write again what is damaged of the objects that joins need."""

    # Any machine.
    DRAIN = "Drain", StepTraits(preempted_by=Preemption.OUTAGE, destructive=True)
    """Cordon, and evict what can be evicted until the deadline; what is left is reported, not waited for."""
    UNCORDON = "Uncordon"
    START_MACHINE = "StartMachine"
    RESTART_SERVICES = "RestartServices"
    """Restart containerd and the kubelet, and on a master an etcd that is not healthy."""
    RENEW_CERTIFICATES = "RenewCertificates"
    """Renew a master's certificates that expire soon, and restart its control plane, but not its etcd."""
    REBOOT = "Reboot", StepTraits(needs_backup=True, destructive=True)
    REPLACE_SYSTEM_DISK = (
        "ReplaceSystemDisk",
        StepTraits(needs_backup=True, destructive=True, replaces=True, needs_bucket=True),
    )
    """Replace the disk, with the same identity and address; joining comes after it."""
    JOIN_WORKER = "JoinWorker", _NEW_WORKER
    """Install and `kubeadm join` as a worker, until the Node exists."""
    DELETE_MACHINE = "DeleteMachine", StepTraits(destructive=True, replaces=True, needs_bucket=True)
    DELETE_NODE = "DeleteNode", _DESTRUCTIVE
    TAG_MACHINES = "TagMachines"
    """Restore the cluster's tags of `instance_ids`: as workers of `node_pool`, else as masters."""

    # Node pools; docs/operations/node-pools.md describes them.
    GROW_POOLS = "GrowPools", _NEW_WORKER
    """Launch the machines of `launches` in parallel, install and join each, until its Node is Ready. One that
    fails does not delay the others; each is recorded as a separate attempt."""
    SHRINK_POOL = (
        "ShrinkPool",
        StepTraits(preempted_by=Preemption.HEALING, destructive=True, needs_bucket=True),
    )
    """Set desiredCapacity when `desired` is given; then, for each of `instance_ids` in parallel: cordon,
    drain, check again whether it still has to go, delete the machine, delete its Node."""
    SET_DESIRED = "SetDesired"
    """Write the autoscaler's `desired` to the pool's desiredCapacity."""
    RELEASE_POOL = "ReleasePool"
    """Remove wdrip's finalizer from a pool without machines."""

    # wdrip's own objects.
    RESTORE_DEFINITIONS = "RestoreDefinitions", _UNLESS_MASTERS
    """Let definitions of MasterSet and NodePool that are being deleted end, define them again, and recreate
    their objects from the copy. No machine is touched."""
