"""The index entry of a snapshot, and its verification on a machine."""

from datetime import UTC, datetime
from pathlib import Path

from tests.wdrip.nodes.etcd_machine import EtcdMachine
from wdrip import names
from wdrip.models.backup.index import BackupEntry, SnapshotFacts, Verification
from wdrip.nodes import backup_operations as backups

DATE = "20211002-1024"
NOW = datetime(2021, 10, 2, 10, 24, tzinfo=UTC)


def entry(facts: SnapshotFacts, **changes: object) -> BackupEntry:
    return BackupEntry.model_validate(
        {
            **facts.model_dump(),
            "name": "kubernetes-id-001",
            "cluster_uid": "uid",
            "date": DATE,
            "path": names.backup_key("kubernetes-id-001", DATE),
            "kubernetes_version": "v1.20.2",
            "taken_at": NOW,
            "member": "m",
            "uploaded_at": NOW,
            **changes,
        }
    )


def served(folder: Path, content: bytes) -> str:
    path = folder / "object"
    path.write_bytes(content)
    return f"file://{path}"


def verify_on(machine: EtcdMachine, content: bytes, claims: BackupEntry) -> Verification:
    result = machine.launch(backups.verify_snapshot(claims, served(machine.folder, content)))
    assert result.code == 0, result.output
    return backups.parse_verification(result.output, NOW)
