"""The identity of the restored cluster: its authorities and keys, as they were at the backup."""

from dataclasses import replace

from temporalio import activity

from activities.recovery.offers import read_backup_record
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support.clients import Clients
from activities.tasks import RetireTask
from wdrip import names
from wdrip.clients.keys.master_key import require_key
from wdrip.clients.keys.secrets_lock import lock_secrets
from wdrip.errors import PermanentError
from wdrip.models.config.cluster import Network
from wdrip.planning.recovery.plan import with_network_of
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object, load_key
from wdrip.security.tokens import new_token

_HOLDER = "recovery"


class RecoveryIdentity:
    """Stages the identity, makes it the cluster's own, and restores the former one."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @stage_activity
    def stage_identity(self, task: StageCall) -> Network:
        """Stage the backup's secrets under a key of this recovery; nothing uses them yet.

        Returns the network of the restored cluster. Another cluster's token is replaced: it may have been
        revoked. Raises PermanentError when the secrets are missing or cannot be opened.
        """
        record, backup = task.record, task.backup
        bucket = self._clients.bucket(record.provider)
        beside = names.backup_secrets_key(backup.name, backup.date)
        sealed = bucket.get(beside)
        if sealed is None:
            raise PermanentError(f"{beside} is missing from the bucket; choose another backup with --backup")
        provider = self._clients.provider(record.provider)
        content = decrypt_object(sealed, load_key(provider), names.secrets_key(backup.name))
        bundle = SecretsBundle.from_bytes(content).for_encryption(record.config.kubernetes.encrypt_secrets)
        if not task.plan.in_place:
            bundle = replace(bundle, kubeadm_token=new_token())
        staged = names.staged_secrets_key(record.name, task.attempt_id)
        with lock_secrets(bucket, record.name, _HOLDER):
            # On a repetition it must not replace secrets that a machine may already have.
            bucket.create(staged, encrypt_object(bundle.to_bytes(), require_key(provider, bucket), staged))
        return with_network_of(
            record, read_backup_record(self._clients, record.provider, backup)
        ).config.network

    @stage_activity
    def adopt_identity(self, task: StageCall) -> None:
        """Make the staged secrets the cluster's own; the former ones are kept until the old machines are
        deleted."""
        name, attempt_id = task.record.name, task.attempt_id
        bucket = self._clients.bucket(task.record.provider)
        own, staged = names.secrets_key(name), names.staged_secrets_key(name, attempt_id)
        with lock_secrets(bucket, name, _HOLDER):
            key = require_key(self._clients.provider(task.record.provider), bucket)
            sealed = bucket.get(staged)
            if sealed is None:
                raise PermanentError(f"{staged} is missing from the bucket; recover again")
            former = bucket.get(own)
            if former is not None:
                bucket.create(names.previous_secrets_key(name, attempt_id), former)
            bucket.put(own, encrypt_object(decrypt_object(sealed, key, staged), key, own))

    @activity.defn(name="forget_former", no_thread_cancel_exception=True)
    def delete_previous_secrets(self, task: RetireTask) -> None:
        """Delete the recovery's copy of the former secrets, and the staged ones."""
        name, bucket = task.cluster.name, self._clients.bucket(task.cluster.provider)
        with lock_secrets(bucket, name, _HOLDER):
            bucket.delete(names.previous_secrets_key(name, task.attempt_id))
            bucket.delete(names.staged_secrets_key(name, task.attempt_id))

    @stage_activity
    def put_identity_back(self, task: StageCall) -> None:
        """Undo `adopt_identity` and `stage_identity`, as far as they were carried out."""
        name, attempt_id = task.record.name, task.attempt_id
        bucket = self._clients.bucket(task.record.provider)
        former = names.previous_secrets_key(name, attempt_id)
        with lock_secrets(bucket, name, _HOLDER):
            kept = bucket.get(former)
            if kept is not None:
                bucket.put(names.secrets_key(name), kept)
                bucket.delete(former)
            bucket.delete(names.staged_secrets_key(name, attempt_id))
