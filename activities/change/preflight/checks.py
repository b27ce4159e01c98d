"""The preflight checks. Each reads the cluster or the cloud, and applies the rules of wdrip.planning."""

from collections.abc import Iterable, Iterator

from activities.api.admission import find_deadlock
from activities.change.preflight import objects
from activities.change.preflight.reads import API_SERVICES, NAMESPACES, Reads
from activities.create import checklist
from activities.machine.etcd_members import query_masters
from activities.observation.join_check import KUBELET_CONFIG, describe_problems, find_join_problems
from activities.store.packages import has_package, read_manifest, read_package_index, read_pinned_hashes
from activities.support import clock
from activities.support.clients import Clients
from wdrip.clients.kubernetes.objects.fields import get_list, get_map
from wdrip.clients.kubernetes.objects.pods import budget_state
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.findings import Finding, Status
from wdrip.models.config.optional_addon import needs_policy_image
from wdrip.models.package import AddonEntry, PackageEntry
from wdrip.planning.change.preflight import apis, arguments, health, nodes, webhooks
from wdrip.planning.change.preflight.arguments import Argument
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.create.images import require_image_runs, why_pool_image_fails
from wdrip.planning.create.optional_addons import choose_policy_package, require_addons
from wdrip.planning.pools.outdated import why_no_spec_tag
from wdrip.planning.pools.spec import find_setup_problems, find_spec_problems
from wdrip.store.keys.package_hashes import require_trusted


def require_valid_target(clients: Clients, scope: Scope) -> None:
    """Raise InvalidInput if a create would reject a changed field. Unchanged fields are not checked."""
    old, new = scope.record.config, scope.target
    candidate = _candidate(clients, scope)
    if new.iaas != old.iaas:
        checklist.check_machine(candidate)
    if new.iaas != old.iaas or scope.packages:
        require_image_runs(new)
    changes_access = new.api_endpoint != old.api_endpoint or new.runtime.registries != old.runtime.registries
    if new.iaas != old.iaas or changes_access:
        checklist.check_network(candidate)
    if scope.packages or (new.kubernetes, new.addons) != (old.kubernetes, old.addons):
        _require_packages(candidate, scope)


def _require_packages(candidate: checklist.Candidate, scope: Scope) -> None:
    """Raise InvalidInput unless the change's packages exist, are trusted and accept the new arguments."""
    record, new, bucket = scope.record, scope.target, candidate.bucket
    # New masters also need the add-on images of the currently running versions.
    running_packages = (record.software, record.worker_software) if scope.packages else ()
    for package in (*scope.packages, *filter(None, running_packages)):
        if not has_package(bucket, package):
            remedy = f"run `wdrip build --kubernetes {package.versions.kubernetes} --upload`"
            raise InvalidInput(
                "package", f"the upgrade needs oss://{bucket.name}/{package.key}, which is missing", remedy
            )
    index = read_package_index(bucket)
    final = scope.rollouts.final
    needs_image = needs_policy_image(new.addons, final.addon_packages)
    source = choose_policy_package([final.software, *index.packages]) if needs_image else None
    available = [addon.name for addon in index.addons]
    require_addons(new, scope.version, available, has_policy_image=source is not None or not needs_image)
    addons: list[PackageEntry | AddonEntry] = [source] if source else []
    addons += map(index.addon, final.addon_packages)
    pinned = read_pinned_hashes(candidate.clients, record) or ()
    require_trusted(candidate.provider, bucket, [*scope.packages, *addons], pinned, record.software)
    for package in scope.packages or [record.software or index.named(record.package)]:
        checklist.require_arguments(new, bucket, package)


def check_skew(reads: Reads) -> Iterable[Finding]:
    return health.check_skew(reads.scope, reads.nodes())


def check_nodes_ready(reads: Reads) -> Iterable[Finding]:
    return health.check_nodes_ready(reads.scope, reads.nodes())


def check_joins(reads: Reads) -> Iterator[Finding]:
    if problems := find_join_problems(reads.api()):
        text = f"no machine can join: {describe_problems(problems)}"
        yield Finding(text, "wait for the automatic repair; see `wdrip status`", Status.WARNING)


def check_members(reads: Reads) -> Iterable[Finding]:
    """Check that etcd is not split, and that its members are healthy enough to replace masters."""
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
    """Check the feature gates that users added to ConfigMaps. The change rewrites wdrip's own gates."""
    version = reads.scope.version
    yield from arguments.check_gates(reads.kubeadm_edits(), version)
    configured_gates = get_map(reads.record.config.kubernetes.kubelet, "featureGates")
    for component, config_map, key in (
        ("kubeadm", "kubeadm-config", "ClusterConfiguration"),
        ("the kubelet", KUBELET_CONFIG, "kubelet"),
        ("kube-proxy", "kube-proxy", "config.conf"),
    ):
        gates = get_map(reads.document(config_map, key), "featureGates")
        if config_map == KUBELET_CONFIG:
            gates = {gate: value for gate, value in gates.items() if gate not in configured_gates}
        source = f"featureGates in the ConfigMap kube-system/{config_map}"
        yield from arguments.check_gates([objects.gates_argument(component, gates, source)], version)


