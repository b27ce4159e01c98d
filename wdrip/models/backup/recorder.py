"""What the worker remembers about the recorders on a cluster's masters."""

from pydantic import AwareDatetime, Field

from wdrip import names
from wdrip.models.base.stored import Stored


class CredentialFacts(Stored):
    """Describes the recorders' credential, without any secret."""

    signer: str
    """A digest of the id of the access key that signed it."""
    signed_at: AwareDatetime
    expires_at: AwareDatetime


class RecorderState(Stored):
    """`wdrip/backup/<name>/recorder.json`. It only saves commands: if it is lost, they are sent again."""

    cluster_uid: str
    installed: dict[str, str] = Field(default_factory=dict)
    """The digest of the installed service, by instance id."""
    credential: CredentialFacts | None = None
    """The last one that a master confirmed."""


def recorder_key(cluster: str) -> str:
    """Bucket key of the cluster's `RecorderState`."""
    return f"{names.backup_folder(cluster)}recorder.json"
