"""Prints the results of `wdrip doctor`."""

from collections import Counter
from dataclasses import replace

from starters.client.doctor.checks import Report
from starters.runtime.advice import add_context
from starters.view.documents import TABLES, format_list
from starters.view.tables import table
from wdrip.models.change_state.findings import Finding, Status

_COUNTED = {
    Status.PASSED: "passed",
    Status.WARNING: "passed with a warning",
    Status.FAILED: "failed",
    Status.UNKNOWN: "could not be checked",
}


def format_report(report: Report, output: str) -> str:
    if output not in TABLES:
        return format_list("Check", [_to_item(*entry) for entry in report.findings.items()], output)
    # Omit a finding's field if it only repeats the check's name.
    findings = {
        name: replace(finding, field="") if finding.field == name else finding
        for name, finding in report.findings.items()
    }
    rows = [(name, str(finding.status), add_context(str(finding))) for name, finding in findings.items()]
    counts = Counter(finding.status for finding in report.findings.values())
    summary = ", ".join(f"{counts[status]} {text}" for status, text in _COUNTED.items() if counts[status])
    return f"{table(('CHECK', 'STATUS', 'DETAILS'), rows, output)}\n\n{summary}"


def _to_item(name: str, found: Finding) -> dict[str, str]:
    status = str(found.status)
    message = "; ".join(filter(None, (found.message, *found.warnings)))
    return {"name": name, "status": status, "message": message, "field": found.field, "remedy": found.remedy}
