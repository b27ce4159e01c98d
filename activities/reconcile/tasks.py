"""A pass's input and result. Both enter the workflow's history, and do not grow with the cluster."""

from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.text import Text
from wdrip.models.cluster.record import ClusterKey, ClusterRecord, MachineRecord
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile import decision as decisions
from wdrip.models.reconcile.decision import Act, Decision
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Memory

NOT_SEEN_YET = decisions.NOT_SEEN_YET


class _Task(BaseModel):
    # A history is read by the version that wrote it, and by tools of other versions.
    model_config = ConfigDict(extra="ignore", frozen=True)


class Forget(StrEnum):
    """Which part of the memory belongs to another cluster since a recovery."""

    NOTHING = ""
    MASTERS = "masters"
    """A recovery in place: the workers are still this cluster's."""
    ALL = "all"


class LastStep(_Task):
    """The step that the workflow carried out last: its effect may not be observed yet."""

    key: str = ""
    """See `Act.key`; empty when another decision followed it."""
    repeated: int = 0
    """How often it ran in a row."""
    quiet: int = 0
    """Waits since something last happened."""


class _Remembering(_Task):
    """The memory from which an activity starts."""

    cluster: ClusterKey
    attempts: tuple[Attempt, ...] = ()
    """Attempts of the last minutes: the memory in the bucket may not have them yet."""
    memory_version: int = 0
    """Version of the newest memory in the bucket that the workflow knows of; 0: none."""
    seed: Memory | None = None
    """The memory while the bucket has none yet: for a cluster that an earlier version kept."""
    forget: Forget = Forget.NOTHING
    backups: BackupHealth | None = None
    """The health of the backups; None: not checked yet."""
    addons: AddonHealth | None = None
    """Health of the add-ons after the latest recovery; None: there was none."""
    unwritten: Text = ""
    """Why MasterSet and NodePools are still those of a backup: only what does not depend on them is decided.
    Empty: they are what people ask for."""


class PassTask(_Remembering):
    """Reconcile a cluster once."""

    due: AwareDatetime | None = None
    """When it was planned for; None: for now."""
    last_step: LastStep = LastStep()
    unreported: tuple[Attempt, ...] = ()
    """Carried out since the last status: each becomes an Event."""


class RecordChange(_Task):
    """What a pass wrote into the cluster's record, without the workers: only the index names those."""

    updated: AwareDatetime
    added: tuple[MachineRecord, ...] = ()
    """Masters that were added or changed."""
    removed: tuple[str, ...] = ()
    """Instance ids."""
    complete: bool = False
    """Whether `added` are all masters, whatever was known before."""

    def of(self, record: ClusterRecord) -> ClusterRecord:
        """The record after the change."""
        if self.complete:
            return record.model_copy(update={"machines": list(self.added), "updated": self.updated})
        changed = {*self.removed, *(each.instance_id for each in self.added)}
        kept = [each for each in record.machines if each.instance_id not in changed]
        return record.model_copy(update={"machines": [*kept, *self.added], "updated": self.updated})


class ObservationSummary(_Task):
    """What the workflow needs of an observation besides the decision."""

    at: AwareDatetime
    """Nothing reads it any more, but wdrip 0.3.0 needs it after a roll-back."""
    api: Health
    quorum: bool
    """Whether it shows that etcd has its quorum. An observation that does not show it is not evidence of a
    loss."""
    replicas: int | None = None
    """What the MasterSet asks for, or asked for when it was last read; None: it was never read."""
    last_revision: int | None = None
    """The highest revision of etcd that is remembered."""


Looked = ObservationSummary
"""The name in 0.3.0: see docs/compatibility.md."""


class Pass(_Task):
    """The result of one pass."""

    decision: Decision
    """What to do next."""
    masters_settled: bool
    """Whether the masters need no step."""
    looked: ObservationSummary
    step_seconds: int | None = None
    """How long the decided step may take where its pool sets that; None: as usual for its kind."""
    record: RecordChange | None = None
    """None: the record is unchanged."""
    memory_version: int | None = None
    """Of the memory in the bucket, which has the attempts that were given; None: it could not be written."""
    reported: bool = False
    """Whether the cluster's own objects are up to date, including Events."""
    write_failed: bool = Field(False, exclude_if=lambda failed: not failed)
    """Whether a write of the status failed: the next pass comes soon, also if all else is settled."""
    notes: tuple[Text, ...] = ()
    """What failed and will be retried by the next pass."""


class StepWatchTask(_Remembering):
    """Watch the cluster while a step runs."""

    step: Act
    report: bool = False
    """Write the step's progress into the cluster's own objects."""


class StepPreemption(_Task):
    """What cannot wait for the end of the running step."""

    reason: Text
