"""The outcomes of a decision: act, wait, settled, or quorum lost."""

from collections.abc import Iterable
from typing import Annotated, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.api.conditions import NEEDS_USER, Meanwhile, Reason
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import Compact
from wdrip.models.change_state.template import Template
from wdrip.models.reconcile.step_kind import StepKind


class _Model(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Launch(Compact):
    """A machine to launch, or one that exists and must still get a Ready Node."""

    node_pool: str = ""
    """Empty: a master."""
    instance_id: str = ""
    """Set if the worker exists already, because the step that launched it was interrupted."""
    zone_id: str
    """The preferred zone; a worker is launched in another zone of its pool if this one has no stock."""
    only_here: bool = False
    """True if a worker in another zone would not help: the pods can run only in this one."""
    rollout: bool = False
    """True during a rollout: the launch then fails unless a pod on the machine reaches a Service by name."""
    replaces: str = ""
    """The instance id of the machine for which this one is launched, and which is removed afterwards."""
    reclaim: bool = False
    """True if ECS is reclaiming that machine. It gets one replacement, however often this launch is made."""


class Target(Compact):
    """What a step acts on. Each kind of step sets only the fields that it needs."""

    instance_id: str = ""
    node_name: str = ""
    member_id: str = ""
    to_member_id: str = ""
    zone_id: str = ""
    """The machine's zone; empty if the machine is gone or the step has none."""
    node_pool: str = ""
    instance_ids: tuple[str, ...] = ()
    launches: tuple[Launch, ...] = ()
    desired: int | None = None
    heirs: tuple[str, ...] = ()
    """The replacement Nodes, in the order of `instance_ids`. Each inherits the old Node's user-set labels."""
    rollout: bool = False
    """True if `instance_ids` are removed only because they are outdated."""
    ignores_pinned: bool = False
    """True if the drain proceeds although some pods can run on no other Node. See `Change.ignores_nodes`."""
    held_for: str = ""
    """The value of `names.TAG_HELD` for a master that is held instead of deleted. The planner passes it
    because it also remembers volumes whose pods are gone, which the step could not find."""
    watched: bool = False
    """True if the removal is not urgent, and proceeds only while the evicted pods become Ready elsewhere."""
    spare: bool = False
    """True if `instance_ids` are given up for a machine in a volume's zone. Protected ones then stay."""
    optional_setup: tuple[str, ...] = ()
    """The instance ids of the masters that join even if their set-up fails."""
    stage: str = ""
    """See `Change.position`."""

    @property
    def subject(self) -> str:
        """The key under which the attempt is recorded, see `Attempt.subject`."""
        return self.instance_id or self.zone_id or self.stage


class Act(_Model):
    """Run one step, then observe again."""

    kind: Literal["act"] = "act"
    step: StepKind
    target: Target = Target()
    reason: Text
    """Why the step is needed, for users."""
    group: str = ""
    """See `Attempt.group`."""
    seconds: int | None = None
    """The step's timeout; None: the default of its kind."""
    title: Text = ""
    """What the step does, for users; empty: the title of its kind."""
    template: Template | None = None
    """See `StepKind.STOP_CHANGE`."""

    @property
    def key(self) -> str:
        """Step and target. Two acts with the same key have the same effect."""
        return f"{self.step.value} {self.target.model_dump_json(exclude_defaults=True)}"


class Wait(_Model):
    """There is something to do, but not now."""

    kind: Literal["wait"] = "wait"
    message: Text
    """What wdrip waits for, or what the user must do."""
    until: AwareDatetime | None = None
    """When to observe again at the latest; None: when something changes."""
    reason_code: str = Reason.WAITING.value
    """A `Reason`."""
    subject: str = ""
    """For `MachineHeld`, the instance id: each held machine has a notification of its own."""

    @property
    def is_notice(self) -> bool:
        """True if the wait only informs the user, and no work is pending."""
        return NEEDS_USER.get(self.reason_code) is Meanwhile.CONTINUES

    @property
    def reason(self) -> str:
        """An alias of `message`, to match `Act.reason` and `QuorumLost.reason`."""
        return self.message


class Settled(_Model):
    """Everything is as requested."""

    kind: Literal["settled"] = "settled"


class QuorumLost(_Model):
    """etcd has permanently lost its quorum: only a backup or a surviving member's data can restore it."""

    kind: Literal["quorum-lost"] = "quorum-lost"
    reason: Text
    evidence: tuple[Text, ...]
    """One line for each voter: what happened to it."""
    silent: tuple[Text, ...] = ()
    """Instance ids of running masters that did not respond, even after remediation. They may still serve
    clients that wdrip cannot see. Empty if the quorum is lost regardless of them."""


Decision = Annotated[Act | Wait | Settled | QuorumLost, Field(discriminator="kind")]


def first_of(decisions: Iterable[Act | Wait | Settled | QuorumLost]) -> Act | Wait | Settled | QuorumLost:
    """Return the first Act or QuorumLost, else the first Wait, else Settled.

    Several waits are merged: the result has the earliest deadline, and the first non-notice message.
    One planner's wait does not block later planners: each checks for itself what must not happen meanwhile.
    """
    waits: list[Wait] = []
    for decision in decisions:
        if isinstance(decision, Act | QuorumLost):
            return decision
        if isinstance(decision, Wait):
            waits.append(decision)
    if not waits:
        return Settled()
    until = min((wait.until for wait in waits if wait.until is not None), default=None)
    shown = next((wait for wait in waits if not wait.is_notice), waits[0])
    return shown.model_copy(update={"until": until})
