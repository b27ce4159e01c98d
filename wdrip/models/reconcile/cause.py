"""Why an attempt failed, as data: planners decide on this, and only quote the attempt's `detail`."""

import hashlib
import re
from dataclasses import replace
from enum import StrEnum
from typing import Self

from wdrip.models.base.refusal import Refusal, find_refusal
from wdrip.models.base.text import truncate, truncate_bytes
from wdrip.models.base.workflow_state import Compact

_MAX_QUOTE_BYTES = 253
"""The limit of a refuser's name and of its message. No Kubernetes object has a longer name."""


class Denial(StrEnum):
    """Why the cloud denied a request."""

    CREDENTIALS = "credentials"
    """It does not accept the access key, its secret or its token."""
    PERMISSION = "permission"
    """The credentials are valid, but lack a permission."""
    ACCOUNT = "account"
    """The account owes money, or its balance is too low."""


_DENIALS = {
    Denial.CREDENTIALS: re.compile(
        r"accessKeyId: the cloud does not accept the key|accessKeySecret: does not match the access key id"
        r"|(^|: )(securityToken|credentials\.\w+): "
    ),
    Denial.PERMISSION: re.compile(
        r"the credentials lack \S+|a Deny statement \(.*\) forbids|grant the access key's user the permission"
    ),
    # Not `InstanceExpired`: a machine whose subscription has expired must get a replacement.
    Denial.ACCOUNT: re.compile(r"Account\.Arrearage|DiskInArrears|NotEnoughBalance|InsufficientBalance"),
}
"""How `wdrip.clients.errors` words these errors. A failed step leaves only its error's text."""

_UNRESPONSIVE = re.compile(
    r"waited \S+ for the Cloud Assistant of|Cloud Assistant did not start the command|\S is still stopped;"
    r"|waited \S+ for \S+ to run; last seen: (Pending|Starting|Stopping|Stopped)"
    r"|waited \S+ for \S+ on \S+; last seen: (not delivered yet|Pending:|Scheduled:)"
)
"""How the activities word that a machine takes no commands."""


class Cause(Compact):
    """Why an attempt failed, or left a part of its work undone."""

    refusal: Refusal | None = None
    """The webhook, policy, quota or RBAC rule that rejected a request."""
    fingerprint: str = ""
    """Equal for errors that differ only in ids, addresses and times."""
    unelected: tuple[str, ...] = ()
    """The components that were not restarted, because they run without leader election."""
    held: bool = False
    """True if the machine was not deleted, because the step found local volumes that the pass had missed."""
    workloads: bool = False
    """True if the machine was not deleted, because its pods could not run elsewhere."""
    starting: bool = False
    """With `workloads`: true if its pods can move once a replica that is still starting is Ready."""
    setup: bool = False
    """True if a file or a command of `nodeSetup` failed. The machine's Node may be Ready all the same."""
    reclaimed: bool = False
    """True if the machine was drained because ECS reclaims it."""
    denial: str = ""
    """A `Denial`; empty if the cloud denied nothing."""
    unresponsive: bool = False
    """True if the machine took no commands."""

    @classmethod
    def from_error(cls, error: str) -> Self:
        """Classify an error when its step ends, before the text is truncated.

        API servers, kubelets and kubeadm say only in the text of an error who refused a request.
        """
        if refusal := find_refusal(error):
            name, message = (
                truncate_bytes(text, _MAX_QUOTE_BYTES) for text in (refusal.name, refusal.message)
            )
            refusal = replace(refusal, name=name, message=message)
        # Mask every word with a digit: ids, addresses and times differ between repeats of one error.
        pattern = re.sub(r"\S*\d\S*", "#", truncate(error)).encode(errors="replace")
        denial = next((kind.value for kind, wording in _DENIALS.items() if wording.search(error)), "")
        return cls(
            refusal=refusal,
            fingerprint=hashlib.sha256(pattern).hexdigest()[:8],
            denial=denial,
            unresponsive=bool(_UNRESPONSIVE.search(error)),
        )
