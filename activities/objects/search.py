"""Validates a request before a sandbox is launched, and finds the backup that has the selected objects."""

from collections.abc import Sequence
from itertools import islice

from temporalio import activity

from activities.backup.drills import check_object_size
from activities.objects.live import LiveMetadata, open_cluster
from activities.objects.store import OVERWRITTEN, delete_expired_lists
from activities.store.index import parse_uid
from activities.store.records import find_backup_bucket
from activities.support.clients import ActivityGroup
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.backup.index import BackupIndex, Quality
from wdrip.models.base.stored import NotUnderstoodError, read_stored
from wdrip.models.base.text import abbreviate_list
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.objects.requests import DiffRequest, FindRequest, RestoreRequest
from wdrip.models.objects.tasks import MAX_SEARCHED_BACKUPS, BackupSearch, Inspection, InspectTask
from wdrip.models.sandbox.dump import ApiResource, DumpRequest
from wdrip.planning.backup.continuous import MAX_BASES
from wdrip.planning.objects import kinds
from wdrip.planning.objects.cascade import is_deleted
from wdrip.planning.objects.plan import terminating_error
from wdrip.planning.objects.search import (
    BackupScan,
    choose_dates,
    describe_missing_namespace,
    describe_missing_objects,
    list_dates_with_same_objects,
    list_missing_resources,
    scan_objects,
)
from wdrip.planning.objects.selection import UnknownKindError, check_request, resolve_selection
from wdrip.planning.sandbox.backups import choose_backup
from wdrip.store.backups import BackupStore
from wdrip.store.dumps import open_dump

_HEALTH_ATTEMPTS = 4
"""How often an unhealthy API server is tried before the waiting user gets an error."""

_MAX_SKIPPED_DATES = MAX_SEARCHED_BACKUPS + MAX_BASES
"""As many as a search opens, including the base snapshots."""


