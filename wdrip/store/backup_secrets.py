"""Finds the keys of a cluster's backups, which a rotation changes in the middle of a history.

A snapshot's copy of the secrets is made after the snapshot, so it has every key that the snapshot needs. The
deltas that follow may need later keys.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import reduce

from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import Delta
from wdrip.models.backup.index import BackupEntry
from wdrip.models.config.provider import Provider
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key
from wdrip.security.generations import with_keys_to_read
from wdrip.store.backups import BackupStore


class BackupSecrets:
    """The secrets that are stored for the clusters of one name. Each copy is read once."""

    def __init__(self, provider: Provider, bucket: Bucket, cluster: str) -> None:
        self._provider, self._bucket, self._cluster = provider, bucket, cluster
        self._bundles: dict[str, SecretsBundle] = {}
        self._problems: dict[str, PermanentError] = {}

    def of_backup(self, date: str) -> SecretsBundle:
        """Return the secrets that are stored with a backup. Raises PermanentError."""
        return self._read(names.backup_secrets_key(self._cluster, date))

    def newest(self, date: str, own: SecretsBundle | None = None) -> SecretsBundle:
        """Return the newest state of a backup's secrets, with all keys that it and its deltas need.

        Without a rotation, these are the backup's own secrets. Raises PermanentError if those are unreadable.
        own: the backup's own secrets, if they were read already, e.g. from its second copy.
        """
        own, index = own or self.of_backup(date), BackupStore(self._bucket, self._cluster).index()
        entry = index.find_entry(date)
        entries = index.of_cluster(entry.cluster_uid).entries if entry else ()
        bundles = [own, *self._list_rotated(own, entries, entry.history if entry else "")]
        return reduce(with_keys_to_read, bundles, max(bundles, key=lambda bundle: bundle.serial))

    def for_reading(self, date: str, own: SecretsBundle) -> SecretsBundle:
        """Like `newest`, but with an EncryptionConfiguration even if a recovery has turned encryption off."""
        newest = self.newest(date, own)
        if newest.secretbox_key:
            return newest
        return replace(newest, secretbox_key=own.secretbox_key, secretbox_name=own.secretbox_name)

    def list_delta_keys(self, entries: Sequence[BackupEntry], delta: Delta) -> Iterator[str]:
        """Yield the keys with which a master may have written the delta, the most likely first.

        A retired key may have leaked, so it counts only up to the first snapshot after its retirement.
        entries: the cluster's backups. Raises PermanentError if no snapshot of the history has its secrets.
        """
        snapshots = [entry for entry in entries if entry.history == delta.history]
        if not snapshots:
            raise PermanentError(f"no snapshot of history {delta.history} is retained")
        # If none is readable, this raises the error of the newest.
        last = self._find_readable(snapshots) or self.of_backup(snapshots[0].date)
        trusted = [keys.backup_key for keys in last.trusted]
        yield from trusted
        bundles = [last, *self._list_rotated(last, entries, delta.history)]
        retired = set[str]()
        if base := self._find_base(snapshots, delta):
            bundles.append(base)
            retired = set(base.backup_keys) - {keys.backup_key for keys in base.trusted}
        known = dict.fromkeys(key for bundle in bundles for key in bundle.backup_keys)
        yield from (key for key in known if key not in retired and key not in trusted)

    def _find_base(self, snapshots: Iterable[BackupEntry], delta: Delta) -> SecretsBundle | None:
        """Return the secrets of the newest snapshot before the delta's end that are as old as its data."""
        for entry in snapshots:
            # A member without a quorum writes no marker, and may lag. And a rotation can advance while a
            # snapshot is uploaded. Masters may then have used a retired key after the snapshot's revision.
            if entry.marker and entry.revision < delta.last_revision:
                bundle = self._find_readable([entry])
                if bundle and bundle.serial <= entry.trust_serial:
                    return bundle
        return None

    def _list_rotated(
        self, earlier: SecretsBundle, entries: Sequence[BackupEntry], history: str
    ) -> list[SecretsBundle]:
        """Return the latest copies of the secrets that a rotation has made from `earlier`."""
        copies: list[SecretsBundle | None] = []
        # A deleted cluster and a second bucket have only the backups' copies.
        with suppress(PermanentError):
            copies.append(self._read(names.secrets_key(self._cluster)))
        copies.append(self._find_readable(entries))
        copies.append(self._find_readable(entry for entry in entries if entry.history == history))
        # Secrets without a common key are those of another cluster, which has taken the name.
        keys = set(earlier.backup_keys)
        return [copy for copy in copies if copy and copy.serial and keys.intersection(copy.backup_keys)]

    def _find_readable(self, entries: Iterable[BackupEntry]) -> SecretsBundle | None:
        for entry in entries:
            with suppress(PermanentError):
                return self.of_backup(entry.date)
        return None

    def _read(self, key: str) -> SecretsBundle:
        if key not in self._bundles and key not in self._problems:
            try:
                self._bundles[key] = self._download(key)
            except PermanentError as error:
                self._problems[key] = error
        if key in self._problems:
            raise self._problems[key].with_traceback(None)
        return self._bundles[key]

    def _download(self, key: str) -> SecretsBundle:
        encrypted = self._bucket.get(key)
        if encrypted is None:
            raise PermanentError(f"{key} is missing from the bucket")
        # The ciphertext is bound to the object key that it was copied from.
        content = decrypt_object(encrypted, load_key(self._provider), names.secrets_key(self._cluster))
        return SecretsBundle.from_bytes(content)
