"""Forgetting the failures that were caused by credentials which no longer apply."""

from datetime import datetime

from wdrip.errors import Denial
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.memory import Memory


def forget_denied_attempts(memory: Memory, credentials: str, at: datetime) -> Memory:
    """Return the memory without the attempts that the cloud denied to earlier credentials.

    They say nothing about a machine or a spec, so they must neither delay a retry nor count towards giving
    up. Call this after an observation, which has proved that the cloud accepts the present credentials.

    credentials: see `Memory.credentials`.
    """
    is_new = memory.credentials not in ("", credentials)
    changed = at if is_new else memory.credentials_changed

    def is_obsolete(attempt: Attempt) -> bool:
        denial = attempt.cause.denial
        if denial == Denial.PERMISSION:
            return changed is not None and attempt.started < min(changed, at)
        return denial == Denial.CREDENTIALS

    if credentials != memory.credentials:
        memory = memory.model_copy(update={"credentials": credentials, "credentials_changed": changed})
    return memory.forget(is_obsolete)
