"""How large etcd's database is, and how much of it is free.

Deletions free pages inside the file, and only defragmentation shrinks it. At its quota, etcd rejects writes.
"""

from collections.abc import Sequence

from wdrip.models.reconcile.members import EtcdMember

QUOTA_BYTES = 8 * 1024**3
"""`ETCD_QUOTA_BACKEND_BYTES` on wdrip's masters: the largest size that etcd's documentation recommends."""

NEARLY_FULL = 0.7
"""The share of the quota at which wdrip warns."""


def is_nearly_full(member: EtcdMember) -> bool:
    return (member.db_size or 0) >= NEARLY_FULL * (member.db_limit or QUOTA_BYTES)


def free_bytes(member: EtcdMember) -> int:
    """Return how many bytes defragmentation would free; 0 if unknown."""
    return 0 if member.db_size is None or member.db_in_use is None else member.db_size - member.db_in_use


def describe_database_size(members: Sequence[EtcdMember]) -> str:
    """Return e.g. `5.8 of 8.0 GiB, 2.1 GiB in use` for the largest member; empty if no size is known."""
    largest = max(members, key=lambda member: member.db_size or 0, default=None)
    if largest is None or largest.db_size is None:
        return ""
    size_text = f"{_gib(largest.db_size)} of {_gib(largest.db_limit or QUOTA_BYTES)} GiB"
    return size_text if largest.db_in_use is None else f"{size_text}, {_gib(largest.db_in_use)} GiB in use"


def _gib(size: int) -> str:
    # Rounded, so that the status does not change with every write.
    return f"{size / 1024**3:.1f}" if size >= 0.1 * 1024**3 else "less than 0.1"
