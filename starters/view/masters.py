"""Shows the masters' certificates and etcd members, as tables or as data."""

from collections.abc import Mapping
from datetime import datetime

from starters.client.last_seen import LastSeen
from starters.view.backups import format_bytes
from starters.view.tables import table
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd, Memory

_CURRENT = LastSeen()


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


def member_items(memory: Memory, seen: LastSeen = _CURRENT) -> list[dict[str, object]]:
    """Return each member as data; `dataDiffers` is None where a failed comparison leaves that unknown."""
    others = None if memory.comparison_failed else False
    return [
        {
            **member.model_dump(mode="json"),
            "health": _format_health(member, seen),
            "dataDiffers": member.id in memory.different_members or others,
            "lastHealth": str(member.health),
            "remembered": seen.members_stale,
            "seen": seen.members_seen and seen.members_seen.isoformat(),
        }
        for member in memory.last_members
    ]


def member_table(memory: Memory, output: str, seen: LastSeen = _CURRENT) -> str:
    others = "unknown" if memory.comparison_failed else "-"
    rows = [
        (
            member.name or member.id,
            "leader" if member.leader else "learner" if member.learner else "voter",
            _format_health(member, seen),
            "-" if member.db_size is None else format_bytes(member.db_size),
            "-" if member.db_in_use is None else format_bytes(member.db_in_use),
            "CORRUPT" if member.corrupt else "NOSPACE" if member.full else "-",
            "differs" if member.id in memory.different_members else others,
        )
        for member in memory.last_members
    ]
    return table(("MEMBER", "ROLE", "HEALTH", "SIZE", "IN USE", "ALARM", "DATA"), rows, output)


def _format_health(member: EtcdMember, seen: LastSeen) -> str:
    return str(Health.UNKNOWN if seen.members_stale else member.health)
