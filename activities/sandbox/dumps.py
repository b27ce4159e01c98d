"""Opens a backup in a sandbox, and dumps its objects to the bucket. They never pass through Temporal."""

from collections.abc import Callable
from contextlib import suppress
from uuid import uuid4

from temporalio import activity

from activities.backup.replay import publish_changes
from activities.backup.snapshots import URL_SECONDS, parsing_output
from activities.machine import bootstrap
from activities.machine.run_command import run_operation, with_package_remedy
from activities.recovery.offers import read_backup_record, read_backup_secrets
from activities.sandbox.machines import connect
from activities.sandbox.tasks import DumpTask, OpenTask, Upload
from activities.store.records import find_backup_bucket
from activities.support import clock
from activities.support.clients import ActivityGroup, Clients
from activities.support.parallel import run_both
from activities.tasks import NodeTask
from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.clients.temporal import sandbox
from wdrip.errors import PermanentError
from wdrip.models.backup.index import Verification, VerificationKind
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
from wdrip.nodes import sandbox_operations as operations
from wdrip.nodes.backup_operations import parse_ciphertext_facts, parse_uploaded_parts
from wdrip.nodes.launcher import NodeOperation
from wdrip.planning.sandbox.backups import bad_backup_error
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import sandbox_archive
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.backups import BackupStore


class SandboxRequests(ActivityGroup):
    """Sends requests to the `Sandbox` workflow for other workflows, which cannot send updates themselves.
    These activities run on the caller's task queue, where a new sandbox is started too."""

    @activity.defn
    async def request_dump(self, request: DumpRequest) -> ObjectDump:
        """Return a dump from the open sandbox or a new one. Raises InvalidInput or PermanentError."""
        return await sandbox.request_dump(activity.client(), request, activity.info().task_queue)

    @activity.defn
    async def close_sandbox(self, cluster: str) -> None:
        """Close the cluster's sandbox, if one is open, and wait until its machine is gone."""
        await sandbox.close_sandbox(activity.client(), cluster)


class SandboxDumps(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def open_backup(self, task: OpenTask) -> None:
        """Start etcd and an API server on the backup, replacing any backup that is already open.

        Raises InvalidInput if the backup turns out to be bad, and records that in its entry.
        """
        entry, package, provider = task.backup.entry, task.backup.package, task.cluster.provider
        ecs = connect(self._clients, task.cluster, task.machine.instance_id)
        node = read_node(self._clients, task)
        bucket, versions = self._clients.bucket(provider), package.versions
        url = bucket.presigned_get(package.key, URL_SECONDS)
        install = operations.install_sandbox(
            url, package.sha256, versions.kubernetes, versions.etcd, rehearsal=task.rehearsal
        )
        install = with_package_remedy(install, bucket.name, package)
        secrets = read_sandbox_secrets(self._clients, task)
        run_both(
            lambda: run_operation(ecs, task.machine.instance_id, install),
            lambda: send_keys(self._clients, node, sandbox_archive(secrets), owner_uid=task.cluster.uid),
        )
        url = find_backup_bucket(self._clients, provider, entry).presigned_get(entry.path, URL_SECONDS)
        arguments = operations.sandbox_arguments(
            node.record.config, task.machine.private_ip, node.record.transition
        )
        with publish_changes(bucket, entry, task.backup.revision, secrets.backup_key) as changes:
            operation = operations.open_backup(entry, url, package.sha256, arguments, changes)
            output = run_operation(ecs, task.machine.instance_id, operation)
        if reason := operations.find_rejection(output):
            store = BackupStore(bucket, entry.name)
            failed = Verification(
                verified_at=clock.now(), kind=VerificationKind.DRILL, ok=False, reason=reason
            )
            store.record_verification(entry.date, failed)
            raise bad_backup_error(store.index(), entry, reason)

    @activity.defn(no_thread_cancel_exception=True)
    def begin_dump(self, task: OpenTask) -> Upload:
        """Begin a multipart upload. This is a separate activity so that the workflow can always abort it."""
        key = names.backup_dump_key(task.backup.entry.name, task.backup.entry.date, uuid4().hex[:12])
        return Upload(key=key, upload_id=self._clients.bucket(task.cluster.provider).begin_parts(key))

    @activity.defn(no_thread_cancel_exception=True)
    def dump_objects(self, task: DumpTask) -> ObjectDump:
        """Upload the requested objects of the open backup."""
        request, package = task.request, task.backup.package.sha256
        selection = (request.namespace, request.cluster_resources, request.exclude)
        return upload_dump(
            self._clients,
            task,
            lambda url: operations.dump_objects(task.upload.upload_id, url, package, *selection),
        )


def read_node(clients: Clients, task: OpenTask) -> NodeTask:
    """Build the task for the sandbox's machine from the backup's cluster record and package."""
    record = read_backup_record(clients, task.cluster.provider, task.backup.entry)
    # The provider may have been renamed since the backup.
    update = {"provider": task.cluster.provider, "software": task.backup.package}
    return NodeTask(record=record.model_copy(update=update), machine=task.machine)


def read_sandbox_secrets(clients: Clients, task: OpenTask) -> SecretsBundle:
    """Return secrets that read the backup and its deltas, and that encrypt dumps with no retired key."""
    provider, entry = task.cluster.provider, task.backup.entry
    stored = BackupSecrets(clients.provider(provider), clients.bucket(provider), entry.name)
    return stored.for_reading(entry.date, read_backup_secrets(clients, provider, entry))


def send_keys(clients: Clients, node: NodeTask, archive: bytes, *, owner_uid: str = "") -> None:
    certificate = bootstrap.prepare_identity(clients, node)
    bootstrap.send_secrets(clients, node, archive, certificate, owner_uid=owner_uid)


def upload_dump(clients: Clients, task: DumpTask, build: Callable[[str], NodeOperation]) -> ObjectDump:
    """Run the operation that `build` returns for a pre-signed URL, and complete its upload."""
    bucket, upload, entry = clients.bucket(task.cluster.provider), task.upload, task.backup.entry
    instance_id = task.machine.instance_id
    operation = build(bucket.presigned_part(upload.key, upload.upload_id, 1, URL_SECONDS))
    output = run_operation(connect(clients, task.cluster, instance_id), instance_id, operation)
    with parsing_output(f"{instance_id} did not report the result of exporting the objects"):
        facts, etags = parse_ciphertext_facts(output), parse_uploaded_parts(output)
    # NotFoundError means that an earlier attempt completed the upload.
    with suppress(NotFoundError):
        bucket.complete_parts(upload.key, upload.upload_id, etags)
    uploaded = bucket.head(upload.key)
    if uploaded is None or uploaded.size != facts.size:
        raise PermanentError(f"{upload.key} was not uploaded completely; repeat the command")
    return ObjectDump(
        provider=task.cluster.provider,
        source=entry.name,
        date=entry.date,
        taken_at=task.backup.point.time if task.backup.point else entry.taken_at,
        point=task.backup.point,
        kubernetes_version=entry.kubernetes_version,
        key=upload.key,
        sha256=facts.sha256,
        size=facts.size,
    )
