"""Creates the cluster's secrets. They are stored encrypted, and never appear in a Temporal payload."""

from dataclasses import replace

from temporalio import activity

from activities.store.node_setups import read_uploaded_setups
from activities.store.packages import hashes_to_pin
from activities.store.signing import mark_new_secrets
from activities.support.clients import ActivityGroup
from activities.tasks import SecretsTask, TransitObject
from wdrip import names
from wdrip.security.access import new_token
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.keys.wrapped import ensure_copied_key


class Secrets(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def issue_secrets(self, task: SecretsTask) -> None:
        """Generate the CAs and keys, and store them encrypted. A retry generates new ones."""
        bucket = self._clients.bucket(task.record.provider)
        provider = self._clients.provider(task.record.provider)
        key = names.secrets_key(task.record.name)
        bundle = SecretsBundle.new(new_token()).for_encryption(
            bool(task.record.config.kubernetes.encrypt_secrets)
        )
        setups = read_uploaded_setups(self._clients, task.record.provider, task.setup_reference)
        bundle = replace(bundle, packages=hashes_to_pin(self._clients, task.record), setups=setups)
        bundle = mark_new_secrets(self._clients, task.record, bundle)
        with lock_secrets(bucket, task.record.name, "create"):
            bucket.put(key, encrypt_object(bundle.to_bytes(), ensure_copied_key(provider, bucket), key))
        if task.token_reference:
            bucket.delete(task.token_reference)

    @activity.defn(no_thread_cancel_exception=True)
    def discard_transit(self, upload: TransitObject) -> None:
        """Delete an object that the client uploaded for the create, once it is no longer needed."""
        self._clients.bucket(upload.provider).delete(upload.key)
