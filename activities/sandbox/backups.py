"""Chooses a sandbox's backup and protects it from retention, then cleans up the bucket afterwards."""

import re
from contextlib import suppress

from temporalio import activity

from activities.backup.drills import check_object_size
from activities.recovery.offers import read_backup_record, read_backup_secrets
from activities.sandbox.machines import require_network
from activities.sandbox.tasks import ChooseTask, ChosenBackup, Leftovers
from activities.store.index import parse_uid
from activities.store.packages import find_package
from activities.store.records import find_backup_bucket
from activities.support.clients import ActivityGroup
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupEntry
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.patterns import DNS_LABEL
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import find_mismatch
from wdrip.models.package import PackageEntry
from wdrip.models.sandbox.dump import DumpRequest
from wdrip.planning.sandbox.backups import bad_backup_error, choose_backup
from wdrip.store.backups import BackupStore
from wdrip.store.keys.package_hashes import require_trusted
from wdrip.store.timeline import TimelineStore


class SandboxBackups(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def choose_sandbox_backup(self, task: ChooseTask) -> ChosenBackup:
        """Validate the request before a machine is launched, choose its backup, and hold the backup.

        Raises InvalidInput, or PermanentError if the backup's record or secrets cannot be read.
        """
        request, provider = task.request, task.request.provider
        _require_selection(request)
        bucket, source = self._clients.bucket(provider), request.source or request.cluster
        self._require_host(bucket, request)
        store = BackupStore(bucket, source)
        source_record = bucket.get(names.cluster_key(source))
        source_uid = "" if source_record is None else parse_uid(source_record)
        index = store.index()
        entry = choose_backup(index, source, source_uid, (request.point or request).date)
        if request.point:
            _require_point(bucket, entry, request.point)
        if failure := check_object_size(find_backup_bucket(self._clients, provider, entry), entry):
            raise bad_backup_error(index, entry, failure.reason)
        secrets = read_backup_secrets(self._clients, provider, entry)
        record = read_backup_record(self._clients, provider, entry)
        package = _require_package(bucket, record, entry.date)
        pinned = secrets.packages or ()
        require_trusted(self._clients.provider(provider), bucket, [package], pinned, record.software)
        store.hold(entry.date, _holder(task.token))
        return ChosenBackup(entry=entry, package=package, point=request.point)

    @activity.defn(no_thread_cancel_exception=True)
    def remove_sandbox_leftovers(self, leftovers: Leftovers) -> None:
        """Delete the sandbox's dumps and holds. Retention later deletes those that are still immutable."""
        bucket = self._clients.bucket(leftovers.provider)
        for upload in leftovers.uploads:
            bucket.abort_parts(upload.key, upload.upload_id)
        holds = [names.backup_hold_key(name, date, _holder(leftovers.token)) for name, date in leftovers.held]
        for key in (*(upload.key for upload in leftovers.uploads), *holds):
            with suppress(ImmutableError):
                bucket.delete(key)

    def _require_host(self, bucket: Bucket, request: DumpRequest) -> None:
        """Raise InvalidInput unless the requested cluster exists and a sandbox can use its network."""
        key = names.cluster_key(request.cluster)
        document = bucket.get(key)
        if document is None:
            problem = f"there is no cluster {request.cluster} to host the sandbox"
            raise InvalidInput("name", problem, "name a running cluster; see `wdrip get`")
        record = read_stored(ClusterRecord, document, key)
        if mismatch := find_mismatch(request.cluster, request, record.ref(bucket.name)):
            raise mismatch
        require_network(record)


def _holder(token: str) -> str:
    return f"sandbox-{token}"


def _require_selection(request: DumpRequest) -> None:
    """Raise InvalidInput if the request's namespace or one of its resource names is malformed."""
    if request.namespace and not re.fullmatch(DNS_LABEL, request.namespace):
        problem = f"{request.namespace!r} is not the name of a namespace"
        raise InvalidInput("--namespace", problem, "use lower-case letters, digits and hyphens")
    for field in ("cluster_resources", "exclude"):
        for name in getattr(request, field):
            if not re.fullmatch(r"[a-z0-9.-]{1,253}", name):
                raise InvalidInput(field, f"{name!r} is not a resource", "write it like `deployments.apps`")


def _require_point(bucket: Bucket, base: BackupEntry, point: PointInTime) -> None:
    """Raise InvalidInput if the point does not follow the snapshot, PermanentError if a delta is missing."""
    if point.history != base.history or point.revision < base.revision:
        problem = f"revision {point.revision} of history {point.history} does not follow backup {base.date}"
        raise InvalidInput("point", problem, "name an earlier backup of that history")
    timeline = TimelineStore(bucket, base.name, base.cluster_uid)
    # Called only for its check that no delta is missing.
    timeline.list_deltas(base.history, base.revision, point.revision)


def _require_package(bucket: Bucket, record: ClusterRecord, date: str) -> PackageEntry:
    """Return the package that the cluster ran when it was backed up."""
    with suppress(PermanentError):
        package = find_package(record, bucket)
        if bucket.head(package.key) is not None:
            return package
    version = record.kubernetes_version.removeprefix("v")
    raise InvalidInput(
        "--backup",
        f"backup {date} of {record.name} is from Kubernetes {version}, whose package is not in the bucket",
        f"upload it: wdrip build --upload --kubernetes {version}",
    )
