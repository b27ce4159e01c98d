"""Inputs and results of a sandbox's activities: references, never objects or secrets."""

from pydantic import AwareDatetime, BaseModel, ConfigDict

from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.text import Text
from wdrip.models.change.rehearsal import RehearsalRequest
from wdrip.models.cluster.record import ClusterKey, MachineRecord
from wdrip.models.package import PackageEntry
from wdrip.models.recovery.plan import Stage
from wdrip.models.sandbox.drill import FullDrillResult, ObjectCounts
from wdrip.models.sandbox.dump import DumpRequest
from wdrip.models.sandbox.machine import Purpose


class _Task(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class ChooseTask(_Task):
    """Choose the backup of a request, and hold it."""

    request: DumpRequest
    token: str
    """Distinguishes this sandbox's holds and machine from another's."""


class ChosenBackup(_Task):
    """A backup that can be opened."""

    entry: BackupEntry
    package: PackageEntry
    """The package whose etcd and API server open the backup."""
    point: PointInTime | None = None

    @property
    def revision(self) -> int:
        """The revision that is opened: the point's, or else the snapshot's."""
        return (self.point or self.entry).revision


class SandboxTask(_Task):
    """Launch or release the machine of a sandbox."""

    cluster: ClusterKey
    """The cluster in whose network the machine runs."""
    purpose: Purpose
    token: str
    since: AwareDatetime
    """The start of the machine's lifetime."""
    instance_id: str = ""
    """Empty until the launch has succeeded."""


class OpenTask(_Task):
    """Work with a backup on a sandbox's machine."""

    cluster: ClusterKey
    machine: MachineRecord
    backup: ChosenBackup
    rehearsal: bool = False
    """True if the machine also needs the binaries of a rehearsal."""


class Upload(_Task):
    """The multipart upload of a dump."""

    key: str
    upload_id: str


class DumpTask(OpenTask):
    """List objects of the open backup, and upload them."""

    upload: Upload
    request: DumpRequest


class Leftovers(_Task):
    """The holds and uploads that a sandbox must remove from the bucket."""

    provider: str
    token: str
    held: tuple[tuple[str, str], ...] = ()
    """The held backups, as cluster name and date."""
    uploads: tuple[Upload, ...] = ()


class DrillReport(_Task):
    """Reports the start of a full drill, or its end if `result` or `problem` is set."""

    cluster: ClusterKey
    started: AwareDatetime
    result: FullDrillResult | None = None
    problem: Text = ""


class DrillStageTask(OpenTask):
    """Run one of a recovery's stages in a full drill."""

    stage: Stage


class RehearsalTask(OpenTask):
    """Rehearse a version on the open backup."""

    request: RehearsalRequest


class DrillFinding(_Task):
    """The result of a step of a full drill. Failures of the cloud or the machine are raised instead."""

    failure: Text = ""
    """Why a recovery would fail here; empty if it would not."""
    read: ObjectCounts = ObjectCounts()
