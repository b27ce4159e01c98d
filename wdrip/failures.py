"""The values of `ApplicationError.type` by which workflows and starters recognize failures."""

from typing import TypedDict

INVALID_INPUT = "InvalidInput"
"""Bad input; the details are field, problem and remedy."""
PERMANENT = "PermanentError"
"""A retry cannot help. If an activity has failed, the only detail is a `PermanentDetail`."""
TEMPORARY = "TemporaryError"
CAUSE = "Cause"
"""Inside a failed activity's error, if a request was refused or denied. Its message is a `Cause` as JSON."""
RECORD_GONE = "RecordGone"
"""The index entry of a managed cluster no longer exists."""
TAKEN_OVER = "TakenOver"
"""Another workflow, possibly of another installation, manages the cluster now."""
BEHIND = "Behind"
"""The workflow was behind the bucket, and is catching up. A request that fails so can be sent again."""
OUTDATED = "Outdated"
"""A destructive step could not begin soon after the decision."""
STALLED = "Stalled"
"""Like OUTDATED, but after failed tries."""
CREATE_FAILED = "CreateFailed"
CREATE_CANCELLED = "CreateCancelled"
DELETE_FAILED = "DeleteFailed"
RECOVER_FAILED = "RecoverFailed"
"""A recovery failed before it switched to the new master, and was rolled back."""
RECOVER_NOT_UNDONE = "RecoverNotUndone"
"""A recovery failed before it switched to the new master, and its rollback is incomplete."""
BACKUP_REFUSED = "BackupRefused"
"""The backup that a recovery chose cannot be restored. Another backup may work."""
QUORUM_BACK = "QuorumBack"
"""A recovery was rolled back because etcd regained its quorum before anything was changed."""
SANDBOX_CLOSED = "SandboxClosed"
"""A sandbox closed before it answered a request. Sending the request again opens a new sandbox."""


class PermanentDetail(TypedDict):
    refused: bool
    """True if admission or RBAC rejected a request. The cluster's users can change these rules."""
