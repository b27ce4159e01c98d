"""Where a backup is read from."""

from functools import partial

from activities.support.clients import Clients
from wdrip.clients.oss import Bucket
from wdrip.clients.second_copies import select_source_bucket
from wdrip.models.backup.index import BackupEntry


def find_backup_bucket(clients: Clients, provider: str, entry: BackupEntry) -> Bucket:
    """The provider's bucket, or that of the second copy when the first has lost the backup."""
    return select_source_bucket(entry, clients.bucket(provider), partial(clients.second_bucket, provider))
