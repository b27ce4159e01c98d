"""The cluster's add-ons: applied and awaited at the end of a create, checked after a recovery."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from temporalio import activity

from activities.api.admission import find_blocking_rule
from activities.api.session import cluster_api
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import query_machine
from activities.store.records import read_record
from activities.store.secrets import read_bundle
from activities.support.clients import Clients
from activities.support.waiting import Pending, pause, wait_for
from activities.tasks import AddonsTask
from wdrip import names
from wdrip.clients.kubernetes import objects
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import NETWORK_POLICY, OptionalAddon, addons_of_packages
from wdrip.models.observation.addon import AddonHealth, addons_unknown
from wdrip.nodes import operations
from wdrip.planning.create import addons as planning
from wdrip.planning.create.addons import DNS, PROXY, AddonProblem
from wdrip.planning.create.optional_addons import METRICS_SERVER_HOST, metrics_server, network_policy
from wdrip.security import pki
from wdrip.security.redaction import redact

_REQUIRED = {PROXY: "DaemonSet"}
"""What kubeadm always makes; CoreDNS only where the package contains it."""
_PROXY_CONFIG = "config.conf"
"""kube-proxy's configuration in its ConfigMap."""
_BETWEEN = 0.5
_TRY_SECONDS = 15
"""For resolving a name and reaching a Service, each answer waited for a few seconds."""
_REMEDY = "create it with --keep-on-failure to inspect it"


@dataclass(frozen=True)
class _Seen:
    """One observation: what is not healthy, and the containers' present runs."""

    troubles: tuple[AddonProblem, ...]
    runs: frozenset[str]
    patience: float
    dns: bool
    """Whether the cluster has CoreDNS."""


class Addons:
    """Checks add-ons through the public endpoint."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @activity.defn(no_thread_cancel_exception=True)
    def apply_addons(self, record: ClusterRecord) -> None:
        """Create the objects of the cluster's optional add-ons: once, so what people change stays changed."""
        with cluster_api(self._clients, record) as api:
            for addon in addons_of_packages(record.addon_packages):
                for each in self._objects(record, addon):
                    api.apply(each)

    def _objects(self, record: ClusterRecord, addon: OptionalAddon) -> list[dict[str, Any]]:
        if addon == NETWORK_POLICY:
            return network_policy(str(record.config.network.svccidr))
        authority = read_bundle(self._clients, record).cluster_ca
        own = pki.issue_server(authority, METRICS_SERVER_HOST, (METRICS_SERVER_HOST,), pki.CA_LIFETIME)
        return metrics_server(authority.certificate, own.certificate, own.key)

    @activity.defn(no_thread_cancel_exception=True)
    def await_addons(self, record: ClusterRecord) -> list[str]:
        """Wait until kubeadm's add-ons, as far as the cluster has them, and the optional ones are healthy and
        Services work; returns a note where kube-proxy works in another mode than asked.

        Raises PermanentError that names the pod and the last line of its log, or why that cannot be read.
        """
        with cluster_api(self._clients, record) as api:
            optional = {each.name: each.kind for each in addons_of_packages(record.addon_packages)}
            watch = _Watch(api, lambda: self._services(record), {**_REQUIRED, **optional})
            try:
                wait_for("the add-ons to be Ready", watch.look, _REMEDY)
            except PermanentError as error:
                if not watch.troubles:
                    raise
                # A pod's name shows its add-on, and room is scarce when there are several.
                short = len(watch.troubles) > 1
                troubles = [
                    _described(api, replace(each, addon="") if short and each.pod else each)
                    for each in watch.troubles
                ]
                raise PermanentError(planning.describe_create_failure(troubles, _REMEDY)) from error
            return _proxy_note(api, record)

    @activity.defn(no_thread_cancel_exception=True)
    def note_proxy_mode(self, record: ClusterRecord) -> list[str]:
        """The note of `await_addons`, for a cluster whose add-ons are not awaited."""
        with cluster_api(self._clients, record) as api:
            return _proxy_note(api, record)

    @activity.defn(name="look_at_addons", no_thread_cancel_exception=True)
    def check_addons(self, task: AddonsTask) -> AddonHealth:
        """Whether all in kube-system are healthy and Services work, after at most `task.required_steady_seconds` seconds.
        An admission rule from which the cluster cannot free itself is reported first."""
        end = time.monotonic() + task.patience
        record = read_record(self._clients, task.cluster).with_network(task.network)
        with cluster_api(self._clients, record) as api:
            watch = _Watch(api, lambda: self._services(record))
            seen = watch.look()
            while isinstance(seen, Pending) and time.monotonic() < end:
                activity.heartbeat(seen)
                pause(_BETWEEN)
                seen = watch.look()
            if blocked := find_blocking_rule(api):
                return blocked
            if not isinstance(seen, Pending):
                return planning.report_healthy()
            if watch.troubles:
                logs = [_described(api, each) for each in watch.troubles[: planning.MAX_LISTED_ADDONS]]
                rest = [each.in_words() for each in watch.troubles[planning.MAX_LISTED_ADDONS :]]
                return planning.report_unhealthy([*logs, *rest])
            return addons_unknown(seen.seen)

    def _services(self, record: ClusterRecord) -> str:
        """What a master finds wrong with names and Services; empty when they work, or there is no DNS."""
        ecs = self._clients.ecs(record.provider)
        masters = (each for each in machines_in_service(ecs, record) if each.role == names.ROLE_MASTER)
        master = next((each for each in masters if each.status == "Running"), None)
        if master is None:
            return "no master runs that could be asked"
        trial = operations.try_services(record.config.network.domain)
        found = query_machine(ecs, master.instance_id, trial, _TRY_SECONDS)
        if found.output is None:
            return f"{master.instance_id} did not try them within {_TRY_SECONDS} s"
        try:
            verdict = operations.parse_services_result(found.output)
        except ValueError as error:
            return f"{master.instance_id}: {error}"
        return "" if verdict == "ok" or verdict.startswith("none") else verdict


