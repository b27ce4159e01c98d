"""What depends on the credentials that a rotation retires. These models hold only names."""

from collections.abc import Iterable
from enum import StrEnum
from itertools import accumulate
from typing import Self

from pydantic import AwareDatetime, Field

from wdrip.models.base.text import Text
from wdrip.models.base.workflow_state import WorkflowState

MAX_BYTES = 200_000
"""For the names of one list, about 4,000 pods. A plan is one payload, and Temporal accepts 2 MB."""


class Dependent(StrEnum):
    """The keys of the lists in a status and in a plan."""

    MACHINES = "machines"
    UNMANAGED_NODES = "unmanagedNodes"
    TOKEN_SECRETS = "tokenSecrets"  # noqa: S105 - not a secret
    PODS = "pods"
    UNREACHABLE_WORKERS = "unreachableWorkers"
    PAUSED_WORKERS = "pausedWorkers"


class NameList(WorkflowState):
    """How many objects were found, and the first of their names."""

    count: int | None = None
    """None if not all objects could be read. `names` then has those that were found."""
    names: tuple[str, ...] = ()
    error: Text = ""
    """Why `count` is unknown."""

    @classmethod
    def of(cls, names: Iterable[str], error: str = "") -> Self:
        ordered = sorted(names)
        fitting = sum(size <= MAX_BYTES for size in accumulate(len(name) + len('"",') for name in ordered))
        return cls(count=None if error else len(ordered), names=tuple(ordered[:fitting]), error=error)

    def first(self, limit: int) -> Self:
        return self.model_copy(update={"names": self.names[:limit]})

    def describe(self) -> str:
        """Return e.g. `a, b and 5 more`, `none` or `not known (why)`."""
        names = ", ".join(self.names)
        if self.count is None:
            return f"{names} and perhaps more ({self.error})" if names else f"not known ({self.error})"
        more = self.count - len(self.names)
        return f"{names} and {more} more" if more else names or "none"


class Dependents(WorkflowState):
    """What still needs the old credentials while a rotation waits for the user."""

    serial: int
    """The `Trust.serial` to which the lists apply."""
    lists: dict[str, NameList] = Field(default_factory=dict)
    """By `Dependent`."""
    read: AwareDatetime | None = None
    """When the Secrets and the pods were read. Every pass lists the machines."""
    pages: int = 0
    """How many requests that took."""
