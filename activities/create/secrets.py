"""Creates the cluster's secrets. They are stored encrypted, and never appear in a Temporal payload."""

from dataclasses import replace

from temporalio import activity

from activities.store.node_setups import read_uploaded_setups
from activities.store.packages import hashes_to_pin
from activities.store.signing import mark_new_secrets
from activities.support.clients import ActivityGroup
from activities.tasks import SecretsTask, TransitObject
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.security.access import new_token
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.keys.wrapped import ensure_copied_key


class Secrets(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def issue_secrets(self, task: SecretsTask) -> None:
        """Generate the CAs and keys, store them encrypted, and delete the uploaded bootstrap token.

        While the uploaded token exists, nothing uses the secrets yet, so a retry generates new secrets.
        Raises PermanentError if the token is gone and no secrets are stored.
        """
        bucket = self._clients.bucket(task.record.provider)
        provider = self._clients.provider(task.record.provider)
        key = names.secrets_key(task.record.name)
        token = new_token()
        if task.token_reference:
            encrypted = bucket.get(task.token_reference)
            if encrypted is None and bucket.get(key) is not None:
                # An earlier attempt has stored the secrets and deleted the token.
                return
            if encrypted is None:
                raise PermanentError(
                    "the uploaded kubeadm token is gone from the bucket; create the cluster again"
                )
            token = decrypt_object(encrypted, load_key(provider), task.token_reference).decode()
        bundle = SecretsBundle.new(token).for_encryption(bool(task.record.config.kubernetes.encrypt_secrets))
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
