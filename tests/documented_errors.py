"""The error codes that Alibaba Cloud documents for the calls that wdrip makes, and what each asks for."""

import csv
from pathlib import Path
from typing import NamedTuple


class Documented(NamedTuple):
    """A code of one API (`*`: any), its HTTP status, and its kind: what whoever gets it can do."""

    api: str
    http: int
    code: str
    kind: str


def _read() -> list[Documented]:
    with Path(__file__).with_name("ecs_error_codes.csv").open(encoding="utf-8", newline="") as file:
        _, *rows = csv.reader(file)
    return [Documented(api, int(http), code, kind) for api, http, code, kind in rows]


CODES = _read()
STATUSES = {code.code: {other.http for other in CODES if other.code == code.code} for code in CODES}
"""The HTTP statuses of each code."""
