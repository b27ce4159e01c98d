"""Applies and awaits the add-ons at the end of a create, and checks them after a recovery."""

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any

from temporalio import activity

from activities.api.admission import find_blocking_rule
from activities.api.session import cluster_api
from activities.machine.lookup import list_by_tags, machines_in_service
from activities.machine.run_command import query_machine
from activities.store.records import read_record
from activities.store.secrets import read_bundle
from activities.support.clients import ActivityGroup, Clients
from activities.support.waiting import Pending, pause, wait_for
from activities.tasks import AddonsTask
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.addons import addon_pod, daemon_set_addon, deployment_addon
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import NETWORK_POLICY, OptionalAddon, enabled_addons
from wdrip.models.observation.addon import AddonHealth, addons_unknown
from wdrip.nodes import operations
from wdrip.planning.create import addons as planning
from wdrip.planning.create.addons import DNS, PROXY, AddonProblem
from wdrip.planning.create.optional_addons import (
    METRICS_SERVER_HOST,
    render_metrics_server,
    render_network_policy,
)
from wdrip.security.generations import issue_server_chain
from wdrip.security.redaction import redact

_REQUIRED = {PROXY: "DaemonSet"}
"""The add-ons that kubeadm always creates, with their kinds. CoreDNS exists only if the package has it."""
_PROXY_CONFIG = "config.conf"
"""kube-proxy's configuration in its ConfigMap."""
_POLL_SECONDS = 0.5
_SERVICE_CHECK_SECONDS = 15
"""Time allowed for resolving a name and reaching a Service; each takes at most a few seconds."""
_REMEDY = "create the cluster with --keep-on-failure to inspect it"


@dataclass(frozen=True)
class _Observation:
    """One observation of the add-ons."""

    problems: tuple[AddonProblem, ...]
    runs: frozenset[str]
    """Identifies the current run of each container, so it changes with every restart."""
    steady_seconds: float
    """How long `runs` must stay the same."""
    has_dns: bool


class Addons(ActivityGroup):
    """Checks add-ons through the load balancer."""

    @activity.defn(no_thread_cancel_exception=True)
    def apply_addons(self, record: ClusterRecord) -> None:
        """Create the optional add-ons' objects. This runs only once, so users' later edits are preserved."""
        with cluster_api(self._clients, record) as api:
            for addon in enabled_addons(record.config.addons):
                for manifest in render_addon(self._clients, record, addon):
                    api.apply(manifest)

    @activity.defn(no_thread_cancel_exception=True)
    def await_addons(self, record: ClusterRecord) -> list[str]:
        """Wait until the add-ons are healthy and Services work. Return a note if kube-proxy's mode differs.

        Raises PermanentError with the failing pod and the last line of its log.
        """
        with cluster_api(self._clients, record) as api:
            optional = {addon.name: addon.kind for addon in enabled_addons(record.config.addons)}
            watch = AddonWatch(api, lambda: check_services(self._clients, record), {**_REQUIRED, **optional})
            try:
                wait_for("the add-ons to be Ready", watch.poll, _REMEDY)
            except PermanentError as error:
                if not watch.problems:
                    raise
                problems = list(watch.problems)
                if len(problems) > 1:
                    # Omit the add-on's name to save space: the pod's name contains it.
                    problems = [replace(item, addon="") if item.pod else item for item in problems]
                messages = [describe_addon_problem(api, problem) for problem in problems]
                raise PermanentError(planning.describe_create_failure(messages, _REMEDY)) from error
            return _describe_proxy_fallback(api, record)

    @activity.defn(no_thread_cancel_exception=True)
    def note_proxy_mode(self, record: ClusterRecord) -> list[str]:
        """Return a note if kube-proxy's mode is not the requested one, without waiting for the add-ons."""
        with cluster_api(self._clients, record) as api:
            return _describe_proxy_fallback(api, record)

    @activity.defn(no_thread_cancel_exception=True)
    def check_addons(self, task: AddonsTask) -> AddonHealth:
        """Wait up to `task.patience` seconds for kube-system and Services to be healthy; return the result.

        An admission rule that deadlocks the cluster is reported first.
        """
        deadline = time.monotonic() + task.patience
        record = read_record(self._clients, task.cluster).with_network(task.network)
        # The Node of a stopped machine stays while it may show local data, but runs no pods.
        retired = [one.node_name for one in list_by_tags(self._clients.ecs(record.provider), record).retired]
        with cluster_api(self._clients, record) as api:
            watch = AddonWatch(api, lambda: check_services(self._clients, record), ignored_nodes=retired)
            result = watch.poll()
            while isinstance(result, Pending) and time.monotonic() < deadline:
                activity.heartbeat(result)
                pause(_POLL_SECONDS)
                result = watch.poll()
            if deadlock := find_blocking_rule(api):
                return deadlock
            if not isinstance(result, Pending):
                return planning.report_healthy()
            if watch.problems:
                limit = planning.MAX_LISTED_ADDONS
                detailed = [describe_addon_problem(api, problem) for problem in watch.problems[:limit]]
                rest = [problem.describe() for problem in watch.problems[limit:]]
                return planning.report_unhealthy([*detailed, *rest])
            return addons_unknown(result.seen)


