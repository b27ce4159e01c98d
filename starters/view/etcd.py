"""etcd's members and their databases, as they were last observed."""

from starters.client.last_seen import LastSeen
from starters.view.backups import in_bytes
from starters.view.tables import table
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory

_CURRENT = LastSeen()


def member_items(memory: Memory, seen: LastSeen = _CURRENT) -> list[dict[str, object]]:
    """Each member as data; `dataDiffers` is None where a failed comparison leaves that unknown."""
    others = None if memory.comparison_failed else False
    return [
        {
            **each.model_dump(mode="json"),
            "health": _health(each, seen),
            "dataDiffers": each.id in memory.different_members or others,
            "lastHealth": str(each.health),
            "remembered": seen.members_remembered,
            "seen": seen.members_seen and seen.members_seen.isoformat(),
        }
        for each in memory.last_members
    ]


def member_table(memory: Memory, output: str, seen: LastSeen = _CURRENT) -> str:
    """Each member as a row."""
    others = "unknown" if memory.comparison_failed else "-"
    rows = [
        (
            each.name or each.id,
            "leader" if each.leader else "learner" if each.learner else "voter",
            _health(each, seen),
            "-" if each.db_size is None else in_bytes(each.db_size),
            "-" if each.db_in_use is None else in_bytes(each.db_in_use),
            "CORRUPT" if each.corrupt else "NOSPACE" if each.full else "-",
            "differs" if each.id in memory.different_members else others,
        )
        for each in memory.last_members
    ]
    return table(("MEMBER", "ROLE", "HEALTH", "SIZE", "IN USE", "ALARM", "DATA"), rows, output)


def _health(member: EtcdMember, seen: LastSeen) -> str:
    return str(Health.UNKNOWN if seen.members_remembered else member.health)
