"""What a cluster's last recovery has restored, for a recovery that follows before the next backup."""

from pydantic import AwareDatetime

from wdrip import names
from wdrip.models.backup.index import Date
from wdrip.models.base.stored import Stored


class RestoredState(Stored):
    """The state that one recovery has restored."""

    attempt_id: str
    source: str
    """The name of the cluster whose backup it was."""
    date: Date
    history: str
    revision: int
    """The last revision that was replayed, or else the backup's."""
    time: AwareDatetime
    """When etcd had this state."""
    replaced_until: str
    """The recovered cluster's backups up to this date have the state that the recovery replaced."""
    raised_revision: int = 0
    """The revision at which the recovered etcd began, if its version can skip revisions."""
    has_later_changes: bool = False
    """True if the recovery also took changes from the master of an earlier one, which was never backed up."""


class LastRecovery(Stored):
    """`wdrip/backup/<name>/last-recovery.json`."""

    cluster_uid: str
    restored: RestoredState | None
    previous: RestoredState | None = None
    """It counts again if the last recovery is rolled back."""


def last_recovery_key(cluster: str) -> str:
    return f"{names.backup_folder(cluster)}last-recovery.json"
