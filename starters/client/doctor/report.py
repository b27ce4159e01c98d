"""Runs checks, and turns what each returns or raises into one result."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from starters.runtime.logging import log_verbose
from wdrip.errors import InvalidInput, PermanentError, SeveralInvalid, UnreachableError, WdripError
from wdrip.models.change.findings import Finding, Status


@dataclass
class Report:
    """Runs checks, and collects their findings by name."""

    omitted: Collection[str] = ()
    """The names of the checks to skip."""
    findings: dict[str, Finding] = field(default_factory=dict)
    _causes: dict[str, str] = field(default_factory=dict)
    """For each check that failed or could not run, the name of the check that failed."""

    @property
    def failed_checks(self) -> list[str]:
        return [name for name, finding in self.findings.items() if finding.status is Status.FAILED]

    def run(self, name: str, check: Callable[[], Finding], needs: str = "") -> None:
        """Run the check, unless the earlier check named by `needs` has failed."""
        if name in self.omitted:
            return
        if cause := self._causes.get(needs):
            self._causes[name] = cause
            self.findings[name] = Finding(f"not checked, because `{cause}` failed", status=Status.UNKNOWN)
            return
        log_verbose(f"check {name}")
        try:
            self.findings[name] = check()
        except WdripError as error:
            self.findings[name] = describe_error(error)
        if self.findings[name].status is Status.FAILED:
            self._causes[name] = name


def describe_error(error: WdripError) -> Finding:
    """Convert a check's error: Failed if it is permanent or there is no connection, otherwise Unknown."""
    if isinstance(error, UnreachableError):
        error = error.refusal()
    if isinstance(error, InvalidInput):
        others = error.each[1:] if isinstance(error, SeveralInvalid) else ()
        return Finding(error.problem, "; ".join((error.remedy, *map(str, others))), field=error.field)
    if isinstance(error, PermanentError):
        return Finding(error.problem, error.remedy)
    return Finding(str(error), status=Status.UNKNOWN)
