"""Chooses the bucket that a backup is read from."""

from functools import partial

from activities.support.clients import Clients
from wdrip.clients.oss import Bucket
from wdrip.models.backup.index import BackupEntry
from wdrip.store.second_copies import select_source_bucket


def find_backup_bucket(clients: Clients, provider: str, entry: BackupEntry) -> Bucket:
    """Return the provider's bucket or, if the backup is missing there, the bucket of its second copy."""
    return select_source_bucket(entry, clients.bucket(provider), partial(clients.second_bucket, provider))
