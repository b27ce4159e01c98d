"""What is known of a cluster beyond one observation: what was tried, and what was seen before."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from enum import StrEnum
from functools import lru_cache

from pydantic import AwareDatetime, Field

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.step_kind import StepKind

MASTERS = "masters"
"""The group of the masters in `Attempt.group`; a pool's is `pool_group`."""

RETENTION = timedelta(hours=24)
"""How long attempts are kept; no decision uses older ones."""

GROWTHS_REMEMBERED = timedelta(hours=48)
"""How long attempts to grow pools are kept: six failures that are six hours apart must still count as a
series."""

MAX_ATTEMPTS = 400
"""Remembered attempts to grow pools, and as many of all other steps."""


class CertificateEnd(WorkflowState):
    """The first to expire of a master's certificates that wdrip renews."""

    file: str
    """Its path there; of a kubeconfig the client certificate in it."""
    ends: AwareDatetime
    written: AwareDatetime | None = None
    """When it came onto the machine's disk, by the machine's clock. None: an earlier version read it."""
    read: AwareDatetime
    """When the machine reported it."""
    every: dict[str, AwareDatetime] = Field(default_factory=dict)
    """When each certificate on the machine expires, by its path, also those that wdrip does not renew."""


class Outcome(StrEnum):
    """The result of an attempt."""

    DONE = "done"
    """The step was carried out. Whether it helped, the next observation shows."""
    FAILED = "failed"


class Resize(WorkflowState):
    """A write of a pool's `desiredCapacity` by the autoscaler."""

    before: int | None = None
    """None: the field was not set."""
    after: int


class Attempt(WorkflowState):
    """One step that was carried out, on one subject."""

    subject: Text
    """Instance id; zone id for a launch; empty for the cluster."""
    group: Text = ""
    """MASTERS or `pool_group(name)`: what limits count together; empty for the cluster."""
    step: StepKind
    started: AwareDatetime
    finished: AwareDatetime
    outcome: Outcome
    detail: Text = ""
    """Why it failed, or what it could not do."""
    blocked_by: Text = ""
    """`namespace/name` of the PodDisruptionBudget that blocked a drain; otherwise empty."""
    not_deletable: bool = False
    """The machine was to be removed, and deleting it was rejected: it counts as one of those to remove, and
    no other is removed in its place."""
    over_quota: bool = Field(False, exclude_if=lambda over: not over)
    """It failed because the account's quota is used up."""
    only_in: Text = Field("", exclude_if=lambda zone: not zone)
    """The zone that had no machine for pods that can go nowhere else; otherwise empty. Other zones may still
    have some."""
    resize: Resize | None = Field(None, exclude_if=lambda resize: resize is None)
    """What the step wrote, so that another writer who undoes it is noticed."""


def latest_attempts(attempts: Sequence[Attempt], most: int) -> tuple[Attempt, ...]:
    """The latest attempts, oldest first: `most` to grow pools, and as many of all other steps.

    However often pools fail to grow, what was done to masters is not forgotten.
    """
    growths = [each for each in attempts if each.step is StepKind.GROW_POOLS]
    others = [each for each in attempts if each.step is not StepKind.GROW_POOLS]
    kept = {id(each) for each in (*growths[-most:], *others[-most:])}
    return tuple(each for each in attempts if id(each) in kept)


class KnownMachine(WorkflowState):
    """What is remembered of a machine, for when ECS does not list it or its tags are missing."""

    role: str = ""
    node_pool: str = ""
    zone_id: str = ""
    private_ip: str = ""
    created: AwareDatetime
    seen: AwareDatetime
    """The last observation in which it existed."""


class PoolMemory(WorkflowState):
    """What is remembered of the last time that a pool could be read."""

    generation: int = 0
    """Of the spec."""
    shape: str = ""
    """See `NodePoolState.spec_digest`."""
    instance_type: str = ""
    """The instance type of new machines; empty: unknown."""
    gpus: int | None = None
    """Of that type; None: not known."""
    refusal: Text = ""
    """Why the cloud cannot launch such machines; empty when it can."""
    changed: AwareDatetime | None = None
    """When this shape was first seen; None: at the very first observation."""
    under_used_since: dict[str, AwareDatetime] = Field(default_factory=dict)
    """By name of the Node."""
    measured: dict[str, int] = Field(default_factory=dict)
    """What a machine of this instance type and shape offered pods; empty when none was seen."""
    in_vain: tuple[str, ...] = ()
    """Uids of waiting pods that a new machine of this shape did not help."""
    opened: AwareDatetime | None = None
    """See `PoolObservation.opened`."""


class Comparison(WorkflowState):
    """Comparisons of etcd's data that had the same result in a row."""

    first: AwareDatetime
    last: AwareDatetime
    problem: Text = ""
    """Empty: all members had the same data."""


