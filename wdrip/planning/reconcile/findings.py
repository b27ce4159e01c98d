"""What the planners have found in one pass, by subject, and the choice of one step among all of it."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto
from functools import cached_property

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Settled, Wait, first_of
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.change.sequencer import precedes_healing
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.gates.backoff import Pacer
from wdrip.planning.gates.machine_guards import guard_step, require_reads
from wdrip.planning.gates.pause import is_node_pause, spare_paused_nodes
from wdrip.planning.pools.turns import choose_pool_step
from wdrip.planning.rotation.machines import update_before_harm

MASTER_SET = "masterset"
NODE_POOL = "nodepool/"
CLUSTER = "cluster"
"""The subjects of findings, which are stored and sent to webhooks. A pool's name follows NODE_POOL."""


class Work(IntEnum):
    """The kinds of work, in the order of their priority."""

    TAGS = auto()
    """First, because a lost quorum would prevent it, and it delays other steps only briefly."""
    URGENT_RENEWAL = auto()
    URGENT_STAGE = auto()
    """The place of a step of STAGE that `precedes_healing`."""
    BROKEN_MASTER_CREDENTIALS = auto()
    OUTAGE = auto()
    ALARM = auto()
    HEAL_MASTERS = auto()
    CUT_OFF_CREDENTIALS = auto()
    ORPHANED_NODES = auto()
    HEAL_WORKERS = auto()
    READS = auto()
    CRDS = auto()
    SCALE_MASTERS = auto()
    MAINTENANCE = auto()
    POOLS = auto()
    STAGE = auto()
    CREDENTIALS = auto()
    UNREACHABLE_CREDENTIALS = auto()

    @property
    def supports_healing(self) -> bool:
        """True if only its steps count, because healing explains better why its machine waits."""
        return self in (
            Work.BROKEN_MASTER_CREDENTIALS,
            Work.CUT_OFF_CREDENTIALS,
            Work.UNREACHABLE_CREDENTIALS,
        )


@dataclass(frozen=True)
class Finding:
    """A possible step for one subject, or what blocks it."""

    subject: str
    work: Work
    planned: Act | Wait | QuorumLost
    """What the planner asks for, or the guard that forbids it."""
    decision: Decision
    """The same, or the wait for its backoff or for a read that has failed."""
    machine: str = ""
    """The instance id of the worker node that it heals."""

    @property
    def counts(self) -> bool:
        """False for a wait that is never the reason why its subject waits."""
        return isinstance(self.decision, Act) or not self.work.supports_healing


class Findings:
    """Collects the findings of one pass, and applies the guards and the backoff to their steps."""

    def __init__(self, plane: ControlPlane, released: str = "") -> None:
        """For `released`, see `Pacer`."""
        self.plane, self.pacer = plane, Pacer(plane, released)
        self._found: list[Finding] = []

    def add(self, subject: str, work: Work, *decisions: Decision | None, machine: str = "") -> None:
        for decision in (one for one in decisions if one is not None):
            # A full etcd looks like a stale API server, and only the remedy of the alarm ends that.
            planned = decision if work is Work.ALARM else guard_step(self.plane, decision)
            if not isinstance(planned, Settled):
                self._found.append(Finding(subject, work, planned, self.gate(planned), machine))

    def gate(self, decision: Decision) -> Decision:
        """Delay a step for new credentials, paused Nodes, failed reads or a backoff."""
        plane = self.plane
        spared = spare_paused_nodes(plane.memory, update_before_harm(plane, decision))
        return self.pacer.pace(require_reads(plane, spared))

    def by_priority(self) -> tuple[Finding, ...]:
        def rank(finding: Finding) -> Work:
            is_urgent = finding.work is Work.STAGE and precedes_healing(self.plane, finding.decision)
            return Work.URGENT_STAGE if is_urgent else finding.work

        return tuple(sorted(self._found, key=rank))


@dataclass(frozen=True)
class Plan:
    """The result of `decide`."""

    chosen: Decision
    """The next step, or why there is none."""
    masters: Decision
    """The decision about the masters alone."""
    findings: tuple[Finding, ...] = ()
    """In the order of their priority."""
    pending: frozenset[str] | None = None
    """See `Pacer.pending`; None if the planners did not run."""
    scaling: Mapping[str, ScalingDecision] = field(default_factory=dict)
    """The autoscaler's decisions by pool name, for the NodePools' status and the memory."""
    deferred: tuple[Problem, ...] = ()
    """The work that waits for a maintenance window."""
    complete: bool = False
    """True if all planners ran, and could read the Nodes and NodePools."""

    @property
    def masters_settled(self) -> bool:
        """True if the masters need no step. A wait that only informs the user counts as settled."""
        return isinstance(settle_notice(self.masters), Settled)

    @cached_property
    def _by_subject(self) -> Mapping[str, Sequence[Finding]]:
        by_subject: dict[str, list[Finding]] = {}
        for finding in self.findings:
            by_subject.setdefault(finding.subject, []).append(finding)
        return by_subject

    def about(self, subject: str, *work: Work) -> list[Finding]:
        """Return the subject's findings that count; if kinds of work are given, only those."""
        findings = (one for one in self._by_subject.get(subject, ()) if one.counts)
        return [finding for finding in findings if not work or finding.work in work]

    def for_pool(self, name: str) -> Decision:
        """Return what the pool's own planner asks for, or else why it could not run."""
        if findings := self.about(NODE_POOL + name, Work.POOLS):
            return first_of(finding.planned for finding in findings)
        return (
            Settled() if self.complete else Wait(message=getattr(self.chosen, "reason", "nothing is planned"))
        )


def choose(plane: ControlPlane, findings: Sequence[Finding], gate: Callable[[Act], Decision]) -> Decision:
    """Return the first step of the findings, or else the wait that best explains why there is none.

    gate: applied to the step of the pools, because growing several of them is one step.
    """
    change = plane.record.change if plane.record else None
    is_rotating = change is not None and change.is_active and change.is_rotation

    def may_last_for_days(finding: Finding) -> bool:
        wait = finding.decision
        if not isinstance(wait, Wait):
            return False
        if wait.reason_code == Reason.STEP_FAILED:
            # For example, a Node cannot be deleted.
            return finding.work in (Work.ORPHANED_NODES, Work.HEAL_WORKERS)
        # A rotation continues without a paused worker node that is switched off.
        return (
            is_rotating
            and is_node_pause(wait)
            and finding.work not in (Work.OUTAGE, Work.HEAL_MASTERS, Work.STAGE)
        )

    of_pools = (finding.decision for finding in findings if finding.work is Work.POOLS)
    pool_steps = [decision for decision in of_pools if isinstance(decision, Act)]
    turn = gate(choose_pool_step(plane, pool_steps)) if pool_steps else None
    ordered = sorted((finding for finding in findings if finding.counts), key=may_last_for_days)
    return first_of(turn if turn and one.work is Work.POOLS else one.decision for one in ordered)


def settle_notice(decision: Decision) -> Decision:
    """Return Settled for a wait that only informs the user, so that commands stop waiting."""
    return Settled() if isinstance(decision, Wait) and decision.is_notice else decision
