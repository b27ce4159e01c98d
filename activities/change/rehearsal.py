"""A rehearsal: the old version, then the new one, run on the open backup with the cluster's settings."""

from itertools import count

from temporalio import activity

from activities.api.session import cluster_api
from activities.backup.backups import read_running_cluster
from activities.backup.snapshots import URL_SECONDS, parsing_output
from activities.change.api_inventory import parse_survey
from activities.change.rehearsal_settings import read_settings
from activities.machine.run_command import run_operation
from activities.recovery.offers import read_backup_secrets
from activities.sandbox.dumps import read_node, send_keys
from activities.sandbox.machines import connect
from activities.sandbox.tasks import RehearsalTask
from activities.store.packages import read_pinned_hashes
from activities.store.records import read_record
from activities.support import clock
from activities.support.group import ActivityGroup
from activities.support.parallel import run_both
from wdrip.clients.ecs import EcsClient
from wdrip.errors import InvalidInput
from wdrip.models.apply.rehearsal import RehearsalReport, RehearsalRequest
from wdrip.models.package import PackageEntry
from wdrip.models.sandbox.survey import Survey
from wdrip.nodes import rehearsal_operations as operations
from wdrip.nodes.sandbox_operations import install_sandbox
from wdrip.planning.change.rehearsal import judge_rehearsal, require_next_version
from wdrip.security.machine_files import sandbox_archive
from wdrip.store.keys.package_hashes import require_trusted


class Rehearsals(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def check_rehearsal(self, request: RehearsalRequest) -> None:
        """Raise InvalidInput unless the cluster runs, and its machines may install the package next."""
        record, package = read_running_cluster(self._clients, request), request.package
        bucket, version = self._clients.bucket(record.provider), package.versions.kubernetes
        require_next_version(record.actual or record.asked, package.versions)
        if bucket.head(package.key) is None:
            remedy = f"upload it: wdrip build --upload --kubernetes {version}"
            raise InvalidInput("package", f"the package of Kubernetes {version} is not in the bucket", remedy)
        pinned = read_pinned_hashes(self._clients, record) or ()
        require_trusted(self._clients.provider(record.provider), bucket, [package], pinned, record.software)

    @activity.defn(no_thread_cancel_exception=True)
    def rehearse_versions(self, task: RehearsalTask) -> RehearsalReport:
        """Run both versions, and compare them. A retry skips what the machine has done."""
        old, new, entry = task.backup.package, task.request.package, task.backup.entry
        ecs = connect(self._clients, task.cluster, task.machine.instance_id)
        run_both(lambda: self._install(ecs, task), lambda: self._send_settings(task))
        before = _survey(ecs, task, "old", old)
        after = _survey(ecs, task, "new", new)
        return judge_rehearsal(before, after, entry.date, clock.now())

    def _install(self, ecs: EcsClient, task: RehearsalTask) -> None:
        package, versions = task.request.package, task.request.package.versions
        url = self._clients.bucket(task.cluster.provider).presigned_get(package.key, URL_SECONDS)
        install = install_sandbox(url, package.sha256, versions.kubernetes, versions.etcd, rehearsal=True)
        run_operation(ecs, task.machine.instance_id, install)

    def _send_settings(self, task: RehearsalTask) -> None:
        """Send them like secrets: arguments can hold some, and they may not fit into a command."""
        secrets = read_backup_secrets(self._clients, task.cluster.provider, task.backup.entry)
        record = read_record(self._clients, task.cluster, fresh=True)
        with cluster_api(self._clients, record) as api:
            archive = sandbox_archive(secrets, read_settings(api, record, task))
        send_keys(self._clients, read_node(self._clients, task), archive)


def _survey(ecs: EcsClient, task: RehearsalTask, side: operations.Side, package: PackageEntry) -> Survey:
    instance_id, ip, size = task.machine.instance_id, task.machine.private_ip, task.backup.entry.size
    run_operation(ecs, instance_id, operations.rehearse_version(side, package.sha256, ip, size))
    pages = []
    for number in count():
        output = run_operation(ecs, instance_id, operations.read_survey(side, number))
        with parsing_output(f"{instance_id} reported nothing about the rehearsal"):
            pages.append(operations.parse_survey_page(output))
        if len(pages[-1]) < operations.SURVEY_PAGE:
            break
    return parse_survey(package.versions.kubernetes, "".join(pages))
