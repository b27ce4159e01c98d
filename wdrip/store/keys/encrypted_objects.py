"""Finds the encrypted secrets of clusters and backups, in a bucket and in its buckets of second copies."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.store.backups import BackupStore

_BACKUPS = f"{names.BACKUP_PREFIX}/"


@dataclass(frozen=True)
class EncryptedObject:
    """The encrypted secrets of a cluster, of a backup, or of a recovery in progress."""

    bucket: Bucket
    key: str

    @property
    def url(self) -> str:
        return f"oss://{self.bucket.name}/{self.key}"

    @property
    def cluster(self) -> str:
        inside = self.key.removeprefix(names.SECRETS_PREFIX).removeprefix(_BACKUPS)
        return inside.partition("/")[0] if "/" in inside else inside.removesuffix(".sealed")

    @property
    def date(self) -> str:
        """The backup's date; empty if it is not part of a backup."""
        return names.backup_date(self.cluster, self.key)

    @property
    def purpose(self) -> str:
        """The bucket key that the encryption is bound to. A copy is bound to the key of its original."""
        return self.key if self.key.endswith(".staged.sealed") else names.secrets_key(self.cluster)


def cluster_secrets(bucket: Bucket, cluster: str = "") -> list[EncryptedObject]:
    """List the secrets of one cluster or of all, including those of recoveries in progress."""
    found = _list_encrypted(bucket, f"{names.SECRETS_PREFIX}{cluster}")
    return [encrypted for encrypted in found if cluster in ("", encrypted.cluster)]


def backup_secrets(bucket: Bucket, cluster: str = "") -> list[EncryptedObject]:
    """List the secrets in the backups of one cluster or of all, oldest first for each cluster."""
    return _list_encrypted(bucket, names.backup_folder(cluster) if cluster else _BACKUPS)


def cluster_names(bucket: Bucket) -> list[str]:
    """List the names of all clusters that have an index entry, secrets or backups."""
    entries = (found.key.removeprefix(names.CLUSTERS_PREFIX) for found in bucket.list(names.CLUSTERS_PREFIX))
    folders = (found.key.removeprefix(_BACKUPS).partition("/")[0] for found in bucket.list(_BACKUPS))
    with_secrets = (encrypted.cluster for encrypted in cluster_secrets(bucket))
    return sorted({*(entry.removesuffix(".json") for entry in entries), *folders, *with_secrets} - {""})


def find_record(bucket: Bucket, cluster: str) -> ClusterRecord | None:
    """Return the cluster's index entry; None if it has none that this version can read."""
    key = names.cluster_key(cluster)
    content = bucket.get(key)
    with suppress(NotUnderstoodError):
        return None if content is None else read_stored(ClusterRecord, content, key)
    return None


def copy_locations(bucket: Bucket, cluster: str) -> Iterable[tuple[str, str]]:
    """Return name and region of each bucket of second copies that the cluster's policy or backups name."""
    copies = (entry.second_copy for entry in BackupStore(bucket, cluster).index().entries)
    regions = {copy.bucket: copy.region for copy in copies if copy is not None}
    record = find_record(bucket, cluster)
    if record is not None and (target := record.config.backup.copy_to) is not None:
        regions[target.bucket] = target.region or record.region
    return sorted((name, region) for name, region in regions.items() if name != bucket.name)


def _list_encrypted(bucket: Bucket, prefix: str) -> list[EncryptedObject]:
    return [
        EncryptedObject(bucket, found.key) for found in bucket.list(prefix) if found.key.endswith(".sealed")
    ]
