"""Deletes a cluster's objects from the bucket, except its backups."""

from temporalio import activity

from activities.store.index import is_own_entry, require_own_entry
from activities.store.logs import remove_logs
from activities.support.group import ActivityGroup
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.owners import remove_owners


class BucketObjects(ActivityGroup):
    """Deleting an object that is already gone succeeds."""

    @activity.defn(no_thread_cancel_exception=True)
    def remove_secrets(self, record: ClusterRecord) -> None:
        """Delete the encrypted secrets, and the copies that recoveries made of them."""
        bucket = self._clients.bucket(record.provider)
        require_own_entry(bucket, record)
        with lock_secrets(bucket, record.name, "delete"):
            bucket.delete(names.secrets_key(record.name))
            for copy in bucket.list(names.recovery_secrets_prefix(record.name)):
                bucket.delete(copy.key)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_record(self, record: ClusterRecord) -> None:
        """Delete the cluster's index entry, memory and stored objects. The logs of a failed create stay."""
        bucket = self._clients.bucket(record.provider)
        if is_own_entry(bucket, record):
            if record.phase is Phase.DELETING:
                remove_logs(bucket, record.name)
            bucket.delete(names.stored_objects_key(record.name))
            bucket.delete(names.memory_key(record.name))
            for found in bucket.list(names.object_lists_prefix(record.name)):
                bucket.delete(found.key)
            remove_owners(bucket, record.uid)
            bucket.delete(names.cluster_key(record.name))
