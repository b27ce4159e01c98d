"""Makes the findings of all checks into one bounded list."""

from collections.abc import Iterable
from dataclasses import dataclass

from wdrip.models.base.text import truncate_bytes
from wdrip.models.change.findings import PreflightCheck, PreflightFinding, Severity

MAX_PER_CHECK = 8
_MAX_BYTES = 600
"""Of a problem or a remedy, which quote names that users chose."""


@dataclass(frozen=True)
class Problem:
    """What a rule has found."""

    text: str
    remedy: str
    severity: Severity = Severity.ERROR


def error_if(certain: bool) -> Severity:
    return Severity.ERROR if certain else Severity.WARNING


def summarize(found: Iterable[tuple[PreflightCheck, Problem]]) -> list[PreflightFinding]:
    """Return errors first, then warnings, then what is unknown. Each check has a limit."""
    rank = list(Severity).index
    by_check: dict[PreflightCheck, list[Problem]] = {}
    for check, problem in sorted(dict.fromkeys(found), key=lambda item: rank(item[1].severity)):
        by_check.setdefault(check, []).append(problem)
    findings = [
        PreflightFinding(
            check=check,
            severity=problem.severity,
            problem=truncate_bytes(" ".join(problem.text.split()), _MAX_BYTES),
            remedy=truncate_bytes(problem.remedy, _MAX_BYTES),
        )
        for check, problems in by_check.items()
        for problem in _limit(problems)
    ]
    return sorted(findings, key=lambda finding: rank(finding.severity))


def _limit(problems: list[Problem]) -> list[Problem]:
    shown, rest = problems[:MAX_PER_CHECK], problems[MAX_PER_CHECK:]
    if not rest:
        return shown
    return [*shown, Problem(f"{len(rest)} more not shown", "fix these, then plan again", rest[0].severity)]
