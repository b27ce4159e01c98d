"""A pass's input and result. Both enter the workflow's history, and do not grow with the cluster."""

from enum import StrEnum

from pydantic import AwareDatetime, Field

from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import Compact
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, MachineRecord
from wdrip.models.events.event import Event
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Act, Decision
from wdrip.models.reconcile.local_data import Mount
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.problem import Problem


class Forget(StrEnum):
    """Which part of the memory to discard, because it describes the cluster before a recovery."""

    NOTHING = ""
    MASTERS = "masters"
    """After a recovery in place: the worker nodes still belong to this cluster."""
    ALL = "all"


class LastStep(Compact):
    """The step that the workflow ran last. Its effect may not be observed yet."""

    key: str = ""
    """See `Act.key`; empty when another decision followed it."""
    repeated: int = 0
    """How often it ran in a row."""
    quiet: int = 0
    """How many waits have ended since anything last happened."""


class _ObservationTask(Compact):
    """The input that passes and step watches share."""

    cluster: ClusterKey
    attempts: tuple[Attempt, ...] = ()
    """The attempts of the last few minutes: the memory in the bucket may not have them yet."""
    memory_version: int = 0
    """The newest version of the stored memory that the workflow knows of; 0 if none."""
    seed: Memory | None = None
    """The initial memory of a cluster that an earlier version managed, until the bucket has one."""
    forget: Forget = Forget.NOTHING
    backups: BackupHealth | None = None
    """None if they have not been checked yet."""
    addons: AddonHealth | None = None
    """Their health after the latest recovery; None if there was no recovery."""
    unwritten: Text = ""
    """Why MasterSet and NodePools still have a backup's sizes, if they do. No step may then use them."""
    scale_failure: Text = ""
    """Why the MasterSet lacks the number of masters that an accepted `scale` has requested, if it does."""
    pause: Pause | None = None
    """The cluster's pause. The record in the bucket may not show its beginning or its end yet."""


class PassTask(_ObservationTask):
    """Reconcile a cluster once."""

    due: AwareDatetime | None = None
    """When the pass was due; None means when it was scheduled."""
    last_step: LastStep = LastStep()
    mounts: tuple[Mount, ...] = ()
    """What the watch has reported, and the memory in the bucket lacks."""
    unreported: tuple[Attempt, ...] = ()
    """The attempts since the last status. Each becomes an Event."""
    events: tuple[Event, ...] = ()
    """The other events since the last status."""


class RecordChange(Compact):
    """What a pass changed in the cluster's record, except worker nodes: only the index lists those."""

    updated: AwareDatetime
    added: tuple[MachineRecord, ...] = ()
    """Masters that were added or changed."""
    removed: tuple[str, ...] = ()
    """Instance ids."""
    complete: bool = False
    """True if `added` lists all masters, and replaces the known ones."""

    def of(self, record: ClusterRecord) -> ClusterRecord:
        """Return the record with this change applied."""
        if self.complete:
            return record.model_copy(update={"machines": list(self.added), "updated": self.updated})
        changed = {*self.removed, *(machine.instance_id for machine in self.added)}
        unchanged = [machine for machine in record.machines if machine.instance_id not in changed]
        return record.model_copy(update={"machines": [*unchanged, *self.added], "updated": self.updated})


class ObservationSummary(Compact):
    """What the workflow needs of an observation besides the decision."""

    api: Health
    quorum: bool
    """True if the observation proves that etcd has a quorum. False does not prove that it is lost."""
    replicas: int | None = None
    """The MasterSet's last known `spec.replicas`; None if it was never read."""
    last_revision: int | None = None
    """The highest known revision of etcd."""


class Pass(Compact):
    """The result of one pass."""

    decision: Decision
    masters_settled: bool
    """True if the masters need no step."""
    looked: ObservationSummary
    step_seconds: int | None = None
    """Added to the step's usual deadline: the pool's drain timeout, or the time limits of the set-up."""
    record: RecordChange | None = None
    """None if the record is unchanged."""
    memory_version: int | None = None
    """The version of the stored memory, which includes the task's attempts; None if saving it failed."""
    reported: bool = False
    """True if the statuses and Events in the cluster are up to date."""
    write_failed: bool = False
    """True if a status write failed. The next pass then comes soon, even if all else is settled."""
    measures_load: bool = False
    """True if a master's CPU load or the pod network is being measured. The next pass then comes soon too."""
    notes: tuple[Text, ...] = ()
    """What failed and will be retried by the next pass."""
    uses_spot: bool = False
    """True if the workflow must watch for notices that ECS reclaims spot instances."""
    reclaims: dict[str, str] = Field(default_factory=dict)
    """The notices that have no outcome yet, see `ReclaimTask.machines`."""
    actions_needed: tuple[Problem, ...] = ()
    """The part of the verdict that the Web UI shows."""
    problems: tuple[Problem, ...] = ()
    unknown: tuple[EventKind, ...] = ()
    """For both, see `wdrip.planning.events.problems`."""
    checked_parts: bool = False
    """See `Alerts.observe`."""


class StepWatchTask(_ObservationTask):
    """Watch the cluster while a step runs."""

    step: Act
    report: bool = False
    """True to write the step's progress into the status of MasterSet and NodePools."""
    watched: tuple[str, ...] = ()
    """See `Alerts.watched`."""


class StepPreemption(Compact):
    """Why the running step must be preempted, or else which problems the watch has found."""

    reason: Text
    problems: tuple[Problem, ...] | None = None
    """Set if a watched one has begun or ended. The step continues, and the workflow starts another watch."""