def render_addon(clients: Clients, record: ClusterRecord, addon: OptionalAddon) -> list[dict[str, Any]]:
    """Return the objects of an optional add-on, in the order in which they are created."""
    if addon == NETWORK_POLICY:
        return render_network_policy(str(record.config.network.svccidr), record.addon_packages)
    bundle = read_bundle(clients, record)
    server = issue_server_chain(bundle, METRICS_SERVER_HOST, (METRICS_SERVER_HOST,))
    return render_metrics_server(bundle.ca_bundle, server.certificate, server.key)


def check_services(clients: Clients, record: ClusterRecord) -> str:
    """Test DNS and Services from a master. Return the problem; empty if they work or there is no DNS."""
    ecs = clients.ecs(record.provider)
    machines = machines_in_service(ecs, record)
    masters = (machine for machine in machines if machine.role == names.ROLE_MASTER)
    master = next((machine for machine in masters if machine.status == "Running"), None)
    if master is None:
        return "no master is running to check DNS and Services"
    operation = operations.try_services(record.config.network.domain)
    reply = query_machine(ecs, master.instance_id, operation, _SERVICE_CHECK_SECONDS)
    if reply.output is None:
        return f"{master.instance_id} did not check DNS and Services within {_SERVICE_CHECK_SECONDS} s"
    try:
        result = operations.parse_services_result(reply.output)
    except ValueError as error:
        return f"{master.instance_id}: {error}"
    # `none` means that the cluster has no DNS to test.
    return "" if result == "ok" or result.startswith("none") else result


class AddonWatch:
    """Polls the add-ons until they have run without a restart for long enough."""

    def __init__(
        self,
        api: ClusterApi,
        check_services: Callable[[], str],
        required: Mapping[str, str] | None = None,
        ignored_nodes: Collection[str] = (),
    ) -> None:
        """Prepare to watch the add-ons.

        check_services: tests DNS and Services once the pods are healthy.
        required: maps each add-on that must exist to its kind. Only these add-ons and CoreDNS are checked.
        With None, every existing add-on is checked.
        ignored_nodes: the Nodes whose pods need not run.
        """
        self._api = api
        self._check_services = check_services
        self._required = required
        self._ignored_nodes = ignored_nodes
        self._runs: frozenset[str] | None = None
        self._since = 0.0
        self.problems: tuple[AddonProblem, ...] = ()

    def poll(self) -> bool | Pending:
        """Return True once the add-ons are healthy."""
        try:
            observation = self._observe()
        except TemporaryError as error:
            self._runs = None
            return Pending.after(error)
        self.problems = observation.problems
        now = time.monotonic()
        if observation.problems:
            self._runs = None
            listed = observation.problems[: planning.MAX_LISTED_ADDONS]
            return Pending(seen="; ".join(problem.describe() for problem in listed))
        if observation.runs != self._runs:
            # The add-ons have just become healthy, or a container has restarted: restart the timer.
            self._runs, self._since = observation.runs, now
        if now - self._since < observation.steady_seconds:
            return Pending(
                seen=f"all are Ready, but have to stay Ready for {observation.steady_seconds:.0f} s"
            )
        if observation.has_dns and (message := self._check_services()):
            self.problems = (AddonProblem("Services", message),)
            return Pending(seen=message)
        return True

    def _observe(self) -> _Observation:
        api = self._api
        addons = [daemon_set_addon(item) for item in api.list_system_objects("daemonsets")]
        addons += [deployment_addon(item) for item in api.list_system_objects("deployments")]
        if self._required is not None:
            addons = [addon for addon in addons if addon.name in (*self._required, DNS)]
        pods = [addon_pod(pod) for pod in api.list_system_pods()]
        nodes = api.nodes()
        ready = {node.name for node in nodes if node.is_ready}
        excluded = {*self._ignored_nodes, *(node.name for node in nodes if node.deleted)}
        addons, pods = planning.exclude_nodes(addons, pods, excluded)
        return _Observation(
            planning.find_problems(addons, pods, ready, self._required),
            planning.list_container_runs(addons, pods),
            planning.required_steady_seconds(addons, pods),
            any(addon.name == DNS for addon in addons),
        )


def _describe_proxy_fallback(api: ClusterApi, record: ClusterRecord) -> list[str]:
    """Return a note if kube-proxy's ConfigMap has a different mode than the user requested."""
    config_map = api.system_object("configmaps", PROXY) or {}
    config = config_map.get("data", {}).get(_PROXY_CONFIG, "")
    return planning.describe_proxy_fallback(record.config.network.mode, config) if config else []


def describe_addon_problem(api: ClusterApi, problem: AddonProblem) -> str:
    """Describe the problem, with the container's last log line or why that cannot be read."""
    if not problem.container:
        return problem.describe()
    try:
        log = api.system_log(problem.pod, problem.container, previous=problem.previous)
    except WdripError as error:
        return problem.describe(f"unknown, {error}")
    return problem.describe(planning.find_exit_reason(redact(log)) or "the log is empty")
