"""The memory: what one reconcile pass stores for the next, such as past attempts and known machines."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from enum import StrEnum
from functools import lru_cache

from pydantic import AwareDatetime, Field

from wdrip.models.base.log_reference import REFERENCE
from wdrip.models.base.refusal import Refusal
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import Compact, WorkflowState
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.dependents import Dependents
from wdrip.models.reconcile.load import MasterLoad
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.network_check import NetworkCheck
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.pool_facts import AcceptedSpec, Baseline, SpotVolumes
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.shortfall import Shortfall
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.survey import Survey
from wdrip.models.reconcile.system_events import SystemEvents

MASTERS = "masters"
"""The value of `Attempt.group` for masters; see `pool_group` for workers."""

RETENTION = timedelta(hours=24)
"""How long attempts are retained; no decision uses older ones."""

GROWTH_RETENTION = timedelta(hours=48)
"""The retention of attempts to grow pools: six failures, six hours apart, must still count as one series."""

MAX_ATTEMPTS = 400
"""Applies separately to attempts to grow pools and to all other attempts."""

RETAINED_EMPTY_BATCHES = 12
"""How many batches of launches that created no machine are retained for each pool and required zone. They are
retried every few minutes, and would otherwise push out all other attempts."""


class CertificateEnd(WorkflowState):
    """The certificate of a master that expires first, among those that wdrip renews."""

    file: str
    """The path on the machine. For a kubeconfig, the client certificate in it is meant."""
    ends: AwareDatetime
    written: AwareDatetime | None = None
    """When the file was written, by the machine's clock; None if an earlier version of wdrip read it."""
    read: AwareDatetime
    """When the machine reported it."""
    every: dict[str, AwareDatetime] = Field(default_factory=dict)
    """The expiry of every certificate on the machine by path, including those that wdrip does not renew."""


class Outcome(StrEnum):
    """The result of an attempt."""

    DONE = "done"
    """The step ran to its end. The next observation shows whether it helped."""
    FAILED = "failed"


class Resize(WorkflowState):
    """A write of a pool's `desiredCapacity` by the autoscaler."""

    before: int | None = None
    """None: the field was not set."""
    after: int


class Attempt(Compact):
    """One run of a step on one subject."""

    subject: Text
    """Instance id; zone id for a launch; empty for the cluster."""
    group: Text = ""
    """MASTERS or `pool_group(name)`; empty for the cluster. Rate limits count attempts by group."""
    step: StepKind
    started: AwareDatetime
    finished: AwareDatetime
    outcome: Outcome
    detail: Text = ""
    """Why it failed, or what it could not do. For users: no decision depends on its wording."""
    cause: Cause = Cause()
    """`detail` as data."""
    blocked_by: Text = ""
    """`namespace/name` of the PodDisruptionBudget that blocked a drain; otherwise empty."""
    not_deletable: bool = False
    """True if deleting the machine was rejected. It still counts towards the scale-down, so no other machine
    is removed in its place."""
    over_quota: bool = False
    """True if it failed because a quota of the account is used up."""
    only_in: Text = ""
    """The zone that had no stock for pods that can run only there; otherwise empty. Other zones may have
    stock."""
    resize: Resize | None = None
    """What the step wrote, so that wdrip notices when another client reverts it."""
    rollout: bool = False
    """See `Launch.rollout`."""
    replaces: str = ""
    """See `Launch.replaces`."""
    vacated_zone: str = ""
    """The zone in which a removed machine must still be replaced, because volumes can be used only there."""
    vacated: bool = False
    """True if a rollout has removed the machine before it had a replacement."""
    launched: tuple[str, ...] = ()
    """The instance ids of the masters that were launched in the zone, even if the attempt failed later."""

    @property
    def is_empty_launch(self) -> bool:
        """True for a launch that created no machine, e.g. for lack of stock. Its subject is then the zone."""
        is_about_zone = bool(self.subject) and not self.subject.startswith("i-")
        return self.step is StepKind.GROW_POOLS and self.outcome is Outcome.FAILED and is_about_zone

    @property
    def refusal(self) -> Refusal | None:
        """Who rejected the step's request; None if it succeeded, or failed for another reason."""
        return self.cause.refusal if self.outcome is Outcome.FAILED else None

    @property
    def is_reclaim(self) -> bool:
        """True if this attempt drained a spot instance because ECS is reclaiming it."""
        return self.cause.reclaimed

    def describe_failure(self, prefix: str) -> str:
        """Return `prefix` and why it failed. A refusal is shortened so that its remedy fits into a `Text`."""
        if self.refusal is None:
            return f"{prefix}{self.detail or 'no reason given'}"
        log = REFERENCE.search(self.detail)
        return self.refusal.describe(prefix) + (log[0] if log else "")


