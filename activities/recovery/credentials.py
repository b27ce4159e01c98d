"""Chooses the CAs and keys of a recovered cluster. Its data goes back in time, but its trust must not."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace

from activities.support.clients import Clients
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.base.stored import read_stored
from wdrip.models.change_state.rotation import FIRST_GENERATION
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.recovery.plan import MAY_TRUST_RETIRED, RecoveryPlan
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key
from wdrip.security.generations import follow_trust, with_keys_to_read
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.backups import BackupStore


@dataclass(frozen=True)
class Credentials:
    """The secrets for a recovered cluster."""

    bundle: SecretsBundle
    note: str = ""
    """What the recovery's plan says about them."""


def choose_credentials(
    clients: Clients, record: ClusterRecord, plan: RecoveryPlan, at_backup: SecretsBundle
) -> Credentials:
    """Return the newest CAs and keys, together with the keys that decrypt the plan's backup.

    If no cluster involved was ever rotated, these are the backup's secrets. Raises PermanentError if a
    recovery in place could only use retired credentials.
    """
    reader = _Reader(clients, record.provider)
    own = reader.read_current(record)
    if not plan.in_place:
        chosen = _choose_for_transfer(record, own, reader.read_source(plan.backup, at_backup))
    elif own is not None:
        chosen = Credentials(own, f"{record.name} keeps its current CAs and keys; retired ones stay rejected")
    elif record.rotation is None:
        return Credentials(at_backup)
    else:
        raise PermanentError(
            f"neither {names.secrets_key(record.name)} nor a backup has the current CAs and keys",
            remedy="restore that object from the bucket's previous versions, or recover onto a new cluster",
        )
    bundle = chosen.bundle
    if not bundle.serial:
        return Credentials(at_backup, "" if plan.in_place else chosen.note)
    if plan.point:
        # The deltas may span a rotation of credentials that a recovery has replaced since.
        stored = BackupSecrets(
            clients.provider(record.provider), clients.bucket(record.provider), plan.source
        )
        bundle = with_keys_to_read(bundle, stored.newest(plan.backup.date, at_backup))
    bundle = replace(with_keys_to_read(bundle, at_backup), setups={**at_backup.setups, **bundle.setups})
    return replace(chosen, bundle=bundle)


def read_source_secrets(
    clients: Clients, provider: str, backup: BackupEntry, at_backup: SecretsBundle
) -> SecretsBundle:
    """Return the secrets with which the cluster that took the backup can be reached, if it still runs."""
    return _Reader(clients, provider).read_source(backup, at_backup).bundle


def _choose_for_transfer(
    record: ClusterRecord, own: SecretsBundle | None, source: Credentials
) -> Credentials:
    """Return the source's credentials, unless the target once shared them and has retired them."""
    bundle = source.bundle
    if own and (set(own.backup_keys) - _identify_trusted(own)) & _identify_trusted(bundle):
        note = f"{record.name} keeps its current CAs and keys, because it has retired those of the source"
        return Credentials(with_keys_to_read(own, bundle), note)
    rotation = record.rotation
    serial = max(bundle.serial, own.serial if own else 0, rotation.trust.serial if rotation else 0)
    if not serial:
        return source
    # Continue the target's numbers, so that none of its earlier backups seems to have these credentials.
    generations = [keys.generation for keys in own.trusted] if own else []
    offset = max([rotation.new if rotation else FIRST_GENERATION, *generations])
    other = bundle.other and replace(bundle.other, generation=bundle.other.generation + offset)
    bundle = replace(bundle, serial=serial + 1, generation=bundle.generation + offset, other=other)
    return replace(source, bundle=bundle)


def _identify_trusted(bundle: SecretsBundle) -> set[str]:
    """Identify the trusted generations by their backup keys, since each cluster has its own numbers."""
    return {keys.backup_key for keys in bundle.trusted}


@dataclass(frozen=True)
class _Reader:
    """Reads what is left of a cluster's secrets. A missing or damaged object may be why it is recovered."""

    clients: Clients
    provider: str

    def read_current(self, record: ClusterRecord) -> SecretsBundle | None:
        """Return the secrets with the trust that the record names, or a later one; None if they are lost."""
        live = self._read_secrets(record.name, names.secrets_key(record.name))
        if record.rotation is None or (live and live.serial >= record.rotation.trust.serial):
            return live
        trust = record.rotation.trust
        copies = filter(None, (live, self._read_first(self._list_backups(record.name, record.uid))))
        newest = max(copies, key=lambda bundle: bundle.serial, default=None)
        if newest is None or newest.serial >= trust.serial:
            return newest
        generations = {keys.generation for keys in newest.trusted}
        if trust.issuer not in generations:
            return None
        if trust.other is not None and trust.other not in generations:
            # It is created now. Machines may have received a lost one, so all of them must be updated again.
            trust = trust.model_copy(update={"serial": trust.serial + 1})
        return follow_trust(newest, trust)

    def read_source(self, backup: BackupEntry, at_backup: SecretsBundle) -> Credentials:
        """Return the newest secrets of the cluster that took the backup, which may have been deleted."""
        name = backup.name
        record = self._read_record(names.cluster_key(name))
        if record and record.uid != backup.cluster_uid:
            record = None
        if record and (current := self.read_current(record)) and current.serial >= at_backup.serial:
            note = f"the recovered cluster gets the current CAs and keys of {name}"
            return Credentials(current, note) if current.serial else Credentials(at_backup)
        later = [entry for entry in self._list_backups(name, backup.cluster_uid) if entry.date > backup.date]
        newest = max(at_backup, self._read_first(later) or at_backup, key=lambda bundle: bundle.serial)
        if record is None and later:
            record = self._read_record(names.backup_config_key(name, later[0].date))
        was_rotated = newest.serial or (record and record.rotation)
        return Credentials(newest, MAY_TRUST_RETIRED if was_rotated else "")

    def _list_backups(self, name: str, uid: str) -> tuple[BackupEntry, ...]:
        """List the cluster's backups, newest first. Even a bad backup has usable secrets."""
        return tuple(BackupStore(self.clients.bucket(self.provider), name).index().of_cluster(uid).entries)

    def _read_first(self, backups: Iterable[BackupEntry]) -> SecretsBundle | None:
        """Return the secrets of the first backup whose secrets can be read."""
        for entry in backups:
            if bundle := self._read_secrets(entry.name, names.backup_secrets_key(entry.name, entry.date)):
                return bundle
        return None

    def _read_secrets(self, name: str, key: str) -> SecretsBundle | None:
        with suppress(PermanentError, InvalidInput):
            if encrypted := self.clients.bucket(self.provider).get(key):
                master_key = load_key(self.clients.provider(self.provider))
                return SecretsBundle.from_bytes(
                    decrypt_object(encrypted, master_key, names.secrets_key(name))
                )
        return None

    def _read_record(self, key: str) -> ClusterRecord | None:
        with suppress(PermanentError):
            if content := self.clients.bucket(self.provider).get(key):
                return read_stored(ClusterRecord, content, key)
        return None
