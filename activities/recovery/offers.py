"""Plans a recovery and offers it for approval, without changing the cluster."""

from contextlib import suppress
from dataclasses import replace
from functools import partial

from temporalio import activity

from activities.api.session import cluster_api
from activities.backup.shared_resources import sample_shared_resources
from activities.backup.timeline import has_mixed_deltas
from activities.machine.etcd_members import query_masters
from activities.machine.lookup import machines_in_service
from activities.recovery.credentials import choose_credentials, read_source_secrets
from activities.recovery.deltas import find_earlier_base, find_newest_point
from activities.recovery.local_data import read_protected_data
from activities.store.index import parse_uid, read_stored_objects
from activities.store.packages import read_package_index
from activities.store.records import find_backup_bucket, read_record
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from activities.support.parallel import run_both, run_parallel
from activities.tasks import OfferTask, PolicyApproval, PolicyApprovalTask
from wdrip import names
from wdrip.clients.errors import EtcdCheckError, ThrottledError
from wdrip.clients.kubernetes.api import REACH_SECONDS
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, WdripError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import BackupEntry, BackupIndex
from wdrip.models.backup.last_recovery import RestoredState
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import needs_policy_image
from wdrip.models.package import POLICY_IMAGE
from wdrip.models.reconcile.decision import Wait
from wdrip.models.recovery.plan import RecoverRequest, RecoveryPlan, SizesChoice
from wdrip.models.recovery.stages import with_last_changes
from wdrip.planning.create.optional_addons import choose_policy_package
from wdrip.planning.recovery import doubts
from wdrip.planning.recovery.approval import decide_auto_approval
from wdrip.planning.recovery.local_data import with_local_volumes
from wdrip.planning.recovery.plan import (
    as_repeated,
    find_seen_revision,
    has_unreadable_deltas,
    plan_recovery,
    require_transfer_target,
    require_usable_base,
    resolve_source,
    with_deltas,
    with_network_of,
)
from wdrip.planning.recovery.settings import list_differences
from wdrip.planning.recovery.sizes import compare_sizes
from wdrip.planning.recovery.versions import (
    choose_for_transfer,
    choose_in_place,
    describe_target,
    list_version_differences,
    plan_settings,
    was_encrypting,
)
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key
from wdrip.store.backups import BackupStore
from wdrip.store.keys.master_key import usable_fingerprints
from wdrip.store.timeline import TimelineStore

SYSTEM_GIGABYTES = 10
"""A generous estimate of the disk space used by the OS, the package and the container images."""

_PROBES = 5
"""Connections made to the source's load balancer, which may still route some to masters that are down."""


