"""Gives each rule about the running cluster the reads that it needs."""

from collections.abc import Iterable, Iterator

from activities.api.admission import find_blockage
from activities.change.preflight import objects
from activities.change.preflight.reads import API_SERVICES, NAMESPACES, Reads
from activities.machine.etcd_members import query_masters
from activities.observation.join_check import KUBELET_CONFIG, describe_problems, find_join_problems
from activities.store.packages import read_manifest
from activities.support import clock
from wdrip.clients.kubernetes.objects.fields import get_list, get_map
from wdrip.clients.kubernetes.objects.pods import budget_state
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change.findings import Finding, Status
from wdrip.planning.change.preflight import apis, arguments, health, nodes, webhooks, workloads
from wdrip.planning.change.preflight.arguments import Argument


def check_skew(reads: Reads) -> Iterable[Finding]:
    return health.check_skew(reads.scope, reads.nodes())


def check_nodes_ready(reads: Reads) -> Iterable[Finding]:
    return health.check_nodes_ready(reads.scope, reads.nodes())


def check_joins(reads: Reads) -> Iterator[Finding]:
    if problems := find_join_problems(reads.api()):
        text = f"no machine can join: {describe_problems(problems)}"
        yield Finding(text, "wait until wdrip has repaired it; see `wdrip status`", Status.WARNING)


def check_members(reads: Reads) -> Iterable[Finding]:
    reports = query_masters(reads.ecs, reads.machines(), at_once=True)
    if reports.split:
        return [Finding(reports.split, "see `wdrip status`")]
    if reports.members is None:
        raise TemporaryError(reports.refused or "no master has listed etcd's members")
    return health.check_members(reads.scope, reports.members, reads.masters(), reports.disagreement)


def check_configured_gates(reads: Reads) -> Iterable[Finding]:
    target = reads.scope.target
    gates = get_map(target.kubernetes.kubelet, "featureGates")
    kubelet = objects.gates_argument("the kubelet", gates, "kubernetes.kubelet.featureGates")
    return arguments.check_gates([*objects.configured_arguments(target), kubelet], reads.scope.version)


def check_new_kubelet_gates(reads: Reads) -> Iterable[Finding]:
    return arguments.check_new_kubelet_gates(reads.scope)


def check_edited_gates(reads: Reads) -> Iterator[Finding]:
    """Check the ConfigMaps, without what the configuration has put there: the change rewrites that."""
    version = reads.scope.version
    yield from arguments.check_gates(reads.kubeadm_edits(), version)
    ours = get_map(reads.record.config.kubernetes.kubelet, "featureGates")
    for component, config_map, key in (
        ("kubeadm", "kubeadm-config", "ClusterConfiguration"),
        ("the kubelet", KUBELET_CONFIG, "kubelet"),
        ("kube-proxy", "kube-proxy", "config.conf"),
    ):
        found = get_map(reads.document(config_map, key), "featureGates")
        gates = {
            gate: value for gate, value in found.items() if config_map != KUBELET_CONFIG or gate not in ours
        }
        source = f"featureGates in the ConfigMap kube-system/{config_map}"
        yield from arguments.check_gates([objects.gates_argument(component, gates, source)], version)


def check_pool_gates(reads: Reads) -> Iterable[Finding]:
    found = [
        Argument("the kubelet", name, value, f"spec.kubeletArguments of NodePool {pool.name}")
        for pool in reads.replaced_pools()
        for name, value in pool.spec.kubelet_arguments.items()
    ]
    return arguments.check_gates(found, reads.scope.version)


def check_edited_flags(reads: Reads) -> Iterator[Finding]:
    edits = reads.kubeadm_edits()
    yield from arguments.check_files(edits)
    for package in reads.scope.packages:
        version = package.versions.kubernetes
        known = read_manifest(reads.clients.bucket(reads.record.provider), package).arguments
        if edits and not known:
            raise PermanentError(
                f"the package of {version} does not list its arguments, because it was uploaded long ago"
            )
        yield from arguments.check_flags(edits, version, known)


def check_static_pods(reads: Reads) -> Iterable[Finding]:
    record, scope = reads.record, reads.scope
    # Masters of a change that has stopped may still run with its arguments.
    templates = [stage.template for stage in record.change.stages] if record.change else []
    configs = [record.config, scope.target, *(found.config for found in templates if found and found.config)]
    configured = [argument for config in configs for argument in objects.configured_arguments(config)]
    configured += objects.kubeadm_arguments(reads.cluster_configuration())
    masters = {master.node_name for master in reads.masters()} & reads.replaced_nodes()
    pods = [objects.static_pod(pod) for state, pod in reads.pods() if state.mirror]
    return arguments.check_static_pods(masters, pods, configured)


