"""The certificates on a cluster's masters, as a table or as data."""

from collections.abc import Mapping
from datetime import datetime

from starters.view.tables import table
from wdrip.models.reconcile.memory import CertificateEnd


def certificate_rows(certificates: Mapping[str, CertificateEnd]) -> list[dict[str, object]]:
    """Return one item for each certificate on each master (by instance ID), earliest expiry first."""
    expiries = [
        (ends, master, path) for master, report in certificates.items() for path, ends in report.every.items()
    ]
    return [
        {
            "master": master,
            "path": path,
            "ends": ends.isoformat(),
            "read": certificates[master].read.isoformat(),
        }
        for ends, master, path in sorted(expiries)
    ]


def certificate_table(rows: list[dict[str, object]], now: datetime, output: str) -> str:
    return table(
        ("MASTER", "CERTIFICATE", "EXPIRES", "DAYS LEFT"),
        [
            (str(row["master"]), str(row["path"]), f"{ends:%Y-%m-%d}", str((ends - now).days))
            for row in rows
            for ends in (datetime.fromisoformat(str(row["ends"])),)
        ],
        output,
    )
