"""Backup entries for tests, by date and quality."""

from datetime import UTC, datetime

from wdrip import names
from wdrip.models.backup.index import DATE_FORMAT, BackupEntry, Quality, Verification, VerificationKind
from wdrip.models.config.backup_policy import BackupTiers

CLUSTER = "kubernetes-id-001"
UID = "uid"
NO_TIERS = BackupTiers(hourly=0, daily=0)

_VERDICTS = {
    Quality.BAD: [(VerificationKind.DRILL, False)],
    Quality.UNVERIFIED: [],
    Quality.SOUND: [(VerificationKind.STRUCTURE, True)],
    Quality.VERIFIED: [(VerificationKind.STRUCTURE, True), (VerificationKind.DRILL, True)],
}


def moment(date: str) -> datetime:
    """The time that a date stands for."""
    return datetime.strptime(date, DATE_FORMAT).replace(tzinfo=UTC)


def entry(date: str, quality: Quality = Quality.SOUND, **changes: object) -> BackupEntry:
    """Build an entry of CLUSTER with the verifications that give it `quality`."""
    name = str(changes.get("name", CLUSTER))
    verdicts = [
        Verification(verified_at=moment(date), kind=kind, ok=ok, reason="" if ok else "it does not restore")
        for kind, ok in _VERDICTS[quality]
    ]
    return BackupEntry.model_validate(
        {
            "name": name,
            "cluster_uid": UID,
            "date": date,
            "path": names.backup_key(name, date),
            "sha256": "0" * 64,
            "size": 20_512,
            "revision": 100,
            "total_keys": 50,
            "live_keys": 40,
            "marker": f"uid/{date}",
            "etcd_version": "3.4.23",
            "kubernetes_version": "v1.20.2",
            "taken_at": moment(date),
            "member": "192.168.0.77.i-a",
            "uploaded_at": moment(date),
            "purpose": "routine",
            "verdicts": verdicts,
            **changes,
        }
    )
