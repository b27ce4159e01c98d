"""The actions of a change of `network.mode`. wdrip/planning/change/proxy_mode.py describes its stages."""

from dataclasses import dataclass
from datetime import UTC, datetime
from time import monotonic

from temporalio import activity

from activities.api.admission import would_refuse_pods
from activities.api.session import cluster_api
from activities.change.actions.addons import STALL_SECONDS, await_rollout
from activities.change.preflight.objects import template_pod
from activities.create.addons import describe_addon_problem
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.objects.addons import addon_pod, daemon_set_addon
from wdrip.clients.kubernetes.objects.fields import Json
from wdrip.clients.kubernetes.objects.nodes import node_capacity, node_state
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.addon import AddonPod
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.proxy_operations import parse_proxy_probe, probe_proxy_mode, remove_other_proxy_modes
from wdrip.planning.change import proxy_objects
from wdrip.planning.change.proxy_objects import CONFIG_KEY, NEXT
from wdrip.planning.create.addons import PROXY, AddonProblem
from wdrip.planning.workloads.scheduling import matches_node, selects, tolerates_node

_REMEDY = "check the pods of kube-proxy in kube-system"


@dataclass(frozen=True)
class _KubeProxy:
    """The cluster's own DaemonSet and ConfigMap."""

    daemon_set: Json
    config_map: Json

    @property
    def config(self) -> Json:
        return proxy_objects.parse_config(self.config_map) or {}

    @property
    def mode(self) -> str:
        return proxy_objects.mode_of(self.config)

    def runs_on(self, node: Json) -> bool:
        """False if a user has kept kube-proxy off the Node, as is usual for a virtual kubelet."""
        spec = {"template": {"spec": proxy_objects.own_pod_spec(self.daemon_set)}}
        pod, capacity = template_pod({**self.daemon_set, "spec": spec}), node_capacity(node, "")
        # The pods of a DaemonSet tolerate the taints of Kubernetes itself, such as that of a cordon.
        taints = tuple(taint for taint in capacity.taints if not taint.key.startswith("node.kubernetes.io/"))
        capacity = capacity.model_copy(update={"taints": taints, "unschedulable": False})
        return matches_node(pod, capacity) and tolerates_node(pod, capacity)

    def list_pods(self, api: ClusterApi, node: str) -> list[AddonPod]:
        """Return the Node's pods of this DaemonSet and of the temporary one."""
        selector = daemon_set_addon(self.daemon_set).selector
        pods = (pod for pod in api.list_pods(node, cached=True) if pod["metadata"]["namespace"] == SYSTEM)
        return [pod for pod in map(addon_pod, pods) if selects(selector, pod.labels)]


def _read_proxy(api: ClusterApi) -> _KubeProxy | str:
    """Return kube-proxy's objects, or why they do not decide its mode."""
    daemon_set, config_map = api.system_object("daemonsets", PROXY), api.system_object("configmaps", PROXY)
    problem = proxy_objects.why_not_switchable(daemon_set, config_map)
    return problem or _KubeProxy(daemon_set or {}, config_map or {})


def take_proxy_turn(clients: Clients, record: ClusterRecord, node_name: str) -> None:
    """Give one Node its turn in the running stage, and mark it as done."""
    position = record.change.position if record.change else ""
    with cluster_api(clients, record) as api:
        node = api.node_object(node_name)
        if node is None or node_state(node).proxy_turn == position:
            return
        is_switch = record.stage_kind is StageKind.SWITCH_PROXY_MODE
        proxy = _prepare_switch(api, record.config.network.mode) if is_switch else _write_mode(api, record)
        if isinstance(proxy, str) or not proxy.runs_on(node):
            _mark(api, node_name, position, on_copy=False)
            return
        turn = _Turn(clients, record, api, proxy, node_name, _find_instance(clients, record, node_name))
        if is_switch:
            turn.switch(record.config.network.mode)
        else:
            turn.settle()
        _mark(api, node_name, position, on_copy=is_switch)


def _find_instance(clients: Clients, record: ClusterRecord, node_name: str) -> str:
    """Return the id of the Node's machine; empty if wdrip does not manage the Node."""
    machines = machines_in_service(clients.ecs(record.provider), record)
    return next((machine.instance_id for machine in machines if machine.node_name == node_name), "")