class RecoveryOffers(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def offer_recovery(self, task: OfferTask) -> RecoveryPlan:
        """Plan the recovery. Raises as `plan_recovery` does, or InvalidInput if the target is unsuitable."""
        record = read_record(self._clients, task.cluster)
        store = BackupStore(self._clients.bucket(record.provider), task.request.source or record.name)
        plan = self._choose_state(task, record, store)
        if task.request.is_for_newest:
            restored = store.last_recovery(plan.backup.cluster_uid).restored
            if restored is not None and plan.backup.date <= restored.replaced_until:
                unusable = store.index().of_cluster(plan.backup.cluster_uid).entries[0].date
                store = BackupStore(store.bucket, restored.source)
                plan = self._repeat_recovery(task, record, store, restored)
                if unusable > restored.replaced_until:
                    plan = plan.with_doubt(doubts.describe_unusable_backup(unusable))
            elif plan.earlier:
                restored = store.last_recovery(record.uid).restored
                plan = plan.with_doubt(doubts.describe_recovered_before(plan, store.index(), restored))
            plan = plan.with_doubt(self._describe_unsaved_data(task, record, plan))
        if not plan.in_place:
            self._require_transfer_target(record, plan.backup)
        current = read_stored_objects(self._clients, record)
        at_backup = read_backup_objects(self._clients, record.provider, plan.backup)
        sizes = compare_sizes(task.request.sizes, at_backup, current, task.wanted_masters)
        # Scheduled backups continue until the approval. Retention must not delete the offered backup.
        store.hold(plan.backup.date, "offer")
        if sizes.choice is SizesChoice.BACKUP and plan.in_place:
            plan = plan.with_doubt(doubts.describe_withdrawn_consent(at_backup, current))
        own = BackupStore(store.bucket, record.name)
        seen = find_seen_revision(
            task.last_revision, own.index().of_cluster(record.uid), own.last_recovery(record.uid).restored
        )
        plan = plan.model_copy(
            update={"sizes": sizes, "newest": task.request.is_for_newest, "seen_revision": seen}
        )
        plan = self._add_local_volumes(plan, record, task.memory_version)
        return with_last_changes(self._add_source_details(plan, record))

    def _repeat_recovery(
        self, task: OfferTask, record: ClusterRecord, store: BackupStore, restored: RestoredState
    ) -> RecoveryPlan:
        """Plan to restore what the last recovery restored, because every backup has what it replaced."""
        backup = store.index().find_entry(restored.date)
        is_own = restored.source == record.name and (backup is None or backup.cluster_uid == record.uid)
        request = RecoverRequest(
            source="" if is_own else restored.source, date=restored.date, sizes=task.request.sizes
        )
        try:
            plan = self._choose_state(task.model_copy(update={"request": request}), record, store, restored)
        except (InvalidInput, PermanentError) as error:
            raise PermanentError(
                f"no backup was taken since the last recovery, whose state cannot be restored again: "
                f"{error}. `--backup DATE` restores a backup from before that recovery, which can bring back "
                "what the recovery undid"
            ) from error
        plan = plan.with_doubt(doubts.describe_later_changes(restored))
        return as_repeated(plan, is_backed_up=not task.request.source)

    def _describe_unsaved_data(self, task: OfferTask, record: ClusterRecord, plan: RecoveryPlan) -> str:
        """Return a doubt if the backup before the offer has failed, and the old masters have newer data."""
        if not task.backup_failure:
            return ""
        ecs = self._clients.ecs(record.provider)

        def api_responds() -> bool:
            # Without a quorum, the request would only time out.
            if not task.only_while_lost:
                with suppress(WdripError), cluster_api(self._clients, record) as api:
                    api.request_seconds = REACH_SECONDS
                    api.check_health()
                    return True
            return False

        try:
            machines = machines_in_service(ecs, record)
        except WdripError as error:
            return doubts.describe_unasked_masters(str(error))
        reports, responds = run_both(partial(query_masters, ecs, machines, at_once=True), api_responds)
        doubt = doubts.describe_unsaved_data(
            plan, task.backup_failure, reports.members, api_responds=responds
        )
        return doubt or doubts.describe_unasked_masters(reports.refused)

    def _choose_state(
        self, task: OfferTask, record: ClusterRecord, store: BackupStore, until: RestoredState | None = None
    ) -> RecoveryPlan:
        """Plan the recovery of the requested snapshot or time, or else of the newest state.

        The source is the cluster that was backed up, and the target is the one to recover. A recovery to a
        point in time restores a snapshot, and then replays the deltas (recorded etcd changes) after it.

        until: choose the newest state that is not after this one.
        """
        request, index, now = task.request, store.index(), clock.now()
        provider, bucket = self._clients.provider(record.provider), self._clients.bucket(record.provider)
        uid = self._read_source_uid(task, request.source or record.name)
        source = resolve_source(request, task.cluster, index, uid, load_key(provider).id)
        source = replace(source, usable_key_ids=usable_fingerprints(provider, bucket))
        target = describe_target(record, task.wanted_masters)
        sizes = self._list_object_sizes(record.provider, store, index)
        point = None
        if until is not None:
            index = index.without([entry.date for entry in index.entries if entry.date > until.date])
            request = request.model_copy(update={"date": None})
        if request.at and index.entries:
            # Leave out the backups whose snapshot is missing or has the wrong size.
            lost = {entry.date for entry in index.entries if entry.describe_mismatch(sizes.get(entry.path))}
            timeline = TimelineStore(bucket, source.name, source.uid, index.without(lost))
            point = timeline.resolve_time(request.at, now)
            require_usable_base(point, source, target, index, sizes)
        plan_from = partial(
            plan_recovery,
            source,
            target,
            index,
            sizes,
            now,
            last_revision=task.last_revision,
            sizes_choice=request.sizes,
            only_while_lost=task.only_while_lost,
        )
        plan = plan_from(date=point.date if point else request.date)
        # If the user chose neither a time nor a backup, replay all usable deltas.
        if point is None and request.date is None:
            find_point = partial(
                find_newest_point,
                bucket,
                index=index,
                split=plan.in_place and has_mixed_deltas(self._clients, record),
                upgraded=has_unreadable_deltas(plan.backup, source, target, index),
                until=until,
            )
            point = find_point(plan.backup)
            if point and point.warning and (earlier := find_earlier_base(bucket, plan, index)):
                other = find_point(earlier)
                if other and other.revision > point.revision:
                    plan, point = plan_from(date=earlier.date), other
        plan = with_deltas(plan.model_copy(update={"at": request.at}), point, now, task.last_revision)
        return plan.with_doubt(doubts.describe_newer_backup(plan, index) if request.is_for_newest else "")

    def _add_local_volumes(self, plan: RecoveryPlan, record: ClusterRecord, version: int) -> RecoveryPlan:
        """Return the plan with the local data of the machines that it replaces."""
        try:
            machines = machines_in_service(self._clients.ecs(record.provider), record)
        except WdripError:
            # The data is read again before the machines are stopped, and no consent covers what is not shown.
            return plan
        replaced = [machine for machine in machines if not plan.in_place or machine.role == names.ROLE_MASTER]
        # Without a quorum, each request to the API server would only time out.
        data = read_protected_data(
            self._clients, record, plan, replaced, live=not plan.only_while_lost, memory_version=version
        )
        return with_local_volumes(plan, data)

    def _add_source_details(self, plan: RecoveryPlan, record: ClusterRecord) -> RecoveryPlan:
        """Add the settings taken from the backup, and whether the source cluster is still running.

        Even the cluster's own backup can have other settings, if it predates a change or a recovery from
        another cluster's backup.
        """
        try:
            source = read_backup_record(self._clients, record.provider, plan.backup)
            secrets = read_backup_secrets(self._clients, record.provider, plan.backup)
        except (PermanentError, InvalidInput):
            # `stage_identity` reads both again, and reports the problem before anything is built.
            return plan
        if note := choose_credentials(self._clients, record, plan, secrets).note:
            plan = plan.model_copy(update={"refused": (*plan.refused, note)})
        has_key = bool(secrets.secretbox_key)
        encrypted = was_encrypting(source, has_key=has_key)
        packages = self._list_addon_packages(record, source)
        with_software = self._choose_software(plan, record)
        settings = plan_settings(record, with_software, source, has_key=has_key, packages=packages)
        settings_matter = settings.template or settings.follow_up or settings.applied_to(record) != record
        versions = list_version_differences(record, with_software, plan.backup) if record.change else ()
        source_was_deleted = plan.earlier  # The backup is of an earlier cluster whose name has been reused.
        source_may_run = not plan.in_place and not source_was_deleted
        if source_may_run:
            secrets = read_source_secrets(self._clients, record.provider, plan.backup, secrets)
        source_responds = source_may_run and is_responding(self._clients, source, secrets)
        if source_responds and plan.point and not plan.shared_resources.may_conflict:
            # The snapshot shows no conflict with the source's cloud resources, but the deltas may add one.
            plan = self._add_new_shared_resources(plan, source, secrets)
        return plan.model_copy(
            update={
                "settings": settings if settings_matter else None,
                "has_setup": settings.applied_to(record).config.node_setup.all is not None,
                "differences": (*versions, *list_differences(record, source, settings, encrypted=encrypted)),
                "source_answers": source_responds,
            }
        )

    def _add_new_shared_resources(
        self, plan: RecoveryPlan, source: ClusterRecord, secrets: SecretsBundle
    ) -> RecoveryPlan:
        """Return the plan with the load balancers and volumes that the running source cluster has now.

        Those created after the snapshot are not in the backup's entry, but the deltas may restore them.
        """
        with self._clients.cluster(names.api_server(source.endpoints.address), secrets) as api:
            api.request_seconds = REACH_SECONDS
            shared = sample_shared_resources(api, source.name)
        if not any(sample and sample.count for sample in (shared.load_balancers, shared.volumes)):
            return plan
        return plan.model_copy(update={"backup": plan.backup.model_copy(update={"shared_resources": shared})})

    def _list_addon_packages(self, record: ClusterRecord, source: ClusterRecord) -> list[str]:
        """List the bucket's add-on packages, and `POLICY_IMAGE` if a package has it. The list is empty if
        the source needs nothing that the target lacks."""
        needs_image = needs_policy_image(source.config.addons, source.addon_packages)
        if not needs_image and set(source.addon_packages) <= set(record.addon_packages):
            return []
        index = read_package_index(self._clients.bucket(record.provider))
        found = [package.name for package in index.addons]
        return [*found, POLICY_IMAGE] if choose_policy_package(index.packages) else found

    def _choose_software(self, plan: RecoveryPlan, record: ClusterRecord) -> ClusterRecord:
        """Return the cluster's record with the software package that the recovery will install."""
        if not plan.in_place:
            return choose_for_transfer(record)
        # The machines' versions matter only if the last upgrade can be rolled back (`way_back`).
        machines = machines_in_service(self._clients.ecs(record.provider), record) if record.way_back else ()
        return choose_in_place(record, plan.backup, machines)

    def _list_object_sizes(self, provider: str, store: BackupStore, index: BackupIndex) -> dict[str, int]:
        """Return the bytes of each backup object by key. For a lost snapshot, use the size of its copy."""
        sizes = store.sizes()
        for entry in index.entries:
            if entry.is_copied and entry.describe_mismatch(sizes.get(entry.path)):
                copy = find_backup_bucket(self._clients, provider, entry).head(entry.path)
                if copy is not None:
                    sizes[entry.path] = copy.size
        return sizes

    @activity.defn(no_thread_cancel_exception=True)
    def check_auto_approval(self, task: PolicyApprovalTask) -> PolicyApproval:
        """Check whether the cluster's policy allows the offered recovery to begin now."""
        verdict = decide_auto_approval(
            read_record(self._clients, task.cluster).config.quorum_loss,
            task.lost,
            task.since,
            task.plan,
            clock.now(),
            last_automatic=task.last_automatic,
        )
        return PolicyApproval(wait=verdict) if isinstance(verdict, Wait) else PolicyApproval(by=verdict.by)

    def _read_source_uid(self, task: OfferTask, source: str) -> str:
        """Return the source's uid from the bucket's index; empty if its entry is gone or damaged."""
        if source == task.cluster.name:
            return task.cluster.uid
        entry = self._clients.bucket(task.cluster.provider).get(names.cluster_key(source))
        return "" if entry is None else parse_uid(entry)

    def _require_transfer_target(self, record: ClusterRecord, backup: BackupEntry) -> None:
        """Raise InvalidInput unless another cluster's backup can be restored onto this cluster."""
        free = max(0, record.config.iaas.disk.gigabytes - SYSTEM_GIGABYTES) * 1024**3
        require_transfer_target(record.name, str(record.phase), free_bytes=free, snapshot_bytes=backup.size)
        # Called only for its check that the backup's networks do not overlap the target's VPC.
        with_network_of(record, read_backup_record(self._clients, record.provider, backup))


def is_responding(clients: Clients, source: ClusterRecord, secrets: SecretsBundle) -> bool:
    """True if a server with a CA of `secrets` responds at the source's address."""

    def probe() -> bool:
        try:
            with clients.cluster(names.api_server(source.endpoints.address), secrets) as api:
                api.check_health()
        except (PermanentError, ThrottledError, EtcdCheckError):
            # An error response shows that the server runs, and its etcd may regain the quorum.
            return True
        except TemporaryError:
            return False
        return True

    return bool(source.endpoints.address) and any(run_parallel([probe] * _PROBES, _PROBES))


def read_backup_record(clients: Clients, provider: str, backup: BackupEntry) -> ClusterRecord:
    """Read the record stored with the backup. Raises PermanentError if it is missing or unreadable."""
    key = names.backup_config_key(backup.name, backup.date)
    content = _read_required(clients, provider, key)
    try:
        return read_stored(ClusterRecord, content, key)
    except NotUnderstoodError as error:
        raise PermanentError(f"{error}; choose another backup with --backup") from error


def read_backup_secrets(clients: Clients, provider: str, backup: BackupEntry) -> SecretsBundle:
    """Decrypt the secrets stored with the backup. Raises PermanentError if they are missing."""
    encrypted = _read_required(clients, provider, names.backup_secrets_key(backup.name, backup.date))
    key = load_key(clients.provider(provider))
    return SecretsBundle.from_bytes(decrypt_object(encrypted, key, names.secrets_key(backup.name)))


def _read_required(clients: Clients, provider: str, key: str) -> bytes:
    content = clients.bucket(provider).get(key)
    if content is None:
        raise PermanentError(f"{key} is missing from the bucket; choose another backup with --backup")
    return content


def read_backup_objects(clients: Clients, provider: str, backup: BackupEntry) -> StoredObjects | None:
    """Read the MasterSet and NodePools stored with the backup; None if they are missing or damaged."""
    key = names.backup_objects_key(backup.name, backup.date)
    content = clients.bucket(provider).get(key)
    try:
        stored = None if content is None else read_stored(StoredObjects, content, key)
    except NotUnderstoodError:
        return None
    return stored if stored is not None and stored.cluster_uid == backup.cluster_uid else None
