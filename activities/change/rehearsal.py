"""Rehearses an upgrade: runs the old and then the new version on a backup, with the cluster's settings."""

import base64
import gzip
import re
import zlib
from itertools import count

from temporalio import activity

from activities.api.session import cluster_api
from activities.backup.backups import read_running_cluster
from activities.backup.snapshots import URL_SECONDS, parsing_output
from activities.change.actions.control_plane import (
    desired_cluster_configuration,
    desired_kubelet_configuration,
    parse_document,
    render_shared,
)
from activities.machine.bootstrap import image_repository
from activities.machine.run_command import run_operation, with_package_remedy
from activities.sandbox.dumps import read_node, read_sandbox_secrets, send_keys
from activities.sandbox.machines import connect
from activities.sandbox.tasks import RehearsalTask
from activities.store.packages import read_pinned_hashes
from activities.store.records import read_record
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_both
from wdrip.clients.ecs import EcsClient
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.change.rehearsal import ApiInventory, RehearsalReport, RehearsalRequest
from wdrip.models.change_state.change import Change
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.package import PackageEntry
from wdrip.nodes import change_operations as operations
from wdrip.nodes.api_server import api_server_files
from wdrip.nodes.repair_operations import KUBEADM_CONFIG, kubelet_config_map_name
from wdrip.nodes.sandbox_operations import install_sandbox
from wdrip.planning.change.addons import with_images_of
from wdrip.planning.change.rehearsal import judge_rehearsal, require_next_version
from wdrip.planning.create.addons import DNS
from wdrip.security.machine_files import sandbox_archive
from wdrip.security.redaction import redact
from wdrip.store.dumps import describe_answer
from wdrip.store.keys.package_hashes import require_trusted

_COMMAND_FAILED = re.compile(r'^"command failed" err="(.*?)"?$')
"""The format in which Kubernetes components log a fatal error."""


class Rehearsals(ActivityGroup):
    @activity.defn(no_thread_cancel_exception=True)
    def check_rehearsal(self, request: RehearsalRequest) -> None:
        """Raise InvalidInput unless the cluster is running and can be upgraded directly to the package."""
        record = read_running_cluster(self._clients, request)
        bucket = self._clients.bucket(record.provider)
        package, version = request.package, request.package.versions.kubernetes
        require_next_version(record.actual or record.asked, package.versions, record.name)
        if bucket.head(package.key) is None:
            remedy = f"upload it with `wdrip build --upload --kubernetes {version}`"
            raise InvalidInput("package", f"the package of Kubernetes {version} is not in the bucket", remedy)
        pinned = read_pinned_hashes(self._clients, record) or ()
        require_trusted(self._clients.provider(record.provider), bucket, [package], pinned, record.software)

    @activity.defn(no_thread_cancel_exception=True)
    def rehearse_versions(self, task: RehearsalTask) -> RehearsalReport:
        """Run both versions, and compare them. A retry skips the scripts that have finished."""
        ecs = connect(self._clients, task.cluster, task.machine.instance_id)
        run_both(lambda: self._install(ecs, task), lambda: self._send_settings(task))
        before = _take_inventory(ecs, task, "old", task.backup.package)
        after = _take_inventory(ecs, task, "new", task.request.package)
        return judge_rehearsal(before, after, task.backup.entry.date, clock.now())

    def _install(self, ecs: EcsClient, task: RehearsalTask) -> None:
        package, versions = task.request.package, task.request.package.versions
        bucket = self._clients.bucket(task.cluster.provider)
        url = bucket.presigned_get(package.key, URL_SECONDS)
        install = install_sandbox(url, package.sha256, versions.kubernetes, versions.etcd, rehearsal=True)
        run_operation(ecs, task.machine.instance_id, with_package_remedy(install, bucket.name, package))

    def _send_settings(self, task: RehearsalTask) -> None:
        """Send the settings in an encrypted archive: they may hold secrets, or not fit into a command."""
        secrets = read_sandbox_secrets(self._clients, task)
        record = read_record(self._clients, task.cluster, fresh=True)
        with cluster_api(self._clients, record) as api:
            archive = sandbox_archive(secrets, read_settings(api, record, task))
        send_keys(self._clients, read_node(self._clients, task), archive, owner_uid=task.cluster.uid)


