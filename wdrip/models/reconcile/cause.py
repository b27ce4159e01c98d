"""Why an attempt failed, as data: planners decide on this, and only quote the attempt's `detail`."""

import hashlib
import re
from dataclasses import replace
from typing import Self

from wdrip.errors import SetupFailedError, UnresponsiveError, find_denial, list_causes
from wdrip.models.base.log_reference import REFERENCE
from wdrip.models.base.refusal import Refusal, extract_refusal
from wdrip.models.base.text import truncate, truncate_bytes
from wdrip.models.base.workflow_state import Compact

_MAX_QUOTE_BYTES = 253
"""The limit of a refuser's name and of its message. No Kubernetes object has a longer name."""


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
    """A `wdrip.errors.Denial`; empty if the cloud denied nothing."""
    unresponsive: bool = False
    """True if the machine took no commands."""

    @classmethod
    def from_error(cls, error: BaseException | str, refusal: Refusal | None = None) -> Self:
        """Classify an error when its step ends. refusal: the one that a mere text describes, if any."""
        text, raised = str(error), None if isinstance(error, str) else error
        if refusal := extract_refusal(raised) if raised else refusal:
            name, message = (
                truncate_bytes(quote, _MAX_QUOTE_BYTES) for quote in (refusal.name, refusal.message)
            )
            refusal = replace(refusal, name=name, message=message)
        # Mask every word with a digit: ids, addresses and times differ between repeats of one error.
        pattern = re.sub(r"\S*\d\S*", "#", truncate(text)).encode(errors="replace")
        return cls(
            refusal=refusal,
            fingerprint=hashlib.sha256(pattern).hexdigest()[:8],
            denial=str(find_denial(raised) or ""),
            setup=isinstance(error, SetupFailedError),
            unresponsive=any(isinstance(one, UnresponsiveError) for one in list_causes(raised)),
        )

    def describe(self, prefix: str, detail: str) -> str:
        """Join `prefix` and `detail`. A refusal is shortened so that its remedy fits into a `Text`."""
        if self.refusal is None:
            return f"{prefix}{detail or 'no reason given'}"
        log = REFERENCE.search(detail)
        return self.refusal.describe(prefix) + (log[0] if log else "")
