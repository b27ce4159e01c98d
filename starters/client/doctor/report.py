"""Runs checks, and turns what each returns or raises into one result."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import StrEnum

from activities.create.checklist import Finding
from starters.runtime.logging import log_verbose
from wdrip.errors import InvalidInput, PermanentError, SeveralInvalid, UnreachableError, WdripError


class Status(StrEnum):
    PASSED = "Passed"
    WARNING = "Warning"
    FAILED = "Failed"
    UNKNOWN = "Unknown"
    """It could not be checked."""


@dataclass(frozen=True)
class Result:
    name: str
    status: Status
    message: str
    field: str = ""
    """The key of a configuration file, or the other thing, that a failure concerns."""
    remedy: str = ""

    @property
    def details(self) -> str:
        text = "; ".join(filter(None, (self.message, self.remedy)))
        return f"{self.field}: {text}" if self.field not in ("", self.name) else text


@dataclass
class Report:
    omitted: Collection[str] = ()
    """Names of the checks not to run."""
    results: list[Result] = field(default_factory=list)
    _causes: dict[str, str] = field(default_factory=dict)
    """For each check that failed or was prevented, the name of the one that failed."""

    @property
    def failures(self) -> list[Result]:
        return [result for result in self.results if result.status is Status.FAILED]

    def run(self, name: str, check: Callable[[], Finding], needs: str = "") -> None:
        """Run the check, unless the one that it `needs` has failed."""
        if name in self.omitted:
            return
        if cause := self._causes.get(needs):
            self._causes[name] = cause
            self.results.append(Result(name, Status.UNKNOWN, f"not checked, because `{cause}` failed"))
            return
        log_verbose(f"check {name}")
        try:
            result = _describe_finding(name, check())
        except WdripError as error:
            result = describe_error(name, error)
        if result.status is Status.FAILED:
            self._causes[name] = name
        self.results.append(result)


def _describe_finding(name: str, finding: Finding) -> Result:
    message = "; ".join(filter(None, (finding.message, *finding.warnings)))
    return Result(name, Status.WARNING if finding.warnings else Status.PASSED, message)


def describe_error(name: str, error: WdripError) -> Result:
    if isinstance(error, UnreachableError):
        error = error.refusal()
    if isinstance(error, InvalidInput):
        others = error.each[1:] if isinstance(error, SeveralInvalid) else ()
        remedy = "; ".join((error.remedy, *map(str, others)))
        return Result(name, Status.FAILED, error.problem, error.field, remedy)
    if isinstance(error, PermanentError):
        return Result(name, Status.FAILED, error.problem, remedy=error.remedy)
    return Result(name, Status.UNKNOWN, str(error))
