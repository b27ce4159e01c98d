"""etcd's members and their databases, as they were last observed."""

from starters.client.last_seen import LastSeen
from starters.view.backups import format_bytes
from starters.view.tables import table
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory

_CURRENT = LastSeen()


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