def latest_attempts(attempts: Sequence[Attempt], limit: int) -> tuple[Attempt, ...]:
    """Return the latest attempts, oldest first: up to `limit` that grow pools, and up to `limit` others.

    The limits are separate so that a pool that keeps failing cannot push out the attempts on masters.
    """
    growths = _drop_old_empty_launches([one for one in attempts if one.step is StepKind.GROW_POOLS])
    others = [attempt for attempt in attempts if attempt.step is not StepKind.GROW_POOLS]
    retained = {id(attempt) for attempt in (*growths[-limit:], *others[-limit:])}
    return tuple(attempt for attempt in attempts if id(attempt) in retained)


def _drop_old_empty_launches(launches: Sequence[Attempt]) -> list[Attempt]:
    """Apply RETAINED_EMPTY_BATCHES. The launches of a batch share their start time."""
    batches: dict[tuple[str, str, bool], set[datetime]] = {}
    retained = []
    for launch in reversed(launches):
        if launch.is_empty_launch:
            newer = batches.setdefault((launch.group, launch.only_in, launch.rollout), set())
            if launch.started not in newer and len(newer) >= RETAINED_EMPTY_BATCHES:
                continue
            newer.add(launch.started)
        retained.append(launch)
    return retained[::-1]


class Reclaim(StrEnum):
    """How far wdrip has got with a spot instance that ECS reclaims."""

    ANNOUNCED = "announced"
    HANDLED = "handled"
    """Its drain and the launch of its replacement have ended, with or without success."""


class KnownMachine(Compact):
    """The last known facts of a machine, for when ECS does not list it or its tags are missing."""

    role: str = ""
    node_pool: str = ""
    zone_id: str = ""
    private_ip: str = ""
    created: AwareDatetime
    seen: AwareDatetime
    """The last observation in which it existed."""
    data_disks: int = 0
    spec: str = ""
    """See `MachineState.spec`."""
    spot: bool = False
    reclaim: Reclaim | None = None
    locked: bool = False
    """True if ECS has locked it, e.g. for an overdue payment."""
    unlocked: AwareDatetime | None = None
    """When its lock was seen to have ended; None if that was not within the last hour."""


class Stall(WorkflowState):
    """Evicted pods that were not Ready again at their deadline."""

    at: AwareDatetime
    """`EvictedWorkloads.since` of their drain."""
    message: Text
    may_retry: bool = False
    """True if another machine's failure may be the cause, so that the stall ends when the pods are Ready."""


class PoolMemory(WorkflowState):
    """The last known state of a pool."""

    generation: int = 0
    """`metadata.generation` of the NodePool."""
    shape: str = ""
    """See `NodePoolState.spec_digest`."""
    instance_type: str = ""
    """The instance type of new machines; empty: unknown."""
    gpus: int | None = None
    """GPUs of that instance type; None: unknown."""
    refusal: Text = ""
    """Why the cloud cannot launch such machines; empty when it can."""
    changed: AwareDatetime | None = None
    """When this spec digest was first observed; None: at the very first observation."""
    under_used_since: dict[str, AwareDatetime] = Field(default_factory=dict)
    """By Node name."""
    measured: dict[str, int] = Field(default_factory=dict)
    """Allocatable resources observed on a Node with this instance type and spec; empty if there was none.
    They include what `kubernetes.reserveResources` reserves."""
    in_vain: tuple[str, ...] = ()
    """UIDs of pending pods that a new machine with this spec did not help."""
    opened: AwareDatetime | None = None
    """See `PoolObservation.newest_schedulable`."""
    first_spec: str = ""
    first_marks: str = ""
    """The pool's digest, and its labels and taints, when they were first observed. These are assumed for a
    machine without `names.TAG_SPEC`, and for a Node without `names.ANNOTATION_LAST_APPLIED`."""
    baseline: Baseline | None = None
    """None until a spec that is not refused has been observed. wdrip 0.6.0 recorded none."""
    size: int | None = None
    """The autoscaler's last decision; None if it made none."""
    size_limit: int | None = None
    """The most machines that the user wants: `autoscaling.max`, or else `desiredCapacity`."""
    machines: int = 0
    """How many machines it has that are not held."""
    ordered_removals: int | None = None
    """How many machines are above that limit because a user lowered it; None if that is unknown."""
    unready_since: AwareDatetime | None = None
    """Since when the evicted workloads have had fewer Ready pods than before their drain."""
    stall: Stall | None = None
    """The latest missed deadline. It stops the rollout even if the pods run again on the old machine."""
    accepted: AcceptedSpec | None = None
    disk_zones: tuple[str, ...] = ()
    spot_volumes: SpotVolumes | None = None
    """For these three, see `PoolObservation`."""


