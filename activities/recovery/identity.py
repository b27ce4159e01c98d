"""Restores the cluster's identity: the backup's CAs and keys, or the newest ones after a rotation."""

from contextlib import suppress
from dataclasses import replace

from temporalio import activity

from activities.recovery.credentials import choose_credentials
from activities.recovery.offers import read_backup_record, read_backup_secrets
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.store.node_setups import with_current_setups
from activities.store.packages import read_pinned_hashes
from activities.store.secrets import read_bundle
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.tasks import RecoveredTrust, RetireTask
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.change_state.rotation import Trust
from wdrip.models.config.network import Network
from wdrip.models.recovery.plan import MAY_TRUST_RETIRED, format_same_recovery
from wdrip.planning.backup.versions import can_read
from wdrip.planning.recovery.plan import with_network_of
from wdrip.planning.recovery.rotation import list_credential_stages, recovered_rotation
from wdrip.security.access import new_token
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, encrypt_object
from wdrip.store.keys.master_key import require_key
from wdrip.store.keys.secrets_lock import lock_secrets
from wdrip.store.keys.signed_lists import predates_signatures
from wdrip.store.keys.signing_mark import with_mark

_LOCK_HOLDER = "recovery"


class RecoveryIdentity(ActivityGroup):
    @stage_activity
    def stage_identity(self, task: StageCall) -> Network:
        """Write the recovered secrets to a staging object, and return the restored cluster's network.

        Raises PermanentError if the secrets are missing or cannot be decrypted.
        """
        record, backup = task.record, task.backup
        etcd = (record.actual or record.asked).etcd
        if record.change is not None and not can_read(etcd, backup.etcd_version):
            # Fail now. Otherwise the test restore with this etcd would fail, and mark a good backup as bad.
            raise PermanentError(
                f"backup {backup.date} is from etcd {backup.etcd_version}, which etcd {etcd} does not read",
                remedy=_advise_new_plan(task),
            )
        bucket = self._clients.bucket(record.provider)
        provider = self._clients.provider(record.provider)
        bundle = self._build_restored_secrets(task)
        # The backup's secrets must not change whether this cluster accepts unsigned documents.
        bundle = with_mark(bundle, marked=not predates_signatures(provider, bucket, record.name))
        staged = names.staged_secrets_key(record.name, task.attempt_id)
        with lock_secrets(bucket, record.name, _LOCK_HOLDER):
            # Create, not put: a retry must not replace secrets that a machine may already have.
            bucket.create(staged, encrypt_object(bundle.to_bytes(), require_key(provider, bucket), staged))
        source = read_backup_record(self._clients, record.provider, backup)
        return with_network_of(record, source).config.network

    def _build_restored_secrets(self, task: StageCall) -> SecretsBundle:
        """Return the backup's secrets, adapted to the cluster that is being recovered."""
        record, is_own_backup = task.record, task.plan.in_place
        at_backup = read_backup_secrets(self._clients, record.provider, task.backup)
        # Choose again, because a rotation may have advanced since the plan was made.
        credentials = choose_credentials(self._clients, record, task.plan, at_backup)
        if credentials.note == MAY_TRUST_RETIRED and MAY_TRUST_RETIRED not in task.plan.refused:
            problem = f"the current CAs and keys of {task.plan.source} are no longer in the bucket"
            raise PermanentError(problem, remedy=_advise_new_plan(task))
        # Newer credentials may have a key for Secrets that neither the backup nor this cluster uses.
        bundle = credentials.bundle if record.reads_encrypted else _without_secretbox_key(credentials.bundle)
        encrypted_since_snapshot = is_own_backup and record.reads_encrypted and not bundle.secretbox_key
        if (task.plan.point or task.plan.takes_last_changes) and encrypted_since_snapshot:
            # The recovery may replay Secrets that were encrypted with the cluster's current key.
            bundle = replace(bundle, secretbox_key=read_bundle(self._clients, record).secretbox_key)
        try:
            # Called only for its check that the recovered cluster can read the backup's Secrets.
            at_backup.for_encryption(record.reads_encrypted)
        except PermanentError as error:
            raise PermanentError(error.problem, remedy=_advise_new_plan(task)) from error
        bundle = with_current_setups(self._clients, record, bundle.for_encryption(record.reads_encrypted))
        if not is_own_backup:
            # The other cluster's bootstrap token may have been revoked.
            other = bundle.other and replace(bundle.other, kubeadm_token=new_token())
            bundle = replace(bundle, kubeadm_token=new_token(), other=other)
        # The recovered cluster still runs its current package, so it keeps the package hashes that it trusts.
        trusted_hashes = read_pinned_hashes(self._clients, record)
        if trusted_hashes is not None:
            return replace(bundle, packages=trusted_hashes)
        # Those hashes are lost. Use the ones in the backup, unless it is another cluster's.
        return bundle if is_own_backup else replace(bundle, packages=())

    @stage_activity
    def adopt_identity(self, task: StageCall) -> RecoveredTrust | None:
        """Activate the staged secrets, and return their state if they follow a rotation.

        The previous ones are retained until the old machines are deleted.
        """
        name, attempt_id = task.record.name, task.attempt_id
        bucket = self._clients.bucket(task.record.provider)
        active_path, staged_path = names.secrets_key(name), names.staged_secrets_key(name, attempt_id)
        with lock_secrets(bucket, name, _LOCK_HOLDER):
            key = require_key(self._clients.provider(task.record.provider), bucket)
            encrypted = bucket.get(staged_path)
            if encrypted is None:
                raise PermanentError(f"{staged_path} is missing from the bucket; {_advise_new_plan(task)}")
            previous = bucket.get(active_path)
            if previous is not None:
                bucket.create(names.previous_secrets_key(name, attempt_id), previous)
            # The ciphertext is bound to its path, so it cannot simply be copied.
            plaintext = decrypt_object(encrypted, key, staged_path)
            bucket.put(active_path, encrypt_object(plaintext, key, active_path))
        bundle = SecretsBundle.from_bytes(plaintext)
        return self._describe_trust(task, bundle) if bundle.serial else None

    def _describe_trust(self, task: StageCall, bundle: SecretsBundle) -> RecoveredTrust:
        record, other = task.record, bundle.other.generation if bundle.other else None
        trust = Trust(serial=bundle.serial, issuer=bundle.generation, other=other)
        rotation = recovered_rotation(record, trust, clock.now(), in_place=task.plan.in_place)
        source = read_backup_record(self._clients, record.provider, task.backup)
        secrets = read_backup_secrets(self._clients, record.provider, task.backup)
        # A rotation that was stopped has left only a retired key, but the deltas may be from its middle.
        is_same = secrets.ca_bundle == bundle.ca_bundle and {*secrets.backup_keys} == {*bundle.backup_keys}
        stages = list_credential_stages(record, rotation, source, has_same_keys=is_same)
        return RecoveredTrust(rotation=rotation, follow_up=stages)

    @activity.defn(no_thread_cancel_exception=True)
    def delete_previous_secrets(self, task: RetireTask) -> None:
        """Delete the recovery's copy of the previous secrets, and the staged secrets."""
        name, bucket = task.cluster.name, self._clients.bucket(task.cluster.provider)
        with lock_secrets(bucket, name, _LOCK_HOLDER):
            bucket.delete(names.previous_secrets_key(name, task.attempt_id))
            bucket.delete(names.staged_secrets_key(name, task.attempt_id))

    @stage_activity
    def roll_back_identity(self, task: StageCall) -> None:
        """Roll back `adopt_identity` and `stage_identity`, as far as they ran."""
        name, attempt_id = task.record.name, task.attempt_id
        bucket = self._clients.bucket(task.record.provider)
        previous = names.previous_secrets_key(name, attempt_id)
        with lock_secrets(bucket, name, _LOCK_HOLDER):
            content = bucket.get(previous)
            if content is not None:
                bucket.put(names.secrets_key(name), content)
                bucket.delete(previous)
            elif self._has_replaced_lost_secrets(task):
                # The next recovery would mistake them for the result of a later rotation.
                bucket.delete(names.secrets_key(name))
            bucket.delete(names.staged_secrets_key(name, attempt_id))

    def _has_replaced_lost_secrets(self, task: StageCall) -> bool:
        """True if the active secrets are those that this recovery took from another, rotated cluster."""
        record = task.record
        if not task.plan.in_place:
            with suppress(PermanentError, InvalidInput):
                key = names.staged_secrets_key(record.name, task.attempt_id)
                staged = read_bundle(self._clients, record, key)
                return staged.serial > 0 and staged == read_bundle(self._clients, record)
        return False


def _without_secretbox_key(bundle: SecretsBundle) -> SecretsBundle:
    stored = {name: value for name, value in bundle.stored.items() if name != "secretbox_key"}
    other = bundle.other and _without_secretbox_key(bundle.other)
    return replace(bundle, secretbox_key="", stored=stored, other=other)


def _advise_new_plan(task: StageCall) -> str:
    return f"plan the recovery again with `{format_same_recovery(task.plan)}`"