class _Watch:
    """Observes repeatedly, until the add-ons have kept running long enough."""

    def __init__(
        self, api: ClusterApi, services: Callable[[], str], required: Mapping[str, str] | None = None
    ) -> None:
        """services: what is wrong with them, called when all else is healthy. required: kind by name of the
        add-ons that must exist; only these and CoreDNS are checked. None: check all that there are."""
        self._api = api
        self._services = services
        self._required = required
        self._runs: frozenset[str] | None = None
        self._since = 0.0
        self.troubles: tuple[AddonProblem, ...] = ()

    def look(self) -> bool | Pending:
        """True once they are healthy."""
        try:
            seen = self._seen()
        except TemporaryError as error:
            self._runs = None
            return Pending(seen=str(error))
        self.troubles, now = seen.troubles, time.monotonic()
        if seen.troubles:
            self._runs = None
            return Pending(
                seen="; ".join(each.in_words() for each in seen.troubles[: planning.MAX_LISTED_ADDONS])
            )
        if seen.runs != self._runs:
            self._runs, self._since = seen.runs, now
        if now - self._since >= seen.patience:
            return not seen.dns or self._services_work()
        return Pending(seen=f"all are Ready, for less than {seen.patience:.0f} s")

    def _services_work(self) -> bool | Pending:
        problem = self._services()
        if not problem:
            return True
        self.troubles = (AddonProblem("Services", problem),)
        return Pending(seen=problem)

    def _seen(self) -> _Seen:
        api = self._api
        addons = [objects.daemon_set_addon(each) for each in api.list_system_objects("daemonsets")]
        addons += [objects.deployment_addon(each) for each in api.list_system_objects("deployments")]
        if self._required is not None:
            addons = [each for each in addons if each.name in (*self._required, DNS)]
        pods = [objects.addon_pod(each) for each in api.list_system_pods()]
        nodes = api.nodes()
        ready = {node.name for node in nodes if node.is_ready}
        addons, pods = planning.exclude_nodes(addons, pods, {node.name for node in nodes if node.deleted})
        return _Seen(
            planning.find_problems(addons, pods, ready, self._required),
            planning.list_container_runs(addons, pods),
            planning.required_steady_seconds(addons, pods),
            any(each.name == DNS for each in addons),
        )


def _proxy_note(api: ClusterApi, record: ClusterRecord) -> list[str]:
    found = api.system_object("configmaps", PROXY) or {}
    config = found.get("data", {}).get(_PROXY_CONFIG, "")
    return planning.describe_proxy_fallback(record.config.network.mode, config) if config else []


def _described(api: ClusterApi, trouble: AddonProblem) -> str:
    """The trouble, with the container's last log line or why that cannot be read."""
    if not trouble.container:
        return trouble.in_words()
    try:
        log = api.system_log(trouble.pod, trouble.container, previous=trouble.previous)
    except WdripError as error:
        return trouble.in_words(f"unknown, {error}")
    return trouble.in_words(planning.find_exit_reason(redact(log)) or "it wrote none")
