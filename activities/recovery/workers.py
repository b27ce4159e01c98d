"""Restarts the services on a recovered cluster's worker nodes, and waits for their Nodes."""

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial

from temporalio import activity

from activities.api.admission import would_refuse_pods
from activities.api.session import cluster_api
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support import clock
from activities.support.clients import ActivityGroup
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.objects.nodes import lease_renewal
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.nodes.launcher import NodeOperation
from wdrip.nodes.operations import restart_services
from wdrip.nodes.recovery_operations import restart_watchers
from wdrip.planning.create.addons import DNS, PROXY

_MAX_PARALLEL = 20

_MAX_LISTED = 10
"""How many failed worker nodes are named. The result is stored in the workflow's history."""

_PROXY_LABEL = f"k8s-app={PROXY}"
_RESTARTED = "kubectl.kubernetes.io/restartedAt"


class RecoveryWorkers(ActivityGroup):
    @stage_activity
    def restart_worker_services(self, task: StageCall) -> tuple[str, ...]:
        """Restart kubelet and kube-proxy on the worker nodes, and CoreDNS. Return the first few failures.

        These components have seen later etcd revisions than the backup's, so their watches would get no
        events until etcd reaches those again. A restarted kubelet also registers its Node if the backup lacks
        it. A node on which the restart fails is left to healing.
        """
        running = [worker for worker in self._list_workers(task) if worker.status == "Running"]
        # Restart first: this also connects the workers' pods, including webhooks, to the new master.
        failures = self._run_on(task, running, restart_services())
        if not self._replace_pods(task):
            # The pods cannot be recreated, so restart their containers on the machines instead.
            reached = [worker for worker in running if worker.instance_id not in failures]
            # CoreDNS needs no restart if the restore raised etcd's revision: it then lists again by itself.
            components = (PROXY,) if _bumps_revision(task.record) else (PROXY, DNS)
            failures |= self._run_on(task, reached, restart_watchers(components))
        problems = tuple(f"{instance_id}: {error_text}" for instance_id, error_text in failures.items())
        more = len(problems) - _MAX_LISTED
        return (*problems[:_MAX_LISTED], f"and {more} more") if more > 0 else problems

    def _replace_pods(self, task: StageCall) -> bool:
        """Replace the pods of kube-proxy and CoreDNS. Return False if admission prevents it."""
        with cluster_api(self._clients, task.record) as api:
            if would_refuse_pods(api, PROXY):
                return False
            try:
                # If the restore raised etcd's revision, CoreDNS renews its watches without a restart.
                if not _bumps_revision(task.record):
                    _restart_dns(api)
                # Spare kube-proxy on the new master: CoreDNS waits ten seconds if it starts without it.
                spared_node = task.machine.node_name if task.machine else ""
                api.delete_pods(SYSTEM, _PROXY_LABEL, spared_node)
            except WdripError as error:
                if not extract_refusal(error):
                    raise
                return False
        return True

    @stage_activity
    def await_workers(self, task: StageCall) -> str:
        """Wait until every running worker node is Ready. Return a message if some are not by the deadline.

        A restored Node's status is as old as the backup, so its kubelet must also have renewed its lease.
        """
        expected = {worker.node_name for worker in self._list_workers(task) if worker.status == "Running"}
        since = activity.info().scheduled_time
        first_read: dict[str, datetime | None] = {}

        def was_renewed(name: str, renewed: datetime | None) -> bool:
            # If a machine's clock is wrong, only a change of its lease shows that its kubelet runs.
            has_changed = first_read.setdefault(name, renewed) != renewed
            return renewed is not None and (has_changed or since < renewed <= clock.now())

        def list_reconnected() -> set[str]:
            ready = {node.name for node in api.nodes() if node.is_ready}
            leases = {lease["metadata"]["name"]: lease_renewal(lease) for lease in api.list_node_leases()}
            return {name for name in ready if was_renewed(name, leases.get(name))}

        def check_ready() -> bool | Pending:
            try:
                late = expected - list_reconnected()
            except TemporaryError as error:
                return Pending.after(error)
            return Pending(seen=f"not back: {abbreviate_list(sorted(late))}") if late else True

        with cluster_api(self._clients, task.record) as api:
            try:
                wait_for("the workers to be Ready", check_ready, "healing will handle these workers")
            except PermanentError as error:
                return str(error)
        return ""

    def _list_workers(self, task: StageCall) -> list[MachineState]:
        machines = machines_in_service(self._clients.ecs(task.record.provider), task.record)
        return [machine for machine in machines if machine.role == names.ROLE_WORKER]

    def _run_on(
        self, task: StageCall, workers: Sequence[MachineState], operation: NodeOperation
    ) -> dict[str, str]:
        """Run the operation on the worker nodes in parallel. Return the errors by instance id."""
        ecs = self._clients.ecs(task.record.provider)

        def run(instance_id: str) -> tuple[str, str]:
            # An unresponsive machine must not delay the other workers or the new masters.
            # `start_within` counts from when the activity was scheduled, so add the time since then.
            within = datetime.now(UTC) - activity.info().scheduled_time + DELIVERY_TIMEOUT
            try:
                run_operation(ecs, instance_id, operation, start_within=within)
            except WdripError as error:
                return instance_id, str(error)
            return instance_id, ""

        results = run_parallel([partial(run, worker.instance_id) for worker in workers], _MAX_PARALLEL)
        return {instance_id: error_text for instance_id, error_text in results if error_text}


def _restart_dns(api: ClusterApi) -> None:
    """Restart CoreDNS one pod at a time, as `kubectl rollout restart` does."""
    deployment = api.system_object("deployments", DNS)
    if deployment is not None:
        metadata = {"annotations": {_RESTARTED: activity.info().scheduled_time.isoformat()}}
        api.change_system_object("deployments", deployment, {"spec": {"template": {"metadata": metadata}}})


def _bumps_revision(record: ClusterRecord) -> bool:
    """True for etcd 3.6 or later, where a restore (`--bump-revision`) makes watching clients list again."""
    return minor((record.actual or record.asked).etcd) >= (3, 6)
