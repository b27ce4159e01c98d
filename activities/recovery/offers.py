"""Planning a recovery, before anything is touched."""

from dataclasses import replace

from temporalio import activity

from activities.store.backup_source import find_backup_bucket
from activities.store.index import parse_uid, read_stored_objects
from activities.store.packages import read_package_index
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.tasks import OfferTask, PolicyApproval, PolicyApprovalTask
from wdrip import names
from wdrip.clients.backup_store import BackupStore
from wdrip.clients.errors import EtcdCheckError, ThrottledError
from wdrip.clients.keys.master_key import usable_fingerprints
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import Wait
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.planning.recovery.approval import decide_auto_approval
from wdrip.planning.recovery.plan import (
    RecoveryTarget,
    plan_recovery,
    require_transfer_target,
    resolve_source,
    with_network_of,
)
from wdrip.planning.recovery.settings import list_differences, merge_settings
from wdrip.planning.recovery.sizes import compare_sizes
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key

SYSTEM_GIGABYTES = 10
"""What an image, the package and the unpacked container images use of a system disk, estimated generously."""

_PROBES = 5
"""Connections to the source's load balancer, which may still send some to masters that are down."""


class RecoveryOffers:
    """Chooses what a recovery restores, and says what that loses."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def offer_recovery(self, task: OfferTask) -> RecoveryPlan:
        """The plan of the recovery.

        Raises InvalidInput when the request is impossible, PermanentError when no backup can be used; both
        name the remedy.
        """
        record = read_record(self._clients, task.cluster)
        source = task.request.source or record.name
        bucket = self._clients.bucket(record.provider)
        store = BackupStore(bucket, source)
        versions, index = record.actual or record.asked, store.index()
        meant = resolve_source(
            task.request, task.cluster, index, self._uid(task, source), self._key_id(record)
        )
        key_ids = usable_fingerprints(self._clients.provider(record.provider), bucket)
        plan = plan_recovery(
            replace(meant, usable_key_ids=key_ids),
            RecoveryTarget(record.name, versions.kubernetes, versions.etcd, task.wanted_masters),
            index,
            self._sizes(record.provider, store, index),
            clock.now(),
            date=task.request.date,
            last_revision=task.last_revision,
            sizes_choice=task.request.sizes,
            only_while_lost=task.only_while_lost,
        )
        if not plan.in_place:
            self._refuse_transfer(record, plan.backup)
        now = read_stored_objects(self._clients, record)
        at_backup = read_backup_objects(self._clients, record.provider, plan.backup)
        sizes = compare_sizes(task.request.sizes, at_backup, now, task.wanted_masters)
        # Scheduled backups go on until somebody consents, and must not push out the one that was shown.
        store.hold(plan.backup.date, "offer")
        return self._with_source(plan, record).model_copy(update={"sizes": sizes})

    def _with_source(self, plan: RecoveryPlan, record: ClusterRecord) -> RecoveryPlan:
        """The plan with the settings that come from the backup, and whether its cluster still runs.

        Settings may differ in place too: the backup may be from before another cluster was recovered here.
        """
        try:
            source = read_backup_record(self._clients, record.provider, plan.backup)
            secrets = self._secrets_at(record.provider, plan.backup)
        except (PermanentError, InvalidInput):
            # Staging the identity reads both again, and reports the problem before anything is built.
            return plan
        encrypted = bool(secrets.secretbox_key)
        packages: list[str] = []
        if set(source.addon_packages) - set(record.addon_packages):
            packages = [
                each.name for each in read_package_index(self._clients.bucket(record.provider)).addons
            ]
        settings = merge_settings(record, source, encrypted=encrypted, packages=packages)
        return plan.model_copy(
            update={
                "settings": None if settings.applied_to(record) == record else settings,
                "differences": list_differences(record, source, settings, encrypted=encrypted),
                "source_answers": not plan.in_place and not plan.earlier and self._answers(source, secrets),
            }
        )

    def _answers(self, source: ClusterRecord, secrets: SecretsBundle) -> bool:
        """Whether a server with the backup's CA answers at the address that the source had."""

        def answers() -> bool:
            try:
                with self._clients.cluster(names.api_server(source.endpoints.public), secrets) as api:
                    api.check_health()
            except (PermanentError, ThrottledError, EtcdCheckError):
                # A refusal is an answer, and a server without etcd may get its quorum back.
                return True
            except TemporaryError:
                return False
            return True

        return bool(source.endpoints.public) and any(run_parallel([answers] * _PROBES, _PROBES))

    def _secrets_at(self, provider: str, backup: BackupEntry) -> SecretsBundle:
        key = names.backup_secrets_key(backup.name, backup.date)
        sealed = self._clients.bucket(provider).get(key)
        if sealed is None:
            raise PermanentError(f"{key} is missing from the bucket; choose another backup with --backup")
        master_key = load_key(self._clients.provider(provider))
        return SecretsBundle.from_bytes(decrypt_object(sealed, master_key, names.secrets_key(backup.name)))

    def _sizes(self, provider: str, store: BackupStore, index: BackupIndex) -> dict[str, int]:
        """Every object of the backups: bytes by key. A snapshot that is lost has the size of its copy."""
        sizes = store.sizes()
        for entry in index.entries:
            if entry.is_copied and entry.mismatch(sizes.get(entry.path)):
                copy = find_backup_bucket(self._clients, provider, entry).head(entry.path)
                sizes |= {} if copy is None else {entry.path: copy.size}
        return sizes

    @activity.defn(name="judge_consent", no_thread_cancel_exception=True)
    def check_auto_approval(self, task: PolicyApprovalTask) -> PolicyApproval:
        """Whether the cluster's policy allows the offered recovery to begin now."""
        found = decide_auto_approval(
            read_record(self._clients, task.cluster).config.quorum_loss,
            task.lost,
            task.since,
            task.plan,
            clock.now(),
            last_automatic=task.last_automatic,
        )
        return PolicyApproval(wait=found) if isinstance(found, Wait) else PolicyApproval(by=found.by)

    def _uid(self, task: OfferTask, source: str) -> str:
        """Of the source, from the bucket's index; empty when its entry is gone or damaged."""
        if source == task.cluster.name:
            return task.cluster.uid
        found = self._clients.bucket(task.cluster.provider).get(names.cluster_key(source))
        return "" if found is None else parse_uid(found)

    def _key_id(self, record: ClusterRecord) -> str:
        return load_key(self._clients.provider(record.provider)).id

    def _refuse_transfer(self, record: ClusterRecord, backup: BackupEntry) -> None:
        free = max(0, record.config.iaas.disk.gigabytes - SYSTEM_GIGABYTES) * 1024**3
        require_transfer_target(record.name, str(record.phase), free_bytes=free, snapshot_bytes=backup.size)
        with_network_of(record, read_backup_record(self._clients, record.provider, backup))


def read_backup_record(clients: Clients, provider: str, backup: BackupEntry) -> ClusterRecord:
    """The cluster's record beside the backup. Raises PermanentError when it is missing or not understood."""
    key = names.backup_config_key(backup.name, backup.date)
    found = clients.bucket(provider).get(key)
    if found is None:
        raise PermanentError(f"{key} is missing from the bucket; choose another backup with --backup")
    try:
        return read_stored(ClusterRecord, found, key)
    except NotUnderstoodError as error:
        raise PermanentError(f"{error}; choose another backup with --backup") from error


def read_backup_objects(clients: Clients, provider: str, backup: BackupEntry) -> StoredObjects | None:
    """MasterSet and NodePools beside the backup; None when they were not recorded, or are damaged."""
    key = names.backup_objects_key(backup.name, backup.date)
    found = clients.bucket(provider).get(key)
    try:
        kept = None if found is None else read_stored(StoredObjects, found, key)
    except NotUnderstoodError:
        return None
    return kept if kept is not None and kept.cluster_uid == backup.cluster_uid else None