class ObjectSearches(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def check_diff(self, request: DiffRequest) -> None:
        """Raise InvalidInput unless the request is valid and the cluster is Running."""
        check_request(FindRequest.of(request))
        self._check_cluster(request)

    @activity.defn(no_thread_cancel_exception=True)
    def check_restore(self, request: RestoreRequest) -> None:
        """Raise InvalidInput for the problems of a restore that can be found without opening a backup."""
        check_request(request)
        is_terminating = self._check_cluster(request, request.target_namespace)
        if is_terminating:
            raise terminating_error(request)
        index = BackupStore(self._clients.bucket(request.provider), request.cluster).index()
        entry = None if request.source else index.find_entry(request.date)
        if entry is not None and entry.cluster_uid != request.uid:
            problem = f"{entry.date} belongs to an earlier cluster that was also named {entry.name}"
            raise InvalidInput("--backup", problem, f"to restore from that cluster, add -f {entry.name}")

    def _check_cluster(self, request: DiffRequest, namespace: str = "") -> bool:
        """Raise unless the API server is healthy. Return True if `namespace` is Terminating.

        Also deletes the expired object lists that earlier requests stored in the bucket.
        """
        with open_cluster(self._clients, request) as cluster:
            try:
                cluster.check_health()
            except TemporaryError as error:
                if activity.info().attempt < _HEALTH_ATTEMPTS:
                    raise
                remedy = f"see `wdrip status {request.cluster}`; `wdrip backup export` needs no API server"
                raise PermanentError(f"{error}; {remedy}") from None
            manifest = cluster.api.read(f"/api/v1/namespaces/{namespace}") if namespace else None
        delete_expired_lists(self._clients, request)
        return manifest is not None and kinds.is_terminating(manifest)

    @activity.defn(no_thread_cancel_exception=True)
    def list_backups_to_search(self, request: FindRequest) -> BackupSearch:
        """List the backups to open. Raises InvalidInput for a bad request, or a missing or bad backup."""
        check_request(request)
        bucket, source = self._clients.bucket(request.provider), request.source_name
        store = BackupStore(bucket, source)
        record = bucket.get(names.cluster_key(source))
        index = store.index()
        uid = parse_uid(record) if record else ""
        dates, skipped = _list_candidates(request, store, index, uid)
        searched, older = _split_at_limit(dates, index)
        return BackupSearch(
            dates=tuple(searched),
            passed_over=dict(islice(skipped.items(), MAX_SEARCHED_BACKUPS)),
            # Only the first and the last date, to show the range.
            unsearched=tuple(sorted({*older[:1], *older[-1:]})),
            dump=DumpRequest(
                **request.model_dump(include={"cluster", "source", "namespace", *ClusterRef.model_fields}),
                cluster_resources=kinds.DEPENDENCIES if request.namespace else (),
                exclude=kinds.NOISE,
            ),
            is_continuous=_is_continuous(source, record),
        )

    @activity.defn(no_thread_cancel_exception=True)
    def is_backup_bad(self, request: DumpRequest) -> bool:
        """Return True if the backup has failed a verification, or its snapshot is missing or incomplete."""
        store = BackupStore(self._clients.bucket(request.provider), request.source or request.cluster)
        entry = store.index().find_entry(request.date)
        if entry is None:
            return False
        if entry.quality is Quality.BAD:
            return True
        bucket = find_backup_bucket(self._clients, request.provider, entry)
        return check_object_size(bucket, entry) is not None

    @activity.defn(no_thread_cancel_exception=True)
    def inspect_backup(self, task: InspectTask) -> Inspection:
        """Check if a backup has the selected objects. Raises InvalidInput for kinds never restored."""
        request = task.request
        provider, bucket = self._clients.provider(request.provider), self._clients.bucket(request.provider)
        with open_dump(provider, bucket, task.dump) as dump:
            if task.namespace_only:
                objects = dump.objects([kinds.NAMESPACES])
                namespaces = {item["metadata"]["name"]: kinds.is_terminating(item) for _, item in objects}
                return Inspection(lack=describe_missing_namespace(request.namespace, namespaces))
            try:
                selection = resolve_selection(request, dump.resources)
            except UnknownKindError as error:
                return Inspection(lack=str(error))
            if missing := list_missing_resources(selection, dump.resources, task.cluster_resources):
                return Inspection(missing_resources=missing)
            scan = scan_objects(selection, dump.resources, dump.objects)
        notes = []
        if dump.unreadable and not selection.resources:
            unreadable = sorted(dump.unreadable)
            reason = dump.unreadable[unreadable[0]]
            notes.append(f"{abbreviate_list(unreadable)} are left out: in the backup, {reason}")
        if scan.withheld:
            notes.append(
                f"objects that are left out unless you name them: {scan.withheld} (those in kube-system, "
                "MasterSet, NodePools, webhooks, admission policies and the pod network's allocations)"
            )
        if not request.namespace and selection.resources == {kinds.NAMESPACES} and not task.finds_restored:
            notes.append("only the Namespace itself is selected; for the objects in it, use --namespace")
        lack = describe_missing_objects(selection, scan, dump.unreadable)
        inspection = Inspection(lack=lack, notes=tuple(notes))
        if lack or not task.finds_cascade:
            return inspection
        return inspection.model_copy(update=self._look_for_deletions(task, scan, dump.resources))

    def _look_for_deletions(
        self, task: InspectTask, scan: BackupScan, served: Sequence[ApiResource]
    ) -> dict[str, object]:
        """Return the fields of an `Inspection` that depend on what was deleted since the backup."""
        request = task.request
        with open_cluster(self._clients, request) as cluster:
            live = LiveMetadata(cluster, served, request.namespace)
            try:
                # The dump of a namespace lacks the dependents that a cluster-scoped object has elsewhere.
                needs_whole_dump = bool(request.namespace) and any(
                    is_deleted(scan.restorable, live.find(ref)) for ref in scan.selected
                )
                is_after_deletion = task.finds_restored and not any(
                    is_deleted([identity["uid"]], live.find(ref)) for ref, identity in scan.named.items()
                )
            except PermanentError:
                # Assume a deletion. The plan reads the same objects, and reports the error.
                return {"needs_whole_dump": bool(request.namespace)}
        dates: tuple[str, ...] = ()
        if is_after_deletion and scan.named:
            index = BackupStore(self._clients.bucket(request.provider), request.cluster).index()
            opened = index.find_entry(task.dump.date)
            older = list_dates_with_same_objects(scan, opened, index.entries) if opened else ()
            dates = (task.dump.date, *older[:_MAX_SKIPPED_DATES])
        return {"needs_whole_dump": needs_whole_dump, "after_deletion": dates}


def _list_candidates(
    request: FindRequest, store: BackupStore, index: BackupIndex, uid: str
) -> tuple[list[str], dict[str, str]]:
    """Return the dates of the backups that the request may use, and why others are skipped, by date.

    uid: the source cluster's; empty if it is unknown, e.g. because the cluster was deleted.
    """
    source = request.source_name
    if request.at:
        return [], {}  # `choose_point_in_time` selects the backup.
    if request.date:
        return [choose_backup(index, source, uid, request.date).date], {}
    keys = store.sizes()
    entries = (index.of_cluster(uid) if uid else index).entries
    # A backup that was taken just before a restore overwrote objects has a marker in the bucket.
    before_overwrite = [
        entry for entry in entries if names.backup_hold_key(source, entry.date, OVERWRITTEN) in keys
    ]
    return choose_dates(source, entries, before_overwrite)


def _split_at_limit(dates: list[str], index: BackupIndex) -> tuple[list[str], list[str]]:
    """Split the dates, newest first, into those to search and those beyond `MAX_SEARCHED_BACKUPS`.

    Snapshots that are retained only as a base for deltas do not count, or they would displace the others.
    """
    bases = {entry.date for entry in index.entries if entry.base_only}
    regular = [date for date in dates if date not in bases]
    if len(regular) <= MAX_SEARCHED_BACKUPS:
        return dates, []
    cutoff = dates.index(regular[MAX_SEARCHED_BACKUPS])
    return dates[:cutoff], dates[cutoff:]


def _is_continuous(cluster: str, record: bytes | None) -> bool:
    """True if the cluster's stored record can be read, and its policy records deltas."""
    try:
        return bool(record and read_stored(ClusterRecord, record, cluster).config.backup.continuous)
    except NotUnderstoodError:
        return False