class Comparison(WorkflowState):
    """Consecutive comparisons of the etcd members' data that had the same result."""

    first: AwareDatetime
    last: AwareDatetime
    problem: Text = ""
    """Empty: all members had the same data."""


class Repeat(WorkflowState):
    """A step that has run and that the planners still ask for."""

    count: int
    at: AwareDatetime
    """When a pass first saw that the latest run had ended."""


class Memory(WorkflowState):
    """What is known beyond one observation. `refresh_memory` updates it before each decision."""

    attempts: tuple[Attempt, ...] = ()
    """Oldest first."""
    first_seen: dict[str, AwareDatetime] = Field(default_factory=dict)
    """When each symptom was first observed. An observation without the symptom removes it."""
    joined: tuple[str, ...] = ()
    """Instance ids of machines that once had a Node, or are older than this memory. If one of them has no
    Node, it has lost it."""
    masters_scaled_from: int = 0
    """The MasterSet's `replicas` before the running scale-down, else its current value; 0 if unknown."""
    masters_reached: int = 0
    """How many of the desired masters the cluster has had; 0 if unknown. Further ones are a scale-up."""
    last_members: tuple[EtcdMember, ...] = ()
    """The last membership that could be read."""
    members_read: AwareDatetime | None = None
    """When a master last listed the members; None: not recorded."""
    split: bool = False
    """True if the masters were observed as two etcd clusters, and not as one since."""
    different_members: tuple[str, ...] = ()
    """Ids of the members whose data differed from the majority's in the last comparison."""
    data_compared: AwareDatetime | None = None
    """When wdrip last tried to compare the data; None: a comparison is due."""
    comparison_failed: bool = False
    """True if that attempt gave no result."""
    comparisons: tuple[Comparison, ...] = ()
    """The latest results, oldest first, for `wdrip get -r operations`."""
    certificates: dict[str, CertificateEnd] = Field(default_factory=dict)
    """By instance id, as the existing masters last reported it."""
    addons: dict[str, bool] = Field(default_factory=lambda: {"DaemonSet kube-proxy": True})
    """The add-on workloads that the cluster has had, and whether each existed at the last observation. Every
    cluster starts with kube-proxy."""
    machines: dict[str, KnownMachine] = Field(default_factory=dict)
    """By instance id: those of the last observation, and for a day those that are gone."""
    repeats: dict[str, Repeat] = Field(default_factory=dict)
    """By digest of `Act.key`; see `wdrip/planning/gates/backoff.py`."""
    problems: tuple[Problem, ...] = ()
    """The verdict of the last pass, the worst first. See `wdrip/planning/reconcile/verdict.py`."""
    pools: dict[str, PoolMemory] | None = None
    """By name of the pool; None: not read yet."""
    unelected: tuple[str, ...] = ()
    """The components (kube-controller-manager, kube-scheduler) that a user runs without leader election."""
    reported: str = ""
    """Digest of the last status."""
    pause: Pause | None = None
    """The cluster's pause at the last pass."""
    paused_machines: tuple[str, ...] = ()
    """Instance ids of the machines whose Nodes were last seen with `names.ANNOTATION_PAUSED`."""
    paused_unlisted: tuple[str, ...] = ()
    """The same for the machines that ECS omits. They may be replaced, but are paused again if they return."""
    held: tuple[str, ...] = ()
    """Instance ids of the broken worker nodes that stay because of their local volumes, oldest hold first."""
    lost_volumes: tuple[str, ...] = ()
    """Instance ids of the worker nodes whose PersistentVolumes etcd may have lost, until they work again."""
    unseen_since_recovery: tuple[str, ...] = ()
    """Instance ids of the worker nodes that have not worked since a recovery. Their volumes may be newer than
    the backup."""
    empty_machines: tuple[str, ...] = ()
    """Instance ids of the machines whose Nodes were last observed NotReady, and without local volumes."""
    failed_rejoins: tuple[str, ...] = ()
    """Instance ids of the worker nodes with data disks that failed to join with a new system disk."""
    local_data: dict[str, tuple[LocalVolume, ...]] = Field(default_factory=dict)
    """What was last seen on each machine, by Node name. It outlasts pods, Nodes and recoveries. A machine
    that was seen without data has an empty entry."""
    survey: Survey = Survey()
    lost_nodes: tuple[str, ...] = ()
    """Instance ids of known machines without a Node that no user is known to have deleted: wdrip deleted
    it because the machine seemed gone, it disappeared together with many others, or a backup lacked it."""
    registrations: dict[str, AwareDatetime] = Field(default_factory=dict)
    """The creation time of each machine's Node when the Nodes were last read, by instance id."""
    resumed: dict[str, AwareDatetime] = Field(default_factory=dict)
    """When pauses ended within the last hour, by instance id; the cluster's has the empty key."""
    system_events: SystemEvents | None = None
    """The maintenance that the cloud plans; None: not read yet."""
    shortfalls: dict[str, Shortfall] = Field(default_factory=dict)
    """The masters and the pools that are short of their declared state, by `Attempt.group`."""
    loads: dict[str, MasterLoad] = Field(default_factory=dict)
    """By instance id, for the masters whose CPU load was measured recently."""
    network_check: NetworkCheck | None = None
    """None until a worker node has probed the pod network."""
    credentials: str = ""
    """A digest of the access key's id and the source of credentials, to notice when they are replaced."""
    credentials_changed: AwareDatetime | None = None
    dependents: Dependents | None = None
    """None unless a rotation of the CAs and keys waits for the user."""

    def recall_data(self, node: str) -> NodeData:
        """Return the local data that was last seen on a machine; unknown if wdrip has never looked."""
        if node not in self.local_data:
            return NodeData(unknown="wdrip has not seen its pods and volumes")
        return NodeData(volumes=self.local_data[node])

    def not_before_resume(self, moment: datetime, instance_id: str = "") -> datetime:
        """Return `moment`, or the end of the cluster's or the machine's pause if that is later."""
        cluster_resumed = self.resumed.get("", moment)
        return max(moment, cluster_resumed, self.resumed.get(instance_id, moment))

    @property
    def is_healthy(self) -> bool:
        return not any(problem.is_unhealthy for problem in self.problems)

    @property
    def actions_needed(self) -> tuple[Problem, ...]:
        return tuple(problem for problem in self.problems if problem.needs_user)

    @property
    def warnings(self) -> tuple[Problem, ...]:
        """The problems that leave the cluster healthy."""
        return tuple(problem for problem in self.problems if not problem.is_unhealthy)

    @property
    def deleted_addons(self) -> tuple[str, ...]:
        """The add-ons that a user has deleted. wdrip neither deletes nor recreates add-ons."""
        return tuple(addon for addon, is_there in self.addons.items() if not is_there)

    def record(self, attempt: Attempt) -> "Memory":
        """Return the memory with one more attempt, and without expired ones."""
        return self.model_copy(update={"attempts": (*self.attempts, attempt)}).at(attempt.finished)

    def record_new(self, attempts: Iterable[Attempt]) -> "Memory":
        """Return the memory with these attempts added, skipping duplicates."""
        memory, known = self, set(self.attempts)
        for attempt in sorted(attempts, key=lambda attempt: attempt.finished):
            if attempt not in known:
                memory = memory.record(attempt)
        return memory

    def at(self, now: datetime) -> "Memory":
        """Return the memory as of `now`, without attempts that are too old or too many."""
        retained = tuple(
            attempt
            for attempt in latest_attempts(self.attempts, MAX_ATTEMPTS)
            if attempt.finished
            >= now - (GROWTH_RETENTION if attempt.step is StepKind.GROW_POOLS else RETENTION)
        )
        return self if retained == self.attempts else self.model_copy(update={"attempts": retained})

    def tried(
        self, subject: str, steps: Iterable[StepKind], since: datetime | None = None
    ) -> tuple[Attempt, ...]:
        """Return the attempts of any of `steps` on `subject` that ended after `since`, oldest first."""
        wanted = frozenset(steps)
        return tuple(
            attempt
            for attempt in _by_subject(_Attempts(self.attempts)).get(subject, ())
            if attempt.step in wanted and (since is None or attempt.finished > since)
        )

    def last(self, subject: str, *steps: StepKind) -> Attempt | None:
        """Return the newest attempt of any of `steps` on `subject`."""
        return next(reversed(self.tried(subject, steps)), None)


class _Attempts:
    """A cache key that compares attempts by identity, which is faster than by value."""

    def __init__(self, attempts: tuple[Attempt, ...]) -> None:
        self.all = attempts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Attempts) and other.all is self.all

    def __hash__(self) -> int:
        return id(self.all)


@lru_cache(maxsize=16)
def _by_subject(attempts: _Attempts) -> Mapping[str, Sequence[Attempt]]:
    """Index the attempts by subject: one decision looks them up thousands of times."""
    index: dict[str, list[Attempt]] = {}
    for attempt in attempts.all:
        index.setdefault(attempt.subject, []).append(attempt)
    return index


def pool_group(pool: str) -> str:
    """Return the value of `Attempt.group` for a pool's machines."""
    return f"pool/{pool}"
