"""The one record of each machine: its phase, its data, its pause, and what steps have made of it.

Two functions change it. `Steps.after` writes down a step's result, and
`wdrip.planning.facts.known_machines.update_machines` an observation, which overrules it.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from enum import StrEnum
from functools import reduce
from typing import Self

from pydantic import AwareDatetime

from wdrip.models.base.workflow_state import Compact
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind

NEVER = datetime(1970, 1, 1, tzinfo=UTC)
"""The times of a machine that no pass has observed."""


class MachinePhase(StrEnum):
    """Where a machine is in its life. docs/concepts/architecture.md has the diagram."""

    JOINING = "Joining"
    """It is starting, and has no Ready Node yet."""
    READY = "Ready"
    UNHEALTHY = "Unhealthy"
    """It was Ready or has a Node, and is not Ready now. Healing handles it."""
    FAILED = "Failed"
    """It did not become Ready in time, reported a failure, or failed a rollout's check of Services."""
    REFUSED = "Refused"
    """A webhook or policy refused its join. It is not replaced: a new one would be refused too."""
    HELD = "Held"
    """It is broken, and stays because of its local data or subscription. Another machine takes its place."""
    LEAVING = "Leaving"
    """It is a master that has left etcd for good, or a spot instance that ECS reclaims."""
    GONE = "Gone"
    """The last observation did not show it."""


class EtcdStage(StrEnum):
    """What wdrip has last done about a master's etcd member."""

    OUTSIDE = "outside"
    """It has a new system disk, or its join of etcd has failed."""
    LEARNER = "learner"
    """Its join of etcd has succeeded on the present system disk, so its images are imported."""
    PROMOTED = "promoted"
    REMOVED = "removed"
    REMOVED_BY_HEALING = "removed-by-healing"
    """It gets a new system disk and joins again, unless it is replaced."""
    OLD_DISK = "old-disk"
    """It was removed, and then the replacement of its system disk failed."""


class Reclaim(StrEnum):
    """How far wdrip has got with a spot instance that ECS reclaims."""

    ANNOUNCED = "announced"
    HANDLED = "handled"
    """Its drain and the launch of its replacement have ended, with or without success."""


class StepEnd(Compact):
    """How a step that installs a machine has ended."""

    started: AwareDatetime
    finished: AwareDatetime
    failed: bool = False
    in_setup: bool = False
    """See `Cause.setup`."""
    refused: bool = False
    """True if a webhook or policy rejected one of its requests."""
    rollout: bool = False
    """See `Launch.rollout`."""

    @classmethod
    def of(cls, attempt: Attempt) -> Self:
        return cls(
            started=attempt.started,
            finished=attempt.finished,
            failed=attempt.outcome is Outcome.FAILED,
            in_setup=attempt.cause.setup,
            refused=attempt.refusal is not None,
            rollout=attempt.rollout,
        )


