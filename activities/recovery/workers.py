"""The workers of a recovered cluster: restarted, and awaited."""

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial

from temporalio import activity

from activities.api.admission import would_refuse_pods
from activities.api.session import cluster_api
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.objects import lease_renewal
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.nodes.operations import NodeOperation, restart_services
from wdrip.nodes.recovery_operations import restart_watchers
from wdrip.planning.create.addons import DNS, PROXY

_AT_ONCE = 20

_SHOWN = 10
"""Workers that are named: what is returned stays in the workflow's history."""

_PROXY_LABEL = f"k8s-app={PROXY}"
_RESTARTED = "kubectl.kubernetes.io/restartedAt"


class RecoveryWorkers:
    """Restarts services that have seen a later state than the restored one, and waits for the Nodes."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    @stage_activity
    def renew_workers(self, task: StageCall) -> tuple[str, ...]:
        """Restart what has seen a later state: a watch from before would wait in silence until the restored
        revisions pass what it has seen. These are kubelet and kube-proxy on the workers, and CoreDNS. A
        kubelet whose Node is not in the backup registers again.

        Returns the reasons for the first few workers where that failed; healing continues there.
        """
        running = [worker for worker in self._workers(task) if worker.status == "Running"]
        # First, since it also connects the workers' pods to the new master, and webhooks with them.
        failures = self._run_on(task, running, restart_services())
        if not self._replace_pods(task):
            reached = [worker for worker in running if worker.instance_id not in failures]
            programs = (PROXY,) if _raises_revisions(task.record) else (PROXY, DNS)
            failures |= self._run_on(task, reached, restart_watchers(programs))
        problems = tuple(f"{instance_id}: {why}" for instance_id, why in failures.items())
        more = len(problems) - _SHOWN
        return (*problems[:_SHOWN], f"{more} more workers") if more > 0 else problems

    def _replace_pods(self, task: StageCall) -> bool:
        """Replace the pods of kube-proxy and CoreDNS; False if admission refuses that or the new pods."""
        with cluster_api(self._clients, task.record) as api:
            if would_refuse_pods(api, PROXY):
                return False
            try:
                if not _raises_revisions(task.record):
                    _restart_dns(api)
                # The new master's is new. CoreDNS waits for ten seconds if it starts without it.
                api.delete_pods(SYSTEM, _PROXY_LABEL, task.machine.node_name if task.machine else "")
            except WdripError as error:
                if not extract_refusal(error):
                    raise
                return False
        return True

    @stage_activity
    def await_workers(self, task: StageCall) -> str:
        """Wait until every running worker is Ready; at the deadline those that are not, in words.

        The restored cluster's state of a Node dates from the backup: a worker is back once its kubelet has
        renewed its lease since.
        """
        wanted = {each.node_name for each in self._workers(task) if each.status == "Running"}
        since = activity.info().scheduled_time

        def back() -> set[str]:
            ready = {each.name for each in api.nodes() if each.is_ready}
            leases = {each["metadata"]["name"]: lease_renewal(each) for each in api.list_node_leases()}
            return {name for name in ready if (renewed := leases.get(name)) is not None and renewed > since}

        def ready() -> bool | Pending:
            try:
                late = wanted - back()
            except TemporaryError as error:
                return Pending(seen=str(error))
            return not late or Pending(seen=f"not back: {abbreviate_list(sorted(late))}")

        with cluster_api(self._clients, task.record) as api:
            try:
                wait_for("the workers to be Ready", ready, "healing continues with them")
            except PermanentError as error:
                return str(error)
        return ""

    def _workers(self, task: StageCall) -> list[MachineState]:
        machines = machines_in_service(self._clients.ecs(task.record.provider), task.record)
        return [each for each in machines if each.role == names.ROLE_WORKER]

    def _run_on(
        self, task: StageCall, workers: Sequence[MachineState], operation: NodeOperation
    ) -> dict[str, str]:
        """Why the operation failed, by instance id."""
        ecs = self._clients.ecs(task.record.provider)

        def run(instance_id: str) -> tuple[str, str]:
            # One that starts no command must not hold up kube-proxy on the others, nor the new masters.
            within = datetime.now(UTC) - activity.info().scheduled_time + DELIVERY_TIMEOUT
            try:
                run_operation(ecs, instance_id, operation, start_within=within)
            except WdripError as error:
                return instance_id, str(error)
            return instance_id, ""

        results = run_parallel([partial(run, worker.instance_id) for worker in workers], _AT_ONCE)
        return {instance_id: why for instance_id, why in results if why}


def _restart_dns(api: ClusterApi) -> None:
    """One pod after the other, as `kubectl rollout restart` does."""
    found = api.system_object("deployments", DNS)
    if found is not None:
        metadata = {"annotations": {_RESTARTED: activity.info().scheduled_time.isoformat()}}
        api.change_system_object("deployments", found, {"spec": {"template": {"metadata": metadata}}})


def _raises_revisions(record: ClusterRecord) -> bool:
    """Whether a restored etcd refuses watches from before, so that whoever has one lists again: from 3.6 on
    (`etcdutl snapshot restore --bump-revision`)."""
    return minor((record.actual or record.asked).etcd) >= (3, 6)