class Repeat(WorkflowState):
    """A step that was carried out and is still called for."""

    count: int
    at: AwareDatetime
    """When a pass first saw the latest of them ended."""


class Obstacle(WorkflowState):
    """Something in the cluster that hinders wdrip although the API server is healthy."""

    reason: str
    """See `wdrip/planning/obstacles.py`."""
    message: Text
    serious: bool = False
    """True if it makes the cluster unhealthy; otherwise `wdrip status` shows it as a note."""


class Memory(WorkflowState):
    """What is known beyond one observation; `wdrip/planning/healing/symptoms.py` updates it before each decision."""

    attempts: tuple[Attempt, ...] = ()
    """Oldest first."""
    first_seen: dict[str, AwareDatetime] = Field(default_factory=dict)
    """Symptom to the time when it was first seen; dropped when an observation does not see it."""
    joined: tuple[str, ...] = ()
    """Instance ids of machines that once had a Node, or are older than this memory: one without a Node has
    lost it."""
    last_members: tuple[EtcdMember, ...] = ()
    """The last membership that could be read."""
    members_read: AwareDatetime | None = None
    """When masters last listed it; None: not recorded."""
    split: bool = False
    """Whether the masters were seen as two clusters of etcd, and not as one since."""
    different_members: tuple[str, ...] = ()
    """Ids of the members whose data differed from that of most when it was last compared."""
    data_compared: AwareDatetime | None = None
    """When wdrip last tried to; None: a comparison is due."""
    comparison_failed: bool = False
    """Whether that try gave no result."""
    comparisons: tuple[Comparison, ...] = ()
    """The latest results, oldest first, for `wdrip get -r operations`."""
    certificates: dict[str, CertificateEnd] = Field(default_factory=dict)
    """By instance id, as the existing masters last reported it."""
    addons: dict[str, bool] = Field(default_factory=lambda: {"DaemonSet kube-proxy": True})
    """The workloads of add-ons that the cluster has had, and whether each was there at the last look. Every
    cluster begins with kube-proxy."""
    machines: dict[str, KnownMachine] = Field(default_factory=dict)
    """By instance id: those of the last observation, and earlier ones for a day."""
    repeats: dict[str, Repeat] = Field(default_factory=dict)
    """By digest of `Act.key`; see `wdrip/planning/pacing.py`."""
    obstacles: tuple[Obstacle, ...] = ()
    """Of the last pass, for `wdrip status`."""
    pools: dict[str, PoolMemory] | None = None
    """By name of the pool; None: not read yet."""
    unelected: tuple[str, ...] = ()
    """Of controller manager and scheduler, those that a user runs without their leader lease."""
    reported: str = ""
    """Digest of the last status."""

    @property
    def deleted_addons(self) -> tuple[str, ...]:
        """Those that a person has deleted: wdrip deletes none, and makes none again."""
        return tuple(addon for addon, is_there in self.addons.items() if not is_there)

    def record(self, attempt: Attempt) -> "Memory":
        """The memory with one more attempt, without those too old to matter."""
        return self.model_copy(update={"attempts": (*self.attempts, attempt)}).at(attempt.finished)

    def at(self, now: datetime) -> "Memory":
        """The memory at a later time, without the attempts that are too old or too many to matter."""
        kept = tuple(
            each
            for each in latest_attempts(self.attempts, MAX_ATTEMPTS)
            if each.finished >= now - (GROWTHS_REMEMBERED if each.step is StepKind.GROW_POOLS else RETENTION)
        )
        return self if kept == self.attempts else self.model_copy(update={"attempts": kept})

    def tried(
        self, subject: str, steps: Iterable[StepKind], since: datetime | None = None
    ) -> tuple[Attempt, ...]:
        """Attempts of any of `steps` on `subject` that ended after `since`, oldest first."""
        wanted = frozenset(steps)
        return tuple(
            each
            for each in _by_subject(_Attempts(self.attempts)).get(subject, ())
            if each.step in wanted and (since is None or each.finished > since)
        )

    def last(self, subject: str, *steps: StepKind) -> Attempt | None:
        """The newest attempt of any of `steps` on `subject`."""
        return next(reversed(self.tried(subject, steps)), None)


class _Attempts:
    """Attempts as a cache's key: the same only if they are the same object, so nothing is compared."""

    def __init__(self, attempts: tuple[Attempt, ...]) -> None:
        self.all = attempts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Attempts) and other.all is self.all

    def __hash__(self) -> int:
        return id(self.all)


@lru_cache(maxsize=16)
def _by_subject(attempts: _Attempts) -> Mapping[str, Sequence[Attempt]]:
    """One decision asks a thousand times what was tried on a machine."""
    found: dict[str, list[Attempt]] = {}
    for each in attempts.all:
        found.setdefault(each.subject, []).append(each)
    return found


def pool_group(pool: str) -> str:
    """The group of a pool's machines in `Attempt.group`."""
    return f"pool/{pool}"