class Steps(Compact):
    """What wdrip's steps have made of a machine. It is dropped two days after the machine works again."""

    launch: StepEnd | None = None
    """The last step that launched the worker node, or resumed its first join. None if none has ended."""
    replaces: str = ""
    """The instance id of the machine for which it was launched."""
    refusal: Attempt | None = None
    """The launch that a webhook or policy refused, for as long as that explains the later failures."""
    join: StepEnd | None = None
    """The last join of the control plane, or a worker node's last join with a new system disk."""
    failed_rejoin: bool = False
    """True if a worker node's last such join has failed, however long ago."""
    new_disk: StepEnd | None = None
    """The replacement of its system disk, until it has tried to join with that."""
    etcd: EtcdStage | None = None
    cordoned: bool = False
    """True if a drain has cordoned its Node, and wdrip has not uncordoned it since."""
    removed: AwareDatetime | None = None
    """When wdrip deleted or retired it."""
    last: AwareDatetime | None = None
    """When the last of these steps ended."""

    def after(self, attempt: Attempt) -> Self:
        """Return the state after a step on the machine."""
        end = StepEnd.of(attempt)
        # The workflow sends its recent attempts again, including failures that the log has dropped.
        if end.failed and self.last is not None and end.finished < self.last:
            return self
        steps = self._after_install(attempt, end) or self._after_other(attempt, failed=end.failed)
        return steps.model_copy(update={"last": end.finished}) if steps else self

    def restarted(self, attempts: Iterable[Attempt] = ()) -> "Steps":
        """Return the state after only these steps. A failed rejoin stays, because it protects data disks."""
        return reduce(Steps.after, attempts, Steps(failed_rejoin=self.failed_rejoin))

    def _after_install(self, attempt: Attempt, end: StepEnd) -> Self | None:
        match attempt.step:
            case StepKind.GROW_POOLS:
                # A refusal does not explain why a machine takes no commands, which could never show its end.
                earlier = self.refusal if end.failed and not attempt.cause.unresponsive else None
                refusal, replaces = attempt if end.refused else earlier, attempt.replaces or self.replaces
                return self.model_copy(update={"launch": end, "replaces": replaces, "refusal": refusal})
            case StepKind.JOIN_WORKER | StepKind.JOIN_CONTROL_PLANE:
                has_failed = end.failed and attempt.step is StepKind.JOIN_WORKER
                return self.model_copy(update={"join": end, "new_disk": None, "failed_rejoin": has_failed})
            case StepKind.REPLACE_SYSTEM_DISK:
                stage = EtcdStage.OLD_DISK if end.failed else EtcdStage.OUTSIDE
                return self.model_copy(update={"new_disk": end, "etcd": stage})
            case StepKind.JOIN_ETCD:
                return self.model_copy(
                    update={"etcd": EtcdStage.OUTSIDE if end.failed else EtcdStage.LEARNER}
                )
            case StepKind.PROMOTE_MEMBER:
                return self.model_copy(update={"etcd": EtcdStage.PROMOTED})
        return None

    def _after_other(self, attempt: Attempt, *, failed: bool) -> Self | None:
        match attempt.step:
            case StepKind.REMOVE_MEMBER:
                stage = EtcdStage.REMOVED_BY_HEALING if attempt.group == MASTERS else EtcdStage.REMOVED
                return self.model_copy(update={"etcd": stage})
            case StepKind.DRAIN | StepKind.UNCORDON:
                return self.model_copy(update={"cordoned": failed or attempt.step is StepKind.DRAIN})
            case StepKind.SHRINK_POOL | StepKind.DELETE_MACHINE:
                return self.model_copy(update={"removed": None if failed else attempt.finished})
        return None

    @property
    def has_failed_join(self) -> bool:
        return self.join is not None and self.join.failed

    @property
    def has_new_disk(self) -> bool:
        """True if it has a new system disk, and has not tried to join with it."""
        return self.new_disk is not None and not self.new_disk.failed


class KnownMachine(Compact):
    """What is known about a machine. It is kept for a day after that is gone: ECS may omit one by mistake."""

    role: str = ""
    node_pool: str = ""
    zone_id: str = ""
    private_ip: str = ""
    created: AwareDatetime = NEVER
    seen: AwareDatetime = NEVER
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

    phase: MachinePhase | None = None
    """None until a pass has read the Nodes."""
    since: AwareDatetime | None = None
    steps: Steps = Steps()

    joined: bool = False
    """True if it once had a Node, or is older than the memory. If it has no Node, it has lost it."""
    registered: AwareDatetime | None = None
    """The creation time of its Node when the Nodes were last read."""
    lost_node: bool = False
    """True if it has no Node, and no user is known to have deleted that: wdrip deleted it because the machine
    seemed gone, it disappeared together with many others, or a backup lacked it."""

    paused: bool = False
    """True if its Node was last seen with `names.ANNOTATION_PAUSED`. See `is_paused`."""
    resumed: AwareDatetime | None = None
    """When its pause ended; None if that was not within the last hour."""

    held: AwareDatetime | None = None
    """Since when the broken worker node stays because of its local data or its subscription."""
    lost_volumes: bool = False
    """True if etcd may have lost the worker node's PersistentVolumes, until it works again."""
    unseen_since_recovery: bool = False
    """True if the worker node has not worked since a recovery. Its volumes may be newer than the backup."""
    empty: bool = False
    """True if its Node was last observed NotReady and without local volumes."""

    @classmethod
    def from_attempts(cls, attempts: Iterable[Attempt]) -> Self:
        """Begin the record of a machine that no pass has observed, with the steps that have launched it."""
        return cls(steps=Steps().restarted(attempts))

    @property
    def is_paused(self) -> bool:
        """A machine that ECS omits may be replaced, but is paused again if it returns."""
        return self.paused and self.phase is not MachinePhase.GONE

    @property
    def has_failed_rejoin(self) -> bool:
        """True if it is a worker node with data disks, and has failed to join with a new system disk."""
        return self.steps.failed_rejoin and self.data_disks > 0

    def in_phase(self, phase: MachinePhase, at: datetime) -> Self:
        return self if phase is self.phase else self.model_copy(update={"phase": phase, "since": at})
