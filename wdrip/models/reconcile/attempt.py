"""The log of attempts: what each step did, for users, for the backoffs and for the hourly limits."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from enum import StrEnum

from pydantic import AwareDatetime

from wdrip.models.base.refusal import Refusal
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import Compact, WorkflowState
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.step_kind import StepKind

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
    def is_about_machine(self) -> bool:
        """True if its subject is an instance id. That of a launch is one only if a machine was created."""
        return self.subject.startswith("i-")

    @property
    def is_empty_launch(self) -> bool:
        """True for a launch that created no machine, e.g. for lack of stock. Its subject is then the zone."""
        is_about_zone = bool(self.subject) and not self.is_about_machine
        return self.step is StepKind.GROW_POOLS and self.outcome is Outcome.FAILED and is_about_zone

    @property
    def refusal(self) -> Refusal | None:
        """Who rejected the step's request; None if it succeeded, or failed for another reason."""
        return self.cause.refusal if self.outcome is Outcome.FAILED else None

    @property
    def delays_pools(self) -> bool:
        """True for work on the masters or on the whole cluster."""
        return self.group in (MASTERS, "")

    @property
    def is_reclaim(self) -> bool:
        """True if this attempt drained a spot instance because ECS is reclaiming it."""
        return self.cause.reclaimed

    def describe_failure(self, prefix: str) -> str:
        """Return `prefix` and why it failed."""
        return self.cause.describe(prefix, self.detail)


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


def pool_group(pool: str) -> str:
    """Return the value of `Attempt.group` for a pool's machines."""
    return f"pool/{pool}"
