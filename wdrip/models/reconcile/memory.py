"""The memory: what one reconcile pass stores for the next, such as past attempts and known machines."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import lru_cache

from pydantic import AwareDatetime, Field

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState
from wdrip.models.reconcile.attempt import GROWTH_RETENTION, MAX_ATTEMPTS, RETENTION, Attempt, latest_attempts
from wdrip.models.reconcile.dependents import Dependents
from wdrip.models.reconcile.load import MasterLoad
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.reconcile.machine import KnownMachine, Steps
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.network_check import NetworkCheck
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.shortfall import Shortfall
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.survey import Survey
from wdrip.models.reconcile.system_events import SystemEvents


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
    masters_scaled_from: int = 0
    """The MasterSet's `replicas` before the running scale-down, else its current value; 0 if unknown."""
    masters_reached: int = 0
    """How many of the desired masters the cluster has had; 0 if unknown. Further ones are a scale-up."""
    masters_worked: AwareDatetime | None = None
    """When the last step ended that has priority over the pools. See `Attempt.delays_pools`."""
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
    local_data: dict[str, tuple[LocalVolume, ...]] = Field(default_factory=dict)
    """What was last seen on each machine, by Node name. It outlasts pods, Nodes and recoveries. A machine
    that was seen without data has an empty entry."""
    survey: Survey = Survey()
    resumed_at: AwareDatetime | None = None
    """When the cluster's pause ended; None if that was not within the last hour."""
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

    def machine(self, instance_id: str) -> KnownMachine:
        """Return the machine's record. For one that no pass has observed, begin it."""
        if known := self.machines.get(instance_id):
            return known
        return KnownMachine.from_attempts(_by_subject(_Attempts(self.attempts)).get(instance_id, ()))

    def with_machines(self, machines: Mapping[str, KnownMachine]) -> "Memory":
        return self.model_copy(update={"machines": {**self.machines, **machines}})

    def select(self, is_wanted: Callable[[KnownMachine], object]) -> set[str]:
        """Return the instance ids of the machines whose records match."""
        return {instance_id for instance_id, known in self.machines.items() if is_wanted(known)}

    @property
    def held(self) -> tuple[str, ...]:
        """The instance ids of the held machines, the oldest hold first."""
        holds = ((one.held, one.created, id_) for id_, one in self.machines.items() if one.held)
        return tuple(instance_id for _, _, instance_id in sorted(holds))

    def pool(self, name: str) -> PoolMemory:
        return (self.pools or {}).get(name) or PoolMemory()

    def not_before_resume(self, moment: datetime, instance_id: str = "") -> datetime:
        """Return `moment`, or the end of the cluster's or the machine's pause if that is later."""
        known = self.machines.get(instance_id)
        return max(moment, self.resumed_at or moment, (known and known.resumed) or moment)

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
        """Return the memory with the attempt in its log and in its machine's record."""
        memory = self.model_copy(update={"attempts": (*self.attempts, attempt)}).at(attempt.finished)
        if attempt.delays_pools:
            worked = max(attempt.finished, self.masters_worked or attempt.finished)
            memory = memory.model_copy(update={"masters_worked": worked})
        if known := self.machines.get(attempt.subject):
            return memory.with_machines(
                {attempt.subject: known.model_copy(update={"steps": known.steps.after(attempt)})}
            )
        return memory

    def forget(self, is_obsolete: Callable[[Attempt], bool]) -> "Memory":
        """Return the memory as if these attempts had not been made, in the log and in the records."""
        obsolete = [attempt for attempt in self.attempts if is_obsolete(attempt)]
        if not obsolete:
            return self
        # A record may know more than the log, so it is rebuilt only if such an attempt has changed it.
        subjects = {attempt.subject for attempt in obsolete if Steps().after(attempt) != Steps()}
        attempts = tuple(attempt for attempt in self.attempts if not is_obsolete(attempt))
        machines = {
            id_: known.model_copy(
                update={"steps": known.steps.restarted(one for one in attempts if one.subject == id_)}
            )
            for id_, known in self.machines.items()
            if id_ in subjects
        }
        return self.model_copy(update={"attempts": attempts}).with_machines(machines)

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
