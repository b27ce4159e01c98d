"""Updates the add-ons. Users' edits are kept, and add-ons that users have deleted are not recreated."""

from functools import partial
from time import monotonic

from temporalio import activity

from activities.api.session import cluster_api
from activities.change.actions.machines import distribute_images, distribute_policy_image, run_on_machines
from activities.create.addons import AddonWatch, check_services, describe_addon_problem, render_addon
from activities.machine import bootstrap
from activities.store.memory import read_held_machines
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.objects.addons import addon_pod, daemon_set_addon
from wdrip.clients.kubernetes.objects.fields import Json, get_map
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi, describe_object, is_ours
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import NETWORK_POLICY, OptionalAddon
from wdrip.models.package import POLICY_IMAGE, PackageEntry
from wdrip.nodes.change_operations import lift_network_policies
from wdrip.planning.change.addons import (
    TEMPLATE_GENERATION,
    describe_rollout,
    list_changed_images,
    list_known_packages,
    list_switched_addons,
    plan_rollout_without,
    with_images_of,
)
from wdrip.planning.create.addons import DNS, PROXY
from wdrip.planning.facts.topology import instance_of

STALL_SECONDS = 180
"""How long an add-on may take to replace its next pod, and to become healthy after the last."""

_KINDS = {PROXY: "DaemonSet", DNS: "Deployment"}
_REMEDY = "check its pods in kube-system"


def update_addons(clients: Clients, record: ClusterRecord) -> list[str]:
    """Update kube-proxy and CoreDNS to the masters' package, and install or remove optional add-ons."""
    enabled, disabled = list_switched_addons(record)
    notes: list[str] = []
    with cluster_api(clients, record) as api:
        if record.software is not None and (changed := list_changed_images(record)):
            # LoadImages left out the old masters, and machines that joined meanwhile. Others skip this.
            notes += distribute_images(clients, record, record.software)
            for name in changed:
                notes += _update_image(clients, record, api, name, record.software)
        for addon in enabled:
            if addon == NETWORK_POLICY:
                notes += distribute_policy_image(clients, record)
            _install(clients, record, api, addon)
        for addon in disabled:
            notes += _remove(clients, record, api, addon)
    return notes


def _update_image(
    clients: Clients, record: ClusterRecord, api: ClusterApi, name: str, package: PackageEntry
) -> list[str]:
    """Update an add-on's image, and wait for its pods. Return a note if the add-on was skipped.

    Raises PermanentError if the rollout stalls. The add-on is first rolled back if the previous package is
    known, which is the case while the worker nodes still use it.
    """
    if note := _set_image(api, record, name, package):
        return [note]
    if name == PROXY:
        _delete_orphaned_pods(api, name)
    problem = await_rollout(clients, record, api, _KINDS[name], name)
    if not problem:
        return []
    previous_package = record.worker_software
    if previous_package is None:
        raise PermanentError(problem)
    try:
        # In a resumed upgrade, the worker nodes that are already replaced lack the old images.
        distribute_images(clients, record, previous_package)
    except PermanentError as error:
        raise PermanentError(f"{problem}; {name} still has its new image, because {error}") from error
    _set_image(api, record, name, previous_package)
    if name == PROXY and _list_held_nodes(clients, record, api):
        # The pod on a held (out of service) Node never becomes Ready, which stalls the DaemonSet's rollback.
        # While it waits, `await_rollout` replaces the pods on the other Nodes itself.
        await_rollout(clients, record, api, _KINDS[name], name)
    raise PermanentError(f"{name} was rolled back to its previous image: {problem}")


def _set_image(api: ClusterApi, record: ClusterRecord, name: str, package: PackageEntry) -> str:
    """Set the add-on's image to the package's. Return a note if it was skipped, otherwise an empty string."""
    plural = f"{_KINDS[name].lower()}s"
    workload = api.system_object(plural, name)
    if workload is None:
        return f"{_KINDS[name]} {name} does not exist, and was not created"
    containers = workload["spec"]["template"]["spec"]["containers"]
    repository = bootstrap.image_repository(record.config)
    desired = with_images_of(containers, name, repository, package, list_known_packages(record))
    if desired is None:
        return f"{_KINDS[name]} {name} has a custom image, which you have to update yourself"
    if desired != containers:
        api.change_system_object(plural, workload, {"spec": {"template": {"spec": {"containers": desired}}}})
        stored = api.system_object(plural, name) or workload
        if stored["spec"]["template"]["spec"]["containers"] == containers:
            raise PermanentError(f"a webhook or another tool reverted the update of {_KINDS[name]} {name}")
    return ""


def _delete_orphaned_pods(api: ClusterApi, name: str) -> None:
    """Delete the add-on's pods on deleted Nodes, because they block its rollout.

    A failure is only logged: Kubernetes garbage-collects these pods within a minute.
    """
    try:
        pods = [addon_pod(pod) for pod in api.list_system_pods()]
        # Read after the pods, so that a Node that has just joined is listed.
        nodes = {node["metadata"]["name"] for node in api.list_node_summaries()}
        for pod in pods:
            if pod.labels.get("k8s-app") == name and pod.node and pod.node not in nodes:
                api.force_delete_pod(SYSTEM, pod.name)
    except WdripError as error:
        activity.logger.warning("could not delete the pods of %s on deleted Nodes: %s", name, error)