def check_pool_gates(reads: Reads) -> Iterable[Finding]:
    pool_arguments = [
        Argument("the kubelet", name, value, f"spec.kubeletArguments of NodePool {pool.name}")
        for pool in reads.replaced_pools()
        for name, value in pool.spec.kubelet_arguments.items()
    ]
    return arguments.check_gates(pool_arguments, reads.scope.version)


def check_edited_flags(reads: Reads) -> Iterator[Finding]:
    """Check the arguments that users added to kubeadm-config against each package of the change."""
    edits = reads.kubeadm_edits()
    yield from arguments.check_files(edits)
    for package in reads.scope.packages:
        version = package.versions.kubernetes
        known = read_manifest(reads.clients.bucket(reads.record.provider), package).arguments
        if edits and not known:
            raise PermanentError(
                f"the package of {version} does not list the flags of its components, "
                "because an older wdrip uploaded it"
            )
        yield from arguments.check_flags(edits, version, known)


def check_static_pods(reads: Reads) -> Iterable[Finding]:
    """Find manual changes to static pods, which would be lost when their masters are replaced."""
    record, scope = reads.record, reads.scope
    # After a stopped change, some masters may still run with that change's arguments.
    templates = [stage.template for stage in record.change.stages] if record.change else []
    configs = [record.config, scope.target]
    configs += [template.config for template in templates if template and template.config]
    configured = [argument for config in configs for argument in objects.configured_arguments(config)]
    configured += objects.kubeadm_arguments(reads.cluster_configuration())
    masters = {master.node_name for master in reads.masters()} & reads.replaced_nodes()
    pods = [objects.static_pod(pod) for state, pod in reads.pods() if state.mirror]
    return arguments.check_static_pods(masters, pods, configured)


def check_requests(reads: Reads) -> Iterator[Finding]:
    """Find requests for APIs that the new version removes, using the API servers' metrics."""
    metrics = list(filter(None, reads.metrics().values()))
    yield from apis.check_requests(metrics, reads.scope.version, clock.now())
    _require_metrics(reads)  # Last, so that the findings of the masters that responded are kept.


def check_served_certificates(reads: Reads) -> Iterator[Finding]:
    yield from apis.check_served_certificates(list(filter(None, reads.metrics().values())))
    _require_metrics(reads)  # Last, so that the findings of the masters that responded are kept.


def _require_metrics(reads: Reads) -> None:
    """Raise TemporaryError if a master's metrics are missing. Findings that were yielded before are kept."""
    if unresponsive := [master for master, metrics in reads.metrics().items() if metrics is None]:
        raise TemporaryError(
            f"master {abbreviate_list(unresponsive)} has not returned its API server's metrics"
        )


def check_alpha_objects(reads: Reads) -> Iterable[Finding]:
    """Find the objects of built-in alpha APIs, which the new version may no longer read."""
    crd_names = {crd["metadata"]["name"] for crd in reads.crds()}
    names_by_resource = {
        resource: [
            "/".join(filter(None, (item["metadata"].get("namespace"), item["metadata"]["name"])))
            for item in reads.list_all(resource)
        ]
        for resource in reads.objects_api().list_resources()
        if "alpha" in resource.version and resource.name not in crd_names
    }
    return apis.check_alpha_objects(names_by_resource, reads.scope.version)


def check_crds(reads: Reads) -> Iterator[Finding]:
    for crd in map(objects.crd_facts, reads.crds()):
        # The backends of an ExternalName Service are unknown (None), and are assumed to work.
        can_convert = crd.converter is None or reads.backends(*crd.converter) != []
        yield from webhooks.check_crd(crd, can_convert)


def check_admission(reads: Reads) -> Iterator[Finding]:
    if blocking := find_deadlock(reads.api()):
        yield Finding(blocking.problem, blocking.remedy)


def check_webhooks(reads: Reads) -> Iterator[Finding]:
    """Check whether the fail-closed webhooks keep a backend while Nodes are replaced."""
    fail_closed = [
        hook
        for kind, configuration in reads.webhook_configurations()
        for hook in objects.fail_closed_webhooks(kind, configuration)
    ]
    namespaces = [item["metadata"] for item in reads.list_all(NAMESPACES)] if fail_closed else []
    labels = {namespace["name"]: get_map(namespace, "labels") for namespace in namespaces}
    for hook in fail_closed:
        blocked = hook.list_blocked(labels)
        if blocked and (backends := reads.backends(hook.webhook.namespace, hook.webhook.service)) is not None:
            yield from webhooks.check_webhook(hook, blocked, backends, reads.replaced_nodes())


