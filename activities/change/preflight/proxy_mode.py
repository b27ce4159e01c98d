"""The preflight checks of kube-proxy's mode."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from activities.change.preflight.reads import Reads
from activities.machine.run_command import query_machine
from activities.support.parallel import run_parallel
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.clients.kubernetes.objects.fields import Json, get_list, get_map
from wdrip.errors import TemporaryError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding, Status, failed_if
from wdrip.models.observation.cluster import MachineState
from wdrip.nodes.proxy_operations import parse_proxy_probe, probe_proxy_mode
from wdrip.planning.change import proxy_objects
from wdrip.planning.create.addons import PROXY
from wdrip.planning.create.images import find_known
from wdrip.planning.create.proxy_modes import (
    LEAVE_IPVS,
    describe_deprecation,
    why_kernel_lacks,
    why_version_lacks,
)

MAX_PROBED = 60
"""How many machines a plan has the time to probe. Every machine is probed again at its turn."""
_PARALLEL_PROBES = 20
_PROBE_SECONDS = 25

_OTHER_IMAGE = "choose another mode, or first replace the machines with ones of another image"


def check_deprecation(reads: Reads) -> Iterator[Finding]:
    """Warn of a mode that the cluster's version after the change has deprecated."""
    scope, mode = reads.scope, reads.scope.target.network.mode
    running = mode
    if not scope.switches_proxy:
        # A create may have fallen back to another mode, and users can edit the ConfigMap.
        config = proxy_objects.parse_config(reads.api().system_object("configmaps", PROXY))
        running = proxy_objects.mode_of(config) if config else mode
    if warning := describe_deprecation(running, scope.version):
        remedy = f"{LEAVE_IPVS}, and apply the file"
        yield Finding(warning, remedy, failed_if(bool(why_version_lacks(running, scope.version))))
    elif warning := describe_deprecation(mode, scope.version):
        remedy = f"this cluster already runs {running}, so set network.mode to that"
        yield Finding(warning, remedy, Status.WARNING)


def check_objects(reads: Reads) -> Iterator[Finding]:
    """Check that kube-proxy takes its mode from a ConfigMap that can be changed."""
    api = reads.api()
    config_map = api.system_object("configmaps", PROXY)
    if problem := proxy_objects.why_not_switchable(api.system_object("daemonsets", PROXY), config_map):
        yield Finding(problem, "keep network.mode as it is, or restore kubeadm's kube-proxy")
    elif config_map and config_map.get("immutable"):
        yield Finding(f"ConfigMap kube-system/{PROXY} is immutable", "recreate it without that field")


def check_virtual_servers(reads: Reads) -> Iterator[Finding]:
    """Warn of the IPVS virtual servers of other software. In the mode ipvs, only excluded ones can exist."""
    config = proxy_objects.parse_config(reads.api().system_object("configmaps", PROXY)) or {}
    leaves_ipvs = proxy_objects.mode_of(config) == "ipvs" and reads.scope.target.network.mode != "ipvs"
    if leaves_ipvs and (ranges := get_list(get_map(config, "ipvs"), "excludeCIDRs")):
        yield Finding(
            "all IPVS virtual servers of a Node are deleted at its turn, "
            f"including those in ipvs.excludeCIDRs ({abbreviate_list([str(item) for item in ranges])})",
            "afterwards, restart the software that creates them, such as keepalived",
            Status.WARNING,
        )


def check_images(reads: Reads) -> Iterator[Finding]:
    """Check the images of the machines that are launched later. The masters' present image is probed."""
    target, probed = reads.scope.target, reads.record.config.iaas.image
    pools = map(node_pool_state, reads.api().node_pools())
    images = {f"NodePool {pool.name}: spec.infra.imageId": pool.spec.infra.image_id for pool in pools}
    for field, image in {"iaas.image": target.iaas.image, **images}.items():
        known = find_known(image) if image and image != probed else None
        if known and (problem := why_kernel_lacks(target.network.mode, known.kernel)):
            yield Finding(f"{known.name}: {problem}", _OTHER_IMAGE, field=field)


def check_kernels(reads: Reads) -> Iterator[Finding]:
    """Check the kernel version of every Node, and probe the kernels of wdrip's own machines."""
    mode = reads.scope.target.network.mode
    kernels = {node["metadata"]["name"]: _read_kernel(node) for node in reads.api().list_nodes()}
    problems: dict[str, str | None] = {}
    for name, kernel in kernels.items():
        # A virtual kubelet reports no kernel.
        with suppress(ValueError):
            if problem := why_kernel_lacks(mode, minor(kernel)):
                problems[name] = problem
    joined = [item for item in reads.machines() if item.node_name in kernels.keys() - problems.keys()]
    # One machine of each kernel comes first.
    samples = {kernels[machine.node_name]: machine for machine in joined}.values()
    machines = [*samples, *(machine for machine in joined if machine not in samples)][:MAX_PROBED]

    def probe(machine: MachineState) -> str | None:
        result = query_machine(reads.ecs, machine.instance_id, probe_proxy_mode(mode), _PROBE_SECONDS)
        return parse_proxy_probe(result.output or "")

    results = run_parallel([partial(probe, machine) for machine in machines], _PARALLEL_PROBES)
    problems |= {machine.node_name: result for machine, result in zip(machines, results, strict=True)}
    for problem in sorted(set(filter(None, problems.values()))):
        nodes = abbreviate_list(sorted(name for name, found in problems.items() if found == problem))
        yield Finding(f"Node {nodes} cannot run the mode {mode}: {problem}", _OTHER_IMAGE)
    if silent := sorted(name for name, found in problems.items() if found is None):
        raise TemporaryError(f"Node {abbreviate_list(silent)} has not reported whether it can run {mode}")


def _read_kernel(node: Json) -> str:
    return str(get_map(node, "status", "nodeInfo").get("kernelVersion", ""))
