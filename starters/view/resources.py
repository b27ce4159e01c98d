"""Formats what `wdrip get` lists, as tables or as data: clusters, certificates, etcd members and packages."""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from starters.client.last_seen import LastSeen
from starters.client.session import NOT_UNDERSTOOD
from starters.view.backups import format_bytes
from starters.view.tables import table
from wdrip import names
from wdrip.models.base.version import parse_version
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import CertificateEnd, Memory

if TYPE_CHECKING:
    from starters.client.management import ManagementState
    from wdrip.models.package import PackageIndex


ROLES = (names.ROLE_MASTER, names.ROLE_WORKER)

_CURRENT = LastSeen()


def cluster_item(
    record: ClusterRecord, management: "ManagementState | None", down_since: datetime | None
) -> Mapping[str, object]:
    """Return the index entry as data. `kept` says whether the cluster is managed; null if undetermined."""
    managed = {
        "kept": management.managed if management else None,
        "keptDetail": management.detail if management else "",
    }
    down = {"apiServerDownSince": down_since.isoformat()} if down_since else {}
    return {**record.model_dump(mode="json", by_alias=True), **managed, **down}


def cluster_table(
    records: Iterable[ClusterRecord],
    management: "Mapping[str, ManagementState]",
    not_understood: Iterable[str],
    output: str,
) -> str:
    """Return the table of clusters. ENDPOINT is public/private."""
    head = ("NAME", "ENDPOINT", "STATUS", "VERSION", "MASTERS", "WORKERS", "REGION", "CREATED")
    rows = [
        (
            record.name,
            f"{record.endpoints.public or '-'}/{record.endpoints.private or '-'}",
            _status_cell(record, management) + (", paused" if record.pause_at(datetime.now(UTC)) else ""),
            (record.actual or record.asked).kubernetes,
            *(str(sum(machine.role == role for machine in record.machines)) for role in ROLES),
            record.region,
            record.created.strftime("%Y-%m-%dT%H:%M:%SZ"),
        )
        for record in records
    ]
    rows += [(cluster, "-/-", NOT_UNDERSTOOD, "-", "-", "-", "-", "-") for cluster in not_understood]
    columns = len(head) if output == "wide" else 3
    return table(head[:columns], [row[:columns] for row in rows], output)


def _status_cell(record: ClusterRecord, management: "Mapping[str, ManagementState]") -> str:
    """Return the phase, plus `not kept` for an unmanaged cluster, or `kept?` if that is unknown."""
    state = management.get(record.name)
    if state is None or state.managed:
        return record.phase
    return f"{record.phase}, not kept" if state.managed is False else f"{record.phase}, kept?"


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
    cells = []
    for row in rows:
        expiry = datetime.fromisoformat(str(row["ends"]))
        cells.append((str(row["master"]), str(row["path"]), f"{expiry:%Y-%m-%d}", str((expiry - now).days)))
    return table(("MASTER", "CERTIFICATE", "EXPIRES", "DAYS LEFT"), cells, output)


def member_items(memory: Memory, seen: LastSeen = _CURRENT) -> list[dict[str, object]]:
    """Return each member as data; `dataDiffers` is None where a failed comparison leaves that unknown."""
    default_differs = None if memory.comparison_failed else False
    return [
        {
            **member.model_dump(mode="json"),
            "health": _format_health(member, seen),
            "dataDiffers": True if member.id in memory.different_members else default_differs,
            "lastHealth": str(member.health),
            "remembered": seen.members_stale,
            "seen": seen.members_seen and seen.members_seen.isoformat(),
        }
        for member in memory.last_members
    ]


def member_table(memory: Memory, output: str, seen: LastSeen = _CURRENT) -> str:
    default_data_cell = "unknown" if memory.comparison_failed else "-"
    rows = [
        (
            member.name or member.id,
            "leader" if member.leader else "learner" if member.learner else "voter",
            _format_health(member, seen),
            "-" if member.db_size is None else format_bytes(member.db_size),
            "-" if member.db_in_use is None else format_bytes(member.db_in_use),
            "CORRUPT" if member.corrupt else "NOSPACE" if member.full else "-",
            "differs" if member.id in memory.different_members else default_data_cell,
        )
        for member in memory.last_members
    ]
    return table(("MEMBER", "ROLE", "HEALTH", "SIZE", "IN USE", "ALARM", "DATA"), rows, output)


def _format_health(member: EtcdMember, seen: LastSeen) -> str:
    return str(Health.UNKNOWN if seen.members_stale else member.health)


def package_table(index: "PackageIndex", output: str) -> str:
    head = ("KUBERNETES", "ETCD", "CONTAINERD", "RUNC", "CNI", "COREDNS", "FROM", "SIZE", "NAME")
    rows = []
    for entry in sorted(index.packages, key=lambda each: parse_version(each.versions.kubernetes)):
        versions = entry.versions
        size = f"{entry.size / 1e6:.0f} MB"
        components = (
            versions.kubernetes,
            versions.etcd,
            versions.containerd,
            versions.runc,
            versions.cni,
            versions.coredns or "-",
        )
        rows.append((*components, entry.origin, size, entry.name))
    rows += [("-", "-", "-", "-", "-", "-", "-", "-", NOT_UNDERSTOOD)] * len(index.not_understood)
    return table(head, rows, output)


def addon_table(index: "PackageIndex", output: str) -> str:
    rows = [(addon.version, f"{addon.size / 1e6:.0f} MB", addon.name) for addon in index.addons]
    return table(("VERSION", "SIZE", "ADD-ON"), rows, output)
