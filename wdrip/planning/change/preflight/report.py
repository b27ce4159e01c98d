"""Makes the findings of all checks into one bounded list."""

from collections.abc import Iterable

from wdrip.models.base.text import truncate_bytes
from wdrip.models.change.findings import Finding, PreflightCheck, PreflightFinding, Severity, Status

MAX_PER_CHECK = 8
_MAX_BYTES = 600
"""Of a problem or a remedy, which quote names that users chose."""


_SEVERITIES = {
    Status.FAILED: Severity.ERROR,
    Status.WARNING: Severity.WARNING,
    Status.UNKNOWN: Severity.UNKNOWN,
}


def summarize(found: Iterable[tuple[PreflightCheck, Finding]]) -> list[PreflightFinding]:
    """Convert the findings for the plan: worst first, without duplicates, and limited in number and size."""
    by_check: dict[PreflightCheck, list[Finding]] = {}
    for check, finding in sorted(dict.fromkeys(found), key=lambda item: list(Status).index(item[1].status)):
        by_check.setdefault(check, []).append(finding)
    converted = [
        PreflightFinding(
            check=check,
            severity=_SEVERITIES[finding.status],
            problem=truncate_bytes(" ".join(finding.text.split()), _MAX_BYTES),
            remedy=truncate_bytes(finding.remedy, _MAX_BYTES),
        )
        for check, findings in by_check.items()
        for finding in _limit(findings)
    ]
    return sorted(converted, key=lambda finding: list(Severity).index(finding.severity))


def _limit(findings: list[Finding]) -> list[Finding]:
    shown, rest = findings[:MAX_PER_CHECK], findings[MAX_PER_CHECK:]
    if not rest:
        return shown
    return [*shown, Finding(f"{len(rest)} more not shown", "fix these, then plan again", rest[0].status)]