def _prepare_switch(api: ClusterApi, mode: str) -> _KubeProxy:
    """Create or update the temporary objects. Every turn does, so that they follow the user's edits."""
    proxy = _read_proxy(api)
    if isinstance(proxy, str):
        raise PermanentError(proxy)
    api.apply(proxy_objects.copy_config_map(proxy.config_map, mode))
    api.apply(proxy_objects.copy_daemon_set(proxy.daemon_set))
    _set_exclusion(api, excluded=True)
    return proxy


def _set_exclusion(api: ClusterApi, *, excluded: bool) -> bool:
    """Keep the cluster's own DaemonSet off the labelled Nodes, or end that. Return True if it was changed."""
    daemon_set = api.system_object("daemonsets", PROXY)
    if daemon_set is None or not (patch := proxy_objects.plan_exclusion(daemon_set, excluded=excluded)):
        return False
    api.change_system_object("daemonsets", daemon_set, patch)
    if proxy_objects.plan_exclusion(api.system_object("daemonsets", PROXY) or daemon_set, excluded=excluded):
        raise PermanentError(f"a webhook or another tool reverted the update of DaemonSet {PROXY}")
    return True


def _write_mode(api: ClusterApi, record: ClusterRecord) -> _KubeProxy | str:
    """Write the mode of the last switch to the cluster's own ConfigMap, unless a switch is rolled back."""
    mode = "" if record.change and record.change.reverts_proxy else record.switched_proxy_mode
    for is_read_back in (False, True):
        proxy = _read_proxy(api)
        if isinstance(proxy, str) or mode in ("", proxy.mode):
            return proxy
        if not is_read_back:
            text = proxy_objects.with_mode(proxy.config_map["data"][CONFIG_KEY], mode)
            api.change_system_object("configmaps", dict(proxy.config_map), {"data": {CONFIG_KEY: text}})
    raise PermanentError(f"a webhook or another tool reverted the update of ConfigMap {SYSTEM}/{PROXY}")


def _mark(api: ClusterApi, node: str, turn: str | None, *, on_copy: bool) -> None:
    """Record the Node's turn, and assign it to the temporary DaemonSet or to the cluster's own."""
    labels = {names.LABEL_NEXT_PROXY: "true" if on_copy else None}
    annotations = {names.ANNOTATION_PROXY_TURN: turn}
    api.change_node(node, {"metadata": {"labels": labels, "annotations": annotations}})