def check_requests(reads: Reads) -> Iterator[Finding]:
    yield from apis.check_requests(
        list(filter(None, reads.metrics().values())), reads.scope.version, clock.now()
    )
    _require_metrics(reads)


def check_served_certificates(reads: Reads) -> Iterator[Finding]:
    yield from apis.check_served_certificates(list(filter(None, reads.metrics().values())))
    _require_metrics(reads)


def _require_metrics(reads: Reads) -> None:
    if silent := [master for master, metrics in reads.metrics().items() if metrics is None]:
        raise TemporaryError(f"master {abbreviate_list(silent)} has not returned its API server's metrics")


def check_alpha_objects(reads: Reads) -> Iterable[Finding]:
    custom = {crd["metadata"]["name"] for crd in reads.crds()}
    found = {
        resource: [
            "/".join(filter(None, (item["metadata"].get("namespace"), item["metadata"]["name"])))
            for item in reads.list_all(resource)
        ]
        for resource in reads.objects_api().list_resources()
        if "alpha" in resource.version and resource.name not in custom
    }
    return apis.check_alpha_objects(found, reads.scope.version)


def check_crds(reads: Reads) -> Iterator[Finding]:
    for crd in map(objects.crd_facts, reads.crds()):
        yield from webhooks.check_crd(crd, crd.converter is None or reads.backends(*crd.converter) != [])


def check_admission(reads: Reads) -> Iterator[Finding]:
    if blocking := find_blockage(reads.api()):
        yield Finding(blocking.problem, blocking.remedy)


def check_webhooks(reads: Reads) -> Iterator[Finding]:
    guards = [
        guard for found in reads.webhook_configurations() for guard in objects.guarding_webhooks(*found)
    ]
    namespaces = [item["metadata"] for item in reads.list_all(NAMESPACES)] if guards else []
    labels = {namespace["name"]: get_map(namespace, "labels") for namespace in namespaces}
    for guard in guards:
        blocked = guard.list_blocked(labels)
        if (
            blocked
            and (backends := reads.backends(guard.webhook.namespace, guard.webhook.service)) is not None
        ):
            yield from webhooks.check_webhook(guard, blocked, backends, reads.replaced_nodes())


def check_authorities(reads: Reads) -> Iterable[Finding]:
    clients = [
        *(
            (f'webhook "{webhook["name"]}"', webhook["clientConfig"])
            for _, configuration in reads.webhook_configurations()
            for webhook in get_list(configuration, "webhooks")
        ),
        *((f"CRD {crd['metadata']['name']}", objects.conversion_client(crd)) for crd in reads.crds()),
        *((f"APIService {item['metadata']['name']}", item["spec"]) for item in reads.list_all(API_SERVICES)),
    ]
    return webhooks.check_authorities(
        (owner, flaw) for owner, client in clients if (flaw := objects.find_flaw(client))
    )


def check_budgets(reads: Reads) -> Iterable[Finding]:
    budgets, whole = [], set()
    for found in reads.api().list_budgets():
        budgets.append(budget_state(found))
        status = get_map(found, "status")
        if status.get("currentHealthy", 0) >= status.get("expectedPods", 0):
            whole.add(budgets[-1].full_name)
    return nodes.check_budgets(reads.nodes(), (state for state, _ in reads.pods()), budgets, whole)


def check_pods(reads: Reads) -> Iterator[Finding]:
    yield from workloads.check_stranded_pods(reads.nodes(), reads.removal_cost())
    yield from workloads.check_evicted_pods(reads.removal_cost())


def check_daemon_sets(reads: Reads) -> Iterable[Finding]:
    return nodes.check_daemon_sets(reads.nodes(), map(objects.template_pod, reads.api().list_daemon_sets()))


def check_volumes(reads: Reads) -> Iterator[Finding]:
    yield from workloads.check_volumes(reads.nodes(), reads.removal_cost())
    yield from workloads.check_unlocated_volumes(*reads.volumes_and_pods())


def check_taints(reads: Reads) -> Iterable[Finding]:
    return nodes.check_taints(reads.nodes())
