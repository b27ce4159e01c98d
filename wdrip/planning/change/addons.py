"""Decides what a change does to the add-ons."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from wdrip.models.base.version import minor
from wdrip.models.change.transitions import list_former_records
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import OPTIONAL_ADDONS, OptionalAddon, enabled_addons
from wdrip.models.observation.addon import Addon, AddonPod
from wdrip.models.package import PackageEntry
from wdrip.planning.create.addons import DNS, PROXY, exclude_nodes
from wdrip.planning.workloads.scheduling import selects

TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
"""The annotation in which the API server counts the changes of a DaemonSet's pod template."""
_POD_GENERATION = "pod-template-generation"
"""The label with the generation of the template from which a DaemonSet's pod was created."""

_DNS_PREFIX_SINCE = (1, 8)
"""Earlier tags of CoreDNS have no `v`."""


def list_known_packages(record: ClusterRecord) -> list[PackageEntry]:
    """Return every package that the cluster runs, or has run during its change."""
    records = (*list_former_records(record), record)
    known = [package for state in records for package in (state.software, state.worker_software) if package]
    return [*known, *list_trailing_packages(record)]


def list_trailing_packages(record: ClusterRecord) -> list[PackageEntry]:
    """Return the older packages whose add-on images may be in use until the worker nodes are upgraded.

    These are the worker nodes' package and the masters' previous one. They differ after a stopped upgrade.
    """
    if record.worker_software is None:
        return []
    return [record.worker_software, *([record.way_back.old.software] if record.way_back else [])]


def list_switched_addons(record: ClusterRecord) -> tuple[list[OptionalAddon], list[OptionalAddon]]:
    """Return the optional add-ons that the record's change enables, and those that it disables.

    Each add-on is compared with the configuration before the change, and with that of every stage so far.
    """
    enabled = enabled_addons(record.config.addons)
    disabled = [addon for addon in OPTIONAL_ADDONS if addon not in enabled]
    enabled_by_stage = [enabled_addons(former.config.addons) for former in list_former_records(record)]
    newly_enabled = [addon for addon in enabled if any(addon not in earlier for earlier in enabled_by_stage)]
    newly_disabled = [addon for addon in disabled if any(addon in earlier for earlier in enabled_by_stage)]
    return newly_enabled, newly_disabled


def list_changed_images(record: ClusterRecord) -> list[str]:
    """Return which of kube-proxy and CoreDNS get another image tag in this change."""
    tags = [addon_tags(package) for package in list_known_packages(record)]
    return [name for name in (PROXY, DNS) if len({tag.get(name) for tag in tags}) > 1]


def with_images_of(
    containers: Sequence[Mapping[str, Any]],
    name: str,
    repository: str,
    package: PackageEntry,
    known: Iterable[PackageEntry],
) -> list[Mapping[str, Any]] | None:
    """Return the containers with the image `name` updated to the tag in `package`.

    Only images of `known` packages are updated. Returns None if there is none, because a user has set a
    custom image or tag.
    """
    tag = addon_tags(package).get(name)
    packaged_images = {f"{repository}/{name}:{addon_tags(other).get(name)}" for other in (package, *known)}
    if tag is None or not any(container.get("image") in packaged_images for container in containers):
        return None
    image = {"image": f"{repository}/{name}:{tag}"}
    return [
        {**container, **image} if container.get("image") in packaged_images else container
        for container in containers
    ]


def describe_rollout(workload: Mapping[str, Any]) -> tuple[int, str] | None:
    """Return (updated pods, progress message) of a DaemonSet or Deployment. The message is empty when done.

    Returns None if no rollout will happen: a user has paused it, scaled it to zero or chosen `OnDelete`.
    """
    spec, status = workload["spec"], workload.get("status") or {}
    if spec.get("paused") or spec.get("updateStrategy", {}).get("type") == "OnDelete":
        return None
    if status.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return 0, "its controller has not observed the change yet"
    if workload["kind"] == "DaemonSet":
        desired, updated = status.get("desiredNumberScheduled", 0), status.get("updatedNumberScheduled", 0)
    else:
        # `status.replicas` includes the old pods, so the rollout lasts until they are gone.
        desired, updated = max(spec["replicas"], status.get("replicas", 0)), status.get("updatedReplicas", 0)
    if desired == 0:
        return None
    return updated, "" if updated >= desired else f"{updated} of {desired} pods are updated"


def plan_rollout_without(
    held: Collection[str], daemon_set: Addon, generation: str, pods: Sequence[AddonPod]
) -> tuple[int, str, str]:
    """Plan a DaemonSet's rollout without the `held` Nodes: return (updated pods, progress, pod to evict).

    The pod on a held Node never becomes Ready and uses up `maxUnavailable`, which stalls the controller. So
    wdrip evicts the other pods one at a time. `generation` is that of the DaemonSet's current pod template.
    """
    (daemon_set,), pods = exclude_nodes([daemon_set], pods, held)
    live_pods = [pod for pod in pods if selects(daemon_set.selector, pod.labels) and not pod.deleting]
    outdated = sorted(pod.name for pod in live_pods if pod.labels.get(_POD_GENERATION) != generation)
    updated = len(live_pods) - len(outdated)
    all_ready = sum(pod.ready for pod in live_pods) >= daemon_set.wanted
    progress = f"{updated} of {daemon_set.wanted} pods are updated" if updated < daemon_set.wanted else ""
    pod_to_evict = outdated[0] if outdated and all_ready else ""
    return updated, progress, pod_to_evict


def addon_tags(package: PackageEntry) -> dict[str, str]:
    """Return the tags of the package's kube-proxy and CoreDNS images, by image name."""
    tags = {PROXY: f"v{package.versions.kubernetes}"}
    if coredns := package.versions.coredns:
        tags[DNS] = f"v{coredns}" if minor(coredns) >= _DNS_PREFIX_SINCE else coredns
    return tags


def list_other_image_sources(record: ClusterRecord) -> list[PackageEntry]:
    """Return the packages, other than the masters', whose add-on images a new machine also needs."""
    packages = list_trailing_packages(record)
    if not packages and record.change is not None and record.change.is_active:
        # If the change has begun to load the next version's images onto the machines, a new one needs them.
        begun = record.change.stages[: record.change.index + 1]
        loaded = [stage.package for stage in begun if stage.kind is StageKind.LOAD_IMAGES and stage.package]
        packages = loaded[-1:]
    master_tags = addon_tags(record.software) if record.software else None
    distinct = {package.key: package for package in packages if addon_tags(package) != master_tags}
    return list(distinct.values())
