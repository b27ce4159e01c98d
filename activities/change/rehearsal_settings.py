"""Reads what a rehearsal's components start with from the running cluster, as a joining machine would."""

from activities.change.actions.write_config import (
    desired_cluster_configuration,
    desired_kubelet_configuration,
    parse_document,
    render_shared,
)
from activities.machine.bootstrap import image_repository
from activities.sandbox.tasks import RehearsalTask
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.models.change.change import Change
from wdrip.models.change.template import Template
from wdrip.models.cluster.record import ClusterRecord
from wdrip.nodes import rehearsal_operations as operations
from wdrip.nodes.api_server import api_server_files
from wdrip.nodes.repair_operations import KUBEADM_CONFIG, kubelet_config_map_name
from wdrip.planning.change.addons import with_images_of
from wdrip.planning.create.addons import DNS


def read_settings(api: ClusterApi, record: ClusterRecord, task: RehearsalTask) -> dict[str, str]:
    """Return the files for the sandbox's machine, by path relative to `/`. The new version gets what the
    upgrade would write into the ConfigMaps, users' edits included."""
    change = Change(id="", summary="", started=record.updated, stages=[], origin=record.template)
    old = record.model_copy(update={"change": change}).with_template(Template(software=task.backup.package))
    new = old.with_template(Template(config=task.request.config, software=task.request.package))
    pools = {
        pool["metadata"]["name"]: (pool.get("spec") or {}).get("kubeletArguments") or {}
        for pool in api.node_pools()
    }
    files = operations.shared_files(pools, _read_coredns(api, record, task))
    # A ConfigMap that is missing or damaged is written from the record before a machine joins.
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
    """Return its ConfigMap's data; nothing if the upgrade leaves it alone, as it is deleted or a user's."""
    found = api.system_object("deployments", DNS)
    containers = found["spec"]["template"]["spec"]["containers"] if found else []
    known = [task.backup.package, *filter(None, [record.worker_software])]
    is_own = with_images_of(containers, DNS, image_repository(record.config), task.request.package, known)
    return _read_data(api, DNS) if is_own else {}