def check_ca_bundles(reads: Reads) -> Iterable[Finding]:
    """Find weak signatures in the CA bundles of webhooks, CRDs and APIServices."""
    client_configs = [
        *(
            (f'webhook "{webhook["name"]}"', webhook["clientConfig"])
            for _, configuration in reads.webhook_configurations()
            for webhook in get_list(configuration, "webhooks")
        ),
        *((f"CRD {crd['metadata']['name']}", objects.conversion_client(crd)) for crd in reads.crds()),
        *((f"APIService {item['metadata']['name']}", item["spec"]) for item in reads.list_all(API_SERVICES)),
    ]
    return webhooks.check_ca_bundles(
        (owner, flaw) for owner, client in client_configs if (flaw := objects.find_weak_signature(client))
    )


def check_budgets(reads: Reads) -> Iterable[Finding]:
    """Find the PodDisruptionBudgets that would block the drain of a Node that is replaced."""
    budgets, fully_healthy = [], set()
    for budget in reads.api().list_budgets():
        budgets.append(budget_state(budget))
        status = get_map(budget, "status")
        if status.get("currentHealthy", 0) >= status.get("expectedPods", 0):
            fully_healthy.add(budgets[-1].full_name)
    return nodes.check_budgets(reads.nodes(), (state for state, _ in reads.pods()), budgets, fully_healthy)


def check_pods(reads: Reads) -> Iterator[Finding]:
    yield from nodes.check_stranded_pods(reads.nodes(), reads.removal_cost())
    yield from nodes.check_evicted_pods(reads.removal_cost())


def check_daemon_sets(reads: Reads) -> Iterable[Finding]:
    return nodes.check_daemon_sets(reads.nodes(), map(objects.template_pod, reads.api().list_daemon_sets()))


def check_volumes(reads: Reads) -> Iterator[Finding]:
    """Find the machines with subscriptions, and the volumes whose machine is unknown."""
    yield from nodes.check_subscriptions(reads.machines(), reads.replaced_nodes())
    yield from nodes.check_unlocated_volumes(reads.nodes(), *reads.volumes_and_pods())


def check_taints(reads: Reads) -> Iterable[Finding]:
    return nodes.check_taints(reads.nodes())


def check_pool_images(reads: Reads) -> Iterator[Finding]:
    for pool in reads.replaced_pools():
        image = pool.spec.infra.image_id
        if finding := why_pool_image_fails(reads.scope.target, image):
            yield finding.in_pool(pool.name)
        elif image and reads.ecs.image(image) is None:
            finding = Finding(f"the image {image} no longer exists", "change spec.infra.imageId")
            yield finding.in_pool(pool.name)


def check_pool_specs(reads: Reads) -> Iterator[Finding]:
    """Find the pools that could not launch replacements because their spec is invalid."""
    zones, version = tuple(reads.scope.target.iaas.all_zones), reads.scope.version
    for pool in reads.replaced_pools():
        findings = (
            why_no_spec_tag(pool),
            *find_spec_problems(pool.spec, zones, version),
            *find_setup_problems(pool.spec, reads.scope.target.node_setup),
        )
        yield from (finding.in_pool(pool.name) for finding in findings if finding)


def check_master_stock(reads: Reads) -> Iterator[Finding]:
    """Check that the masters' instance type is offered, is in stock, and supports the image and disk."""
    candidate = _candidate(reads.clients, reads.scope)
    try:
        for check in (checklist.check_machine, checklist.check_stock, checklist.check_fit):
            for warning in check(candidate).warnings:
                yield Finding(warning, "choose another instance type, or try later", Status.WARNING)
    except InvalidInput as error:
        yield Finding.of_error(error)


def check_pool_stock(reads: Reads) -> Iterator[Finding]:
    for pool in reads.replaced_pools():
        try:
            reads.new_instance_type(pool.name)
        except InvalidInput as error:
            yield Finding.of_error(error).in_pool(pool.name)


def check_quota(reads: Reads) -> Iterable[Finding]:
    """Check the vCPU quota. A pool needs room for only one more machine, whatever its maxSurge is."""
    limits = reads.clients.account(reads.record.provider).limits()
    if limits.max_vcpus is None or limits.used_vcpus is None:
        raise checklist.NotCheckedError("ECS does not report the quota of vCPUs")
    vcpus = {offer.type_id: offer.cpu for offer in reads.instance_types().values()}
    master_needs = {}
    if reads.scope.replaces_masters:
        new_vcpus = vcpus.get(reads.scope.target.iaas.instance, checklist.MIN_MASTER_VCPUS)
        old_vcpus = [vcpus.get(master.instance_type, new_vcpus) for master in reads.masters()]
        master_needs["the masters"] = health.count_master_vcpus(new_vcpus, old_vcpus)
    yield from health.check_quota(master_needs, limits.used_vcpus, limits.max_vcpus)
    pool_vcpus = {machine.node_pool: vcpus.get(machine.instance_type, 0) for machine in reads.machines()}
    surging = [pool.name for pool in reads.replaced_pools() if nodes.surges(pool.spec)]
    pool_needs = {f"NodePool {name}": pool_vcpus.get(name, 0) for name in surging}
    yield from health.check_quota(pool_needs, limits.used_vcpus, limits.max_vcpus)


def _candidate(clients: Clients, scope: Scope) -> checklist.Candidate:
    return checklist.Candidate(scope.target, clients.provider(scope.record.provider), clients)