@dataclass(frozen=True)
class _Turn:
    """The work on one Node."""

    clients: Clients
    record: ClusterRecord
    api: ClusterApi
    proxy: _KubeProxy
    node: str
    instance_id: str
    """Empty if wdrip does not manage the Node."""

    def switch(self, mode: str) -> None:
        """Run the new mode on the Node. If that fails, its Services may be down, so roll it back at once."""
        # The machine may have joined after the preflight checks.
        if self.instance_id and (lacks := parse_proxy_probe(self._run(probe_proxy_mode(mode)))):
            raise PermanentError(f"Node {self.node} cannot run the mode {mode}: {lacks}")
        self._require_admission(NEXT)
        try:
            self._replace_pod(mode, to_copy=True)
        except PermanentError as error:
            try:
                self._replace_pod(self.proxy.mode, to_copy=False)
            except WdripError as second:
                raise PermanentError(f"Node {self.node}: {error}; its rollback failed: {second}") from error
            raise PermanentError(f"Node {self.node} was rolled back to {self.proxy.mode}: {error}") from error

    def settle(self) -> None:
        """Run the cluster's own DaemonSet on the Node, in the mode of its ConfigMap."""
        self._require_admission(PROXY)
        self._replace_pod(self.proxy.mode, to_copy=False)

    def _require_admission(self, daemon_set: str) -> None:
        if would_refuse_pods(self.api, daemon_set):
            problem = f"a dry run could not create a pod of DaemonSet {SYSTEM}/{daemon_set}"
            raise PermanentError(f"{problem}; check the cluster's admission webhooks and policies")

    def _replace_pod(self, mode: str, *, to_copy: bool) -> None:
        """Give the Node a new pod of one of the two DaemonSets, then remove the rules of other modes."""
        old_pods = self.proxy.list_pods(self.api, self.node)
        _mark(self.api, self.node, names.PROXY_TURN_BEGUN, on_copy=to_copy)
        for pod in old_pods:
            # The other DaemonSet deletes its own pod. This one's may have read an earlier configuration.
            if _is_of_copy(pod) == to_copy:
                self.api.delete_pod(SYSTEM, pod.name)
        self._await_new_pod({pod.name for pod in old_pods}, to_copy=to_copy)
        if self.instance_id:
            metrics = proxy_objects.metrics_address(self.proxy.config)
            self._run(remove_other_proxy_modes(mode, metrics, self.record.config.network.svccidr[1]))

    def _await_new_pod(self, old_names: set[str], *, to_copy: bool) -> None:
        """Wait until a new, Ready pod is the Node's only kube-proxy. A crash ends the wait at once."""
        give_up = monotonic() + STALL_SECONDS
        daemon_set = f"DaemonSet {NEXT if to_copy else PROXY}"

        def is_replaced() -> bool | Pending:
            pods = self.proxy.list_pods(self.api, self.node)
            new = [pod for pod in pods if pod.name not in old_names and _is_of_copy(pod) == to_copy]
            for pod in new:
                crashed = next((item for item in pod.containers if item.ended and not pod.deleting), None)
                if crashed:
                    problem = AddonProblem(daemon_set, crashed.ended, pod.name, PROXY, crashed.restarts > 0)
                    raise PermanentError(describe_addon_problem(self.api, problem))
            if len(pods) == len(new) == 1 and new[0].ready and not new[0].deleting:
                return True
            seen = (
                f"the Node's pods of kube-proxy are: {abbreviate_list([pod.name for pod in pods]) or 'none'}"
            )
            if monotonic() > give_up:
                problem_text = f"{daemon_set} has no Ready pod of its own after {STALL_SECONDS} s"
                raise PermanentError(f"{problem_text}; {seen}; {_REMEDY}")
            return Pending(seen=seen)

        wait_for(f"a new pod of {daemon_set} on Node {self.node}", is_replaced, _REMEDY)

    def _run(self, operation: NodeOperation) -> str:
        ecs = self.clients.ecs(self.record.provider)
        # `start_within` counts from when the activity was scheduled.
        within = datetime.now(UTC) - activity.info().scheduled_time + DELIVERY_TIMEOUT
        return run_operation(ecs, self.instance_id, operation, start_within=within)


def _is_of_copy(pod: AddonPod) -> bool:
    return names.LABEL_NEXT_PROXY in pod.labels


def remove_proxy_copy(clients: Clients, record: ClusterRecord) -> list[str]:
    """End the stage SettleProxyMode, after the Nodes' turns: remove everything that the switch has added."""
    position = record.change.position if record.change else ""
    is_rollback = record.change is not None and record.change.reverts_proxy
    with cluster_api(clients, record) as api:
        proxy = _write_mode(api, record)
        nodes = [node_state(node) for node in api.list_node_summaries()]
        # These Nodes are broken, and held or not managed by wdrip; or they have just joined.
        missed = [node.name for node in nodes if node.proxy_turn != position and not is_rollback]
        if isinstance(proxy, _KubeProxy):
            # When its kubelet returns, a Node gets a new pod, which reads the present configuration.
            for pod in (pod for name in missed for pod in proxy.list_pods(api, name)):
                api.delete_pod(SYSTEM, pod.name)
        was_excluded = _set_exclusion(api, excluded=False)
        for kind in ("DaemonSet", "ConfigMap"):
            OwnObjectsApi.sharing(api).delete(proxy_objects.identify(kind))
        # Without its exclusion, the DaemonSet restarts its pods once more, in the same mode.
        problem = await_rollout(clients, record, api, "DaemonSet", PROXY) if was_excluded else ""
        # The marks go last: without them, a retry would give every Node another turn.
        for node in nodes:
            if node.proxy_turn:
                _mark(api, node.name, None, on_copy=False)
    if isinstance(proxy, str):
        return [f"kube-proxy's mode was left as it is, because {proxy}"]
    machines = machines_in_service(clients.ecs(record.provider), record)
    managed = {machine.node_name for machine in machines}
    unclean = [
        node.name for node in nodes if node.name in missed or (node.proxy_turn and node.name not in managed)
    ]
    notes = [f"kube-proxy runs in the mode {proxy.mode}", *filter(None, [problem])]
    if unclean:
        notes.append(f"another mode's rules may be left on {abbreviate_list(unclean)} until a reboot")
    return notes
