"""The cluster's secrets: sealed in the bucket, opened only inside activities, never in a payload."""

from temporalio import activity

from activities.support.clients import Clients
from activities.tasks import SecretsTask, TransitObject
from wdrip import names
from wdrip.clients.keys.master_key import ensure_key
from wdrip.clients.keys.secrets_lock import lock_secrets
from wdrip.errors import PermanentError
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.security.tokens import new_token


class Secrets:
    """Makes the sealed bundle."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def issue_secrets(self, task: SecretsTask) -> None:
        """Make authorities and keys, seal them into the bucket, remove the token from transit.

        Repeated, it makes new ones as long as the token is in transit: until then nothing uses them.
        Raises PermanentError when the token is gone and there is no bundle.
        """
        bucket = self._clients.bucket(task.record.provider)
        provider = self._clients.provider(task.record.provider)
        key = names.secrets_key(task.record.name)
        token = new_token()
        if task.token_reference:
            sealed = bucket.get(task.token_reference)
            if sealed is None and bucket.get(key) is not None:
                return
            if sealed is None:
                raise PermanentError("the kubeadm token is no longer in transit; create the cluster again")
            token = decrypt_object(sealed, load_key(provider), task.token_reference).decode()
        bundle = SecretsBundle.new(token).for_encryption(task.record.config.kubernetes.encrypt_secrets)
        with lock_secrets(bucket, task.record.name, "create"):
            bucket.put(key, encrypt_object(bundle.to_bytes(), ensure_key(provider, bucket), key))
        if task.token_reference:
            bucket.delete(task.token_reference)

    @activity.defn(no_thread_cancel_exception=True)
    def discard_transit(self, found: TransitObject) -> None:
        """Delete an object that nothing will use any more."""
        self._clients.bucket(found.provider).delete(found.key)
