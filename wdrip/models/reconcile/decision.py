"""What a decision can be: act, wait, settled, or quorum lost."""

from collections.abc import Callable, Iterable
from typing import Annotated, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import Text
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["Act", "Decision", "Launch", "QuorumLost", "Settled", "StepKind", "Target", "Wait", "first_of"]

REFUSED = "Refused"
REPLICAS_REFUSED = "ReplicasRefused"
NO_MASTER_SET = "NoMasterSet"
STRAY_MACHINES = "StrayMachines"
"""Conditions that end only when a person changes something: a spec, a number, or what was deleted."""

NOT_SEEN_YET = "NotSeenYet"
"""Condition while a step's effect is not observed yet."""

LAUNCH_FAILED = "LaunchFailed"
QUOTA_EXCEEDED = "QuotaExceeded"
"""Conditions of machines that cannot be launched; the second when the account's quota is the reason."""


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Launch(_Model):
    """A machine to be launched, or to be completed up to a Ready Node."""

    node_pool: str = ""
    """Empty: a master."""
    instance_id: str = ""
    """A worker that already exists: the step that launched it was interrupted."""
    zone_id: str
    """The preferred zone; a worker is launched in another zone of its pool if this one has no stock."""
    only_here: bool = Field(False, exclude_if=lambda only: not only)
    """In another zone the worker would not help the pods that it is for."""


class Target(_Model):
    """The target of a step: the fields of its kind are set, the others empty."""

    instance_id: str = ""
    node_name: str = ""
    member_id: str = ""
    to_member_id: str = ""
    zone_id: str = ""
    """Of the machine; empty when it is gone, or the step has none."""
    node_pool: str = ""
    instance_ids: tuple[str, ...] = ()
    launches: tuple[Launch, ...] = ()
    desired: int | None = None

    @property
    def subject(self) -> str:
        """Under which the attempt is recorded, see `Attempt.subject`."""
        return self.instance_id or self.zone_id


class Act(_Model):
    """Carry out one step, then observe again."""

    kind: Literal["act"] = "act"
    step: StepKind
    target: Target = Target()
    reason: Text
    """Why, for the person who reads the history."""
    group: str = ""
    """See `Attempt.group`."""
    seconds: int | None = Field(None, exclude_if=lambda seconds: seconds is None)
    """How long it may take at most; None: as long as is usual for its kind."""

    @property
    def key(self) -> str:
        """Step and target: two acts of one key do the same."""
        return f"{self.step.value} {self.target.model_dump_json(exclude_defaults=True)}"


class Wait(_Model):
    """There is something to do, but not now."""

    model_config = ConfigDict(validate_by_name=True, serialize_by_alias=True)

    kind: Literal["wait"] = "wait"
    message: Text = Field(alias="reason")
    """What wdrip waits for, or what the user must do. The aliases are the names in recorded histories."""
    until: AwareDatetime | None = None
    """When to observe again at the latest; None: when something changes."""
    reason_code: str = Field(default=Reason.WAITING.value, alias="condition")
    """A `Reason`, of this or another version."""

    @property
    def reason(self) -> str:
        """The message, under the name that `Act` and `QuorumLost` have for it."""
        return self.message

    @property
    def condition(self) -> str:
        """The former name of `reason_code`."""
        return self.reason_code


class Settled(_Model):
    """Everything is as requested."""

    kind: Literal["settled"] = "settled"


class QuorumLost(_Model):
    """etcd has permanently lost its quorum: only a backup, or a survivor's data, can bring the cluster
    back."""

    kind: Literal["quorum-lost"] = "quorum-lost"
    reason: Text
    evidence: tuple[Text, ...]
    """One line for each voter: what happened to it."""
    silent: tuple[Text, ...] = ()
    """Instance ids of running masters that no remedy brought back and that nothing was heard of. They may
    still serve where wdrip cannot see it. Empty when the quorum is lost without them."""


Decision = Annotated[Act | Wait | Settled | QuorumLost, Field(discriminator="kind")]


Gate = Callable[[Decision], Decision]
"""May replace one subject's step by a wait, before the steps of several subjects are compared."""


def first_of(decisions: Iterable[Act | Wait | Settled | QuorumLost]) -> Act | Wait | Settled | QuorumLost:
    """The one to follow: the first that acts or finds quorum lost, else the first that waits, else settled.

    A wait has the reason of the first one, and lasts until the earliest of them ends.

    A wait of one planner does not stop the next: each checks itself what must not happen meanwhile. A lost
    quorum stops all after it.
    """
    held: list[Wait] = []
    for decision in decisions:
        if isinstance(decision, Act | QuorumLost):
            return decision
        if isinstance(decision, Wait):
            held.append(decision)
    if not held:
        return Settled()
    until = min((each.until for each in held if each.until is not None), default=None)
    return held[0].model_copy(update={"until": until})
