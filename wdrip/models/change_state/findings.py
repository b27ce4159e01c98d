"""The results of checks. Checks return `Finding`s, which a change's plan stores as `PreflightFinding`s."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from wdrip.errors import InvalidInput
from wdrip.models.base.stored import Stored, StoredEnum


class Status(StrEnum):
    """The outcome of a check, worst first. `wdrip doctor` prints these values."""

    FAILED = "Failed"
    WARNING = "Warning"
    UNKNOWN = "Unknown"
    PASSED = "Passed"


def failed_if(condition: bool) -> Status:
    return Status.FAILED if condition else Status.WARNING


@dataclass(frozen=True)
class Finding:
    """One result of a check of a create, a change, a NodePool's spec or `wdrip doctor`."""

    message: str
    remedy: str = ""
    status: Status = Status.FAILED
    field: str = ""
    """What the message is about, usually a configuration key."""
    warnings: tuple[str, ...] = ()
    """The warnings of a check that has passed. A create stores them as the cluster's notes."""

    @classmethod
    def passed(cls, message: str, warnings: Iterable[str] = ()) -> Self:
        warnings = tuple(warnings)
        return cls(message, status=Status.WARNING if warnings else Status.PASSED, warnings=warnings)

    @classmethod
    def of_error(cls, error: InvalidInput) -> Self:
        return cls(error.problem, error.remedy, field=error.field)

    def in_pool(self, name: str) -> Self:
        """Return a copy that names the NodePool before the field."""
        return replace(self, field=": ".join(filter(None, (f"NodePool {name}", self.field))))

    @property
    def text(self) -> str:
        return f"{self.field}: {self.message}" if self.field else self.message

    def __str__(self) -> str:
        return "; ".join(filter(None, (self.text, *self.warnings, self.remedy)))


class PreflightCheck(StoredEnum):
    """The name of a check, as users see it."""

    SKEW = "skew"
    HEALTH = "health"
    ETCD = "etcd"
    ARGUMENTS = "arguments"
    MANIFESTS = "manifests"
    APIS = "apis"
    CRDS = "crds"
    WEBHOOKS = "webhooks"
    CERTIFICATES = "certificates"
    BUDGETS = "budgets"
    NODES = "nodes"
    POOLS = "pools"
    CAPACITY = "capacity"
    PROXY = "proxy"


class Severity(StoredEnum):
    """What a finding means for the change."""

    ERROR = "Error"
    """The change is rejected, unless the user ignores this check."""
    WARNING = "Warning"
    UNKNOWN = "Unknown"
    """The check could not read what it needs. It has neither passed nor failed."""


class PreflightFinding(Stored):
    """One problem, and what the user can do about it."""

    check: PreflightCheck
    severity: Severity
    problem: str
    remedy: str

    @property
    def blocks(self) -> bool:
        return self.severity is Severity.ERROR

    def __str__(self) -> str:
        return f"{self.check}: {self.problem}; {self.remedy}"