def _take_inventory(
    ecs: EcsClient, task: RehearsalTask, side: operations.Side, package: PackageEntry
) -> ApiInventory:
    """Start one Kubernetes version in the sandbox, and read its API inventory page by page."""
    instance_id = task.machine.instance_id
    start = operations.rehearse_version(side, package.sha256, task.machine.private_ip, task.backup.entry.size)
    run_operation(ecs, instance_id, start)
    pages = []
    for number in count():
        output = run_operation(ecs, instance_id, operations.read_inventory(side, number))
        with parsing_output(f"{instance_id} reported nothing about the rehearsal"):
            pages.append(operations.parse_inventory_page(output))
        if len(pages[-1]) < operations.INVENTORY_PAGE:
            break
    return parse_inventory(package.versions.kubernetes, "".join(pages))


def parse_inventory(version: str, encoded: str) -> ApiInventory:
    """Parse the API inventory of `rehearse-version.sh`. Raises PermanentError if it is incomplete.

    The inventory is gzipped, in base64, and has these lines:
    component NAME [REASON]         a component, with a reason if it did not start
    served NAME GROUP/VERSION       a resource that can be listed
    unreadable NAME STATUS BODY     the API server's response to a list that failed
    keys PREFIX COUNT               etcd's keys below /registry/PREFIX
    crd NAME STRATEGY               a CRD and its conversion strategy
    aggregated GROUP/VERSION
    admission NAME
    """
    try:
        text = gzip.decompress(base64.b64decode(encoded)).decode(errors="replace")
    except (ValueError, EOFError, gzip.BadGzipFile, zlib.error):
        raise PermanentError(f"the sandbox's report about Kubernetes {version} is incomplete") from None
    inventory = ApiInventory(version)
    for line in text.split("\n"):
        # Pad the lines that have fewer than three fields.
        kind, name, rest = [*line.split(" ", 2), "", ""][:3]
        match kind:
            case "component":
                inventory.components[name] = redact(_COMMAND_FAILED.sub(r"\1", rest))
            case "served":
                inventory.served.setdefault(name, set()).add(rest)
            case "unreadable":
                inventory.unreadable[name] = redact(describe_answer(rest))
            case "keys":
                inventory.keys[name] = int(rest)
            case "crd":
                inventory.conversions[name] = rest
            case "aggregated":
                inventory.aggregated.append(name)
            case "admission":
                inventory.admission.append(name)
    return inventory


def read_settings(api: ClusterApi, record: ClusterRecord, task: RehearsalTask) -> dict[str, str]:
    """Return the configuration files with which a sandbox rehearses the old and the new Kubernetes version.

    The keys are paths relative to `/`. The files are based on the cluster's live ConfigMaps, so they include
    users' edits, as a real upgrade would.
    """
    # Build the records that a real upgrade would have. They are never stored.
    change = Change(id="", summary="", started=record.updated, stages=[], origin=record.template)
    old = record.model_copy(update={"change": change}).with_template(Template(software=task.backup.package))
    new = old.with_template(Template(config=task.request.config, software=task.request.package))
    pools = {
        pool["metadata"]["name"]: (pool.get("spec") or {}).get("kubeletArguments") or {}
        for pool in api.node_pools()
    }
    files = operations.shared_files(pools, _read_coredns(api, record, task))
    # Fall back to the record if a ConfigMap is missing or damaged, as the repair before a join does.
    cluster, kubelet = render_shared(record)
    cluster = parse_document(_read_data(api, KUBEADM_CONFIG).get("ClusterConfiguration", "")) or cluster
    kubelet_config = kubelet_config_map_name(record.kubernetes_version)
    kubelet = parse_document(_read_data(api, kubelet_config).get("kubelet", "")) or kubelet
    sides: dict[operations.Side, ClusterRecord] = {"old": old, "new": new}
    for side, state in sides.items():
        desired = desired_cluster_configuration(state, cluster), desired_kubelet_configuration(state, kubelet)
        files |= operations.version_files(side, *desired, task.machine.private_ip)
        files |= api_server_files(state.config.kubernetes)
    return files


def _read_data(api: ClusterApi, name: str) -> dict[str, str]:
    return (api.system_object("configmaps", name) or {}).get("data") or {}


def _read_coredns(api: ClusterApi, record: ClusterRecord, task: RehearsalTask) -> dict[str, str]:
    """Return the data of CoreDNS's ConfigMap; empty if CoreDNS was deleted or has a custom image."""
    deployment = api.system_object("deployments", DNS)
    containers = deployment["spec"]["template"]["spec"]["containers"] if deployment else []
    packages = [task.backup.package, *filter(None, [record.worker_software])]
    # `with_images_of` returns None unless a container runs the CoreDNS image of one of wdrip's packages.
    has_packaged_image = with_images_of(
        containers, DNS, image_repository(record.config), task.request.package, packages
    )
    return _read_data(api, DNS) if has_packaged_image else {}
