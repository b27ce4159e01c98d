"""Finds the encrypted secrets of clusters, backups and second copies, and verifies that keys decrypt them."""

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.nodes.node_setup import is_setup_log
from wdrip.security.encryption import decrypt_object, read_key_id
from wdrip.security.key_file import MasterKey
from wdrip.store.backups import BackupStore

PARALLEL_READS = 8
_BACKUPS = f"{names.BACKUP_PREFIX}/"

OpenBucket = Callable[[str, str], Bucket]
"""Returns a bucket of second copies, given its name and region."""


@dataclass(frozen=True)
class EncryptedObject:
    """The encrypted secrets of a cluster, a backup or a recovery, a set-up's log, or the packages' hashes."""

    bucket: Bucket
    key: str

    @property
    def url(self) -> str:
        return f"oss://{self.bucket.name}/{self.key}"

    @property
    def cluster(self) -> str:
        """The cluster's name, from a key of the form `PREFIX/NAME/...` or `PREFIX/NAME.sealed`."""
        inside = self.key.removeprefix(names.SECRETS_PREFIX).removeprefix(_BACKUPS)
        inside = inside.removeprefix(names.LOGS_PREFIX)
        return inside.partition("/")[0] if "/" in inside else inside.removesuffix(".sealed")

    @property
    def date(self) -> str:
        """The backup's date; empty if it is not part of a backup."""
        return names.backup_date(self.cluster, self.key)

    @property
    def purpose(self) -> str:
        """The object key that decryption requires. A backup's secrets use that of the cluster's secrets."""
        is_original = self.key.endswith((".staged.sealed", ".log")) or self.key == names.PACKAGE_HASHES_KEY
        return self.key if is_original else names.secrets_key(self.cluster)


def cluster_secrets(bucket: Bucket, cluster: str = "") -> list[EncryptedObject]:
    """List the secrets of one cluster or of all, including those of recoveries in progress."""
    objects = _list_encrypted(bucket, f"{names.SECRETS_PREFIX}{cluster}")
    return [encrypted for encrypted in objects if cluster in ("", encrypted.cluster)]


def backup_secrets(bucket: Bucket, cluster: str = "") -> list[EncryptedObject]:
    """List the secrets in the backups of one cluster or of all, oldest first for each cluster."""
    return _list_encrypted(bucket, names.backup_folder(cluster) if cluster else _BACKUPS)


def setup_logs(bucket: Bucket, cluster: str = "") -> list[EncryptedObject]:
    """List the stored output of the set-ups of one cluster or of all."""
    logs = bucket.list(names.logs_prefix(cluster) if cluster else names.LOGS_PREFIX)
    return [EncryptedObject(bucket, found.key) for found in logs if is_setup_log(found.key)]


def cluster_names(bucket: Bucket) -> list[str]:
    """List the names of all clusters that have an index entry, secrets or backups."""
    entries = (info.key.removeprefix(names.CLUSTERS_PREFIX) for info in bucket.list(names.CLUSTERS_PREFIX))
    folders = (info.key.removeprefix(_BACKUPS).partition("/")[0] for info in bucket.list(_BACKUPS))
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
    """Return (name, region) of each bucket for second copies, from the cluster's policy and backups."""
    copies = (entry.second_copy for entry in BackupStore(bucket, cluster).index().entries)
    regions = {copy.bucket: copy.region for copy in copies if copy is not None}
    record = find_record(bucket, cluster)
    if record is not None and (target := record.config.backup.copy_to) is not None:
        regions[target.bucket] = target.region or record.region
    return sorted((name, region) for name, region in regions.items() if name != bucket.name)


@dataclass
class KeyVerification:
    """The result of trying the keys on every encrypted object."""

    clusters: int = 0
    backups: int = 0
    copies: int = 0
    undecrypted: list[str] = field(default_factory=list)
    """Objects that need a missing key, and buckets that cannot be read. Either fails the verification."""
    damaged: list[str] = field(default_factory=list)
    """Objects that are missing or that no key could decrypt."""


def verify_keys(keys: MasterKey, bucket: Bucket, open_bucket: OpenBucket) -> KeyVerification:
    """Decrypt every object. Raises WdripError if the first bucket cannot be read."""
    result = KeyVerification()
    with ThreadPoolExecutor(PARALLEL_READS) as pool:

        def count_decrypted(objects: list[EncryptedObject]) -> int:
            contents = pool.map(lambda encrypted: encrypted.bucket.get(encrypted.key), objects)
            return sum(_try_decrypt(keys, *pair, result) for pair in zip(objects, contents, strict=True))

        for cluster in cluster_names(bucket):
            secrets = cluster_secrets(bucket, cluster)
            current_secrets = [
                encrypted for encrypted in secrets if encrypted.key == names.secrets_key(cluster)
            ]
            result.clusters += count_decrypted(current_secrets)
            # The secrets of a recovery in progress are checked too, but are in no total.
            count_decrypted([encrypted for encrypted in secrets if encrypted not in current_secrets])
            result.backups += count_decrypted(backup_secrets(bucket, cluster))
            result.damaged += _find_missing_secrets(bucket, cluster, has_secrets=bool(current_secrets))
            for name, region in copy_locations(bucket, cluster):
                try:
                    second = open_bucket(name, region)
                    # This call fails if the bucket does not exist, whereas a listing would just be empty.
                    second.settings()
                    result.copies += count_decrypted(backup_secrets(second, cluster))
                except WdripError as error:
                    result.undecrypted.append(
                        f"the copies of {cluster} in bucket {name} cannot be read: {error}"
                    )
    return result


def _list_encrypted(bucket: Bucket, prefix: str) -> list[EncryptedObject]:
    return [EncryptedObject(bucket, info.key) for info in bucket.list(prefix) if info.key.endswith(".sealed")]


def _try_decrypt(
    keys: MasterKey, encrypted: EncryptedObject, content: bytes | None, result: KeyVerification
) -> bool:
    """Return True if the object can be decrypted. Record a missing key or damage in `result`."""
    if content is None:
        # Retention or a recovery has removed it since it was listed.
        return False
    fingerprint = read_key_id(content)
    if fingerprint and fingerprint not in keys.ids:
        result.undecrypted.append(
            f"{encrypted.url} is encrypted with key {fingerprint}, which the file lacks"
        )
        return False
    try:
        decrypt_object(content, keys, encrypted.purpose)
    except PermanentError as error:
        # For a copy, the error names the original's object key (`purpose`). Name the copy instead.
        result.damaged.append(str(error).replace(encrypted.purpose, encrypted.url, 1))
        return False
    return True


def _find_missing_secrets(bucket: Bucket, cluster: str, *, has_secrets: bool) -> list[str]:
    """Describe the secrets that a running cluster or a complete backup should have but does not."""
    listed = {info.key for info in bucket.list(names.backup_folder(cluster))}
    dates = sorted({names.backup_date(cluster, key) for key in listed} - {""})
    keys = [
        names.backup_secrets_key(cluster, date)
        for date in dates
        if names.backup_entry_key(cluster, date) in listed
        and names.backup_secrets_key(cluster, date) not in listed
    ]
    if not has_secrets and (record := find_record(bucket, cluster)) and record.phase is Phase.RUNNING:
        keys.append(names.secrets_key(cluster))
    # A listing can be outdated or incomplete, so confirm each absence.
    return [f"oss://{bucket.name}/{key} is missing" for key in keys if bucket.head(key) is None]