def await_rollout(clients: Clients, record: ClusterRecord, api: ClusterApi, kind: str, name: str) -> str:
    """Wait until all pods are updated and healthy, and Services work. Return the problem if that stalls."""
    held_nodes = _list_held_nodes(clients, record, api)
    watch = AddonWatch(api, partial(check_services, clients, record), {name: kind}, held_nodes)
    count_reached_at: dict[int, float] = {}

    def is_stalled(updated_pods: int) -> bool:
        """True if this number of updated pods was first seen more than STALL_SECONDS ago."""
        now = monotonic()
        return now - count_reached_at.setdefault(updated_pods, now) > STALL_SECONDS

    def find_problem() -> str | Pending:
        """Return "" if nothing is left to wait for, the problem if the rollout stalls, or else Pending."""
        rollout = _advance_rollout(api, kind, name, held_nodes)
        if rollout is None:
            return ""
        updated_pods, pending_update = rollout
        stalled = is_stalled(updated_pods)
        if pending_update and not stalled:
            return Pending(seen=pending_update)
        # Check the pods' health, either to confirm a finished update or to explain a stalled one.
        health = watch.poll()
        waiting_for = pending_update or (health.seen if isinstance(health, Pending) else "")
        if not waiting_for:
            return ""
        if not stalled:
            return Pending(seen=waiting_for)
        problems = [describe_addon_problem(api, problem) for problem in watch.problems]
        return "; ".join(problems) or f"{kind} {name}: {waiting_for}; {_REMEDY}"

    return wait_for(f"{kind} {name} to be updated", find_problem, _REMEDY)


def _list_held_nodes(clients: Clients, record: ClusterRecord, api: ClusterApi) -> set[str]:
    """Return the Node names of the machines that are kept only for their local volumes."""
    held = read_held_machines(clients, record)
    nodes = (node["metadata"]["name"] for node in api.list_node_summaries())
    return {name for name in nodes if instance_of(name) in held}


def _advance_rollout(api: ClusterApi, kind: str, name: str, held_nodes: set[str]) -> tuple[int, str] | None:
    """Read an add-on's rollout, and evict its next outdated pod if Kubernetes may not do so.

    Return the number of updated pods and a progress message, which is empty once all are updated. None if
    the add-on does not exist or will not be rolled out.
    """
    workload = api.system_object(f"{kind.lower()}s", name)
    if not workload or (rollout := describe_rollout(workload)) is None:
        return None
    _, pending_update = rollout
    # The unavailable pod on a held (out of service) Node can block a DaemonSet's rolling update.
    if pending_update and held_nodes and kind == "DaemonSet" and daemon_set_addon(workload).observed:
        return _replace_next_pod(api, workload, held_nodes)
    return rollout


def _replace_next_pod(api: ClusterApi, daemon_set: Json, held_nodes: set[str]) -> tuple[int, str]:
    """Evict the DaemonSet's next outdated pod. Return the number of updated pods, and the progress."""
    generation = get_map(daemon_set, "metadata", "annotations").get(TEMPLATE_GENERATION, "")
    pods = [addon_pod(pod) for pod in api.list_system_pods()]
    updated, progress, next_pod = plan_rollout_without(
        held_nodes, daemon_set_addon(daemon_set), generation, pods
    )
    rejection = api.evict(SYSTEM, next_pod) if next_pod else None
    if rejection and extract_refusal(rejection):
        # The new image is not at fault, so the stage waits for the user without a rollback.
        raise rejection
    return updated, str(rejection or progress)


def _install(clients: Clients, record: ClusterRecord, api: ClusterApi, addon: OptionalAddon) -> None:
    """Create an optional add-on and wait for its pods. Remove it and raise if the rollout stalls."""
    objects = OwnObjectsApi.sharing(api)
    manifests = render_addon(clients, record, addon)
    for manifest in manifests:
        if (existing := objects.find(manifest)) and is_ours(existing) is False:
            problem = f"addons.{addon.field}: {describe_object(manifest)} exists, and wdrip did not create it"
            raise PermanentError(f"{problem}; remove your own {addon.name} first")
    for manifest in manifests:
        api.apply(manifest)
    if problem := await_rollout(clients, record, api, addon.kind, addon.name):
        # The unavailable APIService of a broken metrics-server would block the deletion of namespaces.
        _remove(clients, record, api, addon)
        raise PermanentError(f"{addon.name} was removed again: {problem}")


def _remove(clients: Clients, record: ClusterRecord, api: ClusterApi, addon: OptionalAddon) -> list[str]:
    """Delete the add-on's objects that wdrip created, and return notes about what is left."""
    objects = OwnObjectsApi.sharing(api)
    user_objects: list[str] = []
    for manifest in reversed(render_addon(clients, record, addon)):
        existing = objects.find(manifest)
        if existing is None:
            continue
        created_by_wdrip = is_ours(existing)
        if created_by_wdrip is None:
            # A ServiceAccount's creator is unknown. It comes last, and is kept if a user's object was kept.
            if not user_objects:
                objects.delete(manifest)
        elif created_by_wdrip:
            objects.delete(manifest)
        else:
            user_objects.append(describe_object(manifest))
    if addon == NETWORK_POLICY and not user_objects:
        return _lift_network_policies(clients, record, api, addon)
    return [f"{name} was not deleted, because wdrip did not create it" for name in user_objects]


def _lift_network_policies(
    clients: Clients, record: ClusterRecord, api: ClusterApi, addon: OptionalAddon
) -> list[str]:
    """Wait until the add-on's pods are gone, then remove the rules that they have left on the machines."""
    held = _list_held_nodes(clients, record, api)

    def pods_are_gone() -> bool | Pending:
        pods = map(addon_pod, api.list_system_pods())
        pod_count = sum(pod.labels.get("k8s-app") == addon.name and pod.node not in held for pod in pods)
        return Pending(seen=f"{pod_count} pods are left") if pod_count else True

    wait_for(f"the pods of {addon.name} to end", pods_are_gone, _REMEDY)
    operation = lift_network_policies(POLICY_IMAGE, addon.image)
    return run_on_machines(
        clients, record, "their rules removed", lambda task: bootstrap.run(clients, task, operation)
    )
