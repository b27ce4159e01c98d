"""Reports what replacing the Nodes would cost their workloads, as `assess_removal` finds it."""

from collections.abc import Iterator, Mapping, Sequence

from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.findings import Finding, Status
from wdrip.models.observation.workload import SAFE_TO_EVICT, Amounts, PodState, VolumeState, Workload
from wdrip.planning.change.preflight.nodes import NodeFacts, describe_loss, lost_selector
from wdrip.planning.workloads.removal import RemovalCost, assess_removal
from wdrip.planning.workloads.scheduling import free_resources, group_by_node, matches_node, needs_eviction
from wdrip.planning.workloads.volumes import consent_command


def assess_change(
    nodes: Sequence[NodeFacts],
    pods: Sequence[PodState],
    volumes: Sequence[VolumeState],
    growth: Mapping[str, Amounts],
) -> RemovalCost:
    """Return the cost of removing every Node that is replaced, with their replacements as room.

    growth: how much more each Node's replacement has, by Node name. It is negative for a smaller machine.
    """
    daemons = group_by_node(pod for pod in pods if not needs_eviction(pod))
    coming = {}
    for node in nodes:
        if node.replaced:
            free, more = free_resources(node.node, daemons.get(node.name, ())), growth.get(node.name, {})
            room = {name: max(free.get(name, 0) + more.get(name, 0), 0) for name in {*free, *more}}
            coming[node.name] = node.afterwards.model_copy(update={"allocatable": room})
    workload = Workload(nodes=tuple(node.node for node in nodes), pods=tuple(pods), volumes=tuple(volumes))
    return assess_removal(workload, coming.keys(), list(coming.values()))


def check_volumes(nodes: Sequence[NodeFacts], cost: RemovalCost) -> Iterator[Finding]:
    """Report the local volumes of each Node. They are an error unless a user has consented to their loss."""
    for node in nodes:
        volumes = [f"{volume.name} ({volume.describe()})" for volume in cost.volumes.get(node.name, ())]
        if not volumes:
            continue
        text = f"PersistentVolume {abbreviate_list(volumes)} exists only on Node {node.name}"
        if node.has_consent:
            remedy = "a user has consented to that, so copy what you still need first"
            yield Finding(f"{text}, and is deleted with its machine", remedy, Status.WARNING)
        else:
            remedy = f"move the data first, or allow its deletion with `{consent_command(node.name)}`"
            yield Finding(f"{text}, and would be deleted with its machine", remedy)


def check_unlocated_volumes(volumes: Sequence[VolumeState], pods: Sequence[PodState]) -> Iterator[Finding]:
    """Warn of the `hostPath` volumes that hold no machine, because nothing says which one has their data."""
    mounted = {f"{pod.namespace}/{claim}" for pod in pods if pod.node for claim in pod.claims}
    unlocated = [
        f"{volume.name} (claim {volume.claim})"
        for volume in volumes
        if volume.storage == "node" and not volume.terms and volume.claim not in mounted
    ]
    if unlocated:
        text = (
            f"PersistentVolume {abbreviate_list(unlocated)} is a hostPath that no pod mounts, so wdrip "
            "cannot tell which machine has its data, and may delete it"
        )
        yield Finding(text, "give it a node affinity, or copy the data first", Status.WARNING)


def check_stranded_pods(nodes: Sequence[NodeFacts], cost: RemovalCost) -> Iterator[Finding]:
    """Report the pods that would fit on no Node. Room is an estimate, so only a lost selector is an error."""
    by_name, staying = {node.name: node for node in nodes}, [node.node for node in nodes if not node.replaced]
    unselected, unfit = dict[str, list[str]](), dict[str, list[str]]()
    for found in cost.stranded:
        pod, node = found.pod, by_name[found.pod.node]
        loses_its_match = found.pinned and matches_node(pod, node.node)
        # A matching Node that is not Ready now may be Ready by the time of the drain.
        if pod.pinned or (loses_its_match and not any(matches_node(pod, other) for other in staying)):
            unselected.setdefault(describe_loss(pod, node), []).append(pod.full_name)
        else:
            unfit.setdefault(found.reason, []).append(pod.full_name)
    for lost, names in sorted(unselected.items()):
        yield lost_selector(f"pod {abbreviate_list(names)}", lost)
    for reason, names in sorted(unfit.items()):
        text = f"pod {abbreviate_list(names)} may fit on no Node after the change: {reason}"
        yield Finding(text, "change the pod or the NodePool, or add a Node that suits it", Status.WARNING)


def check_evicted_pods(cost: RemovalCost) -> Iterator[Finding]:
    """Warn of the pods that lose something when they are evicted."""
    if bare := [pod.full_name for pod in cost.evicted if not pod.owner]:
        text = f"pod {abbreviate_list(bare)} has no controller, so nothing recreates it after a drain"
        yield Finding(text, "run it from a Deployment or a Job", Status.WARNING)
    if writers := [f"{pod.full_name} ({pod.host_path})" for pod in cost.host_paths]:
        text = f"pod {abbreviate_list(writers)} can write to a hostPath, which is deleted with the machine"
        yield Finding(text, "move data that must last to a PersistentVolume", Status.WARNING)
    if unsafe := [pod.full_name for pod in cost.unsafe_to_evict]:
        text = f'pod {abbreviate_list(unsafe)} is evicted although it has {SAFE_TO_EVICT}: "false"'
        yield Finding(text, "let it finish first, or protect it with a PodDisruptionBudget", Status.WARNING)
