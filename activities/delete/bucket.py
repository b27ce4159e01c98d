"""Deleting what the bucket has of a cluster, except its backups."""

from temporalio import activity

from activities.store.index import is_own_entry, require_own_entry
from activities.store.logs import remove_logs
from activities.support.clients import Clients
from wdrip import names
from wdrip.clients.keys.secrets_lock import lock_secrets
from wdrip.clients.owners import remove_owners
from wdrip.models.cluster.record import ClusterRecord, Phase


class BucketObjects:
    """Removes them; one that is gone counts as removed."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def remove_secrets(self, record: ClusterRecord) -> None:
        """Delete the sealed bundle, and the copies that a recovery kept beside it."""
        bucket = self._clients.bucket(record.provider)
        require_own_entry(bucket, record)
        with lock_secrets(bucket, record.name, "delete"):
            bucket.delete(names.secrets_key(record.name))
            for kept in bucket.list(names.recovery_secrets_prefix(record.name)):
                bucket.delete(kept.key)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_record(self, record: ClusterRecord) -> None:
        """Remove the cluster's own entry and the objects kept beside it; backups stay, and so do the logs of
        a failed create."""
        bucket = self._clients.bucket(record.provider)
        if is_own_entry(bucket, record):
            if record.phase is Phase.DELETING:
                remove_logs(bucket, record.name)
            bucket.delete(names.stored_objects_key(record.name))
            bucket.delete(names.memory_key(record.name))
            remove_owners(bucket, record.uid)
            bucket.delete(names.cluster_key(record.name))
