"""The workers of a recovered cluster: restarted, and awaited."""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial

from temporalio import activity

from activities.machine.lookup import machines_in_service
from activities.machine.run_command import DELIVERY, run_operation
from activities.recovery.addons import PROXY_LABEL
from activities.support.clients import Clients
from activities.support.cluster_api import cluster_api
from activities.support.parallel import side_by_side
from activities.support.stage_activity import StageCall, stage_activity
from activities.support.waiting import Look, wait_for
from wdrip import names
from wdrip.clients.cluster_objects import lease_renewal
from wdrip.clients.kubernetes import SYSTEM
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.cluster import ClusterRecord
from wdrip.models.observation import MachineState
from wdrip.models.text import some
from wdrip.models.version import minor
from wdrip.nodes.operations import restart_services
from wdrip.planning.create.addons import DNS

_AT_ONCE = 20

_SHOWN = 10
"""Workers that are named: what is returned stays in the workflow's history."""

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
        self._renew_dns(task)
        calls: list[Callable[[], str]] = [
            partial(self._renewed, task, each) for each in self._workers(task) if each.status == "Running"
        ]
        problems = tuple(each for each in side_by_side(calls, _AT_ONCE) if each)
        with cluster_api(self._clients, task.record) as api:
            api.delete_pods(SYSTEM, PROXY_LABEL)
        more = len(problems) - _SHOWN
        return (*problems[:_SHOWN], f"{more} more workers") if more > 0 else problems

    def _renew_dns(self, task: StageCall) -> None:
        """One pod after the other, as `kubectl rollout restart` does."""
        if _raises_revisions(task.record):
            return
        with cluster_api(self._clients, task.record) as api:
            found = api.system_object("deployments", DNS)
            if found is not None:
                metadata = {"annotations": {_RESTARTED: activity.info().scheduled_time.isoformat()}}
                api.change_system_object("deployments", found, {"spec": {"template": {"metadata": metadata}}})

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

        def ready() -> bool | Look:
            try:
                late = wanted - back()
            except TemporaryError as error:
                return Look(seen=str(error))
            return not late or Look(seen=f"not back: {some(sorted(late))}")

        with cluster_api(self._clients, task.record) as api:
            try:
                wait_for("the workers to be Ready", ready, "healing continues with them")
            except PermanentError as error:
                return str(error)
        return ""

    def _workers(self, task: StageCall) -> list[MachineState]:
        machines = machines_in_service(self._clients.ecs(task.record.provider), task.record)
        return [each for each in machines if each.role == names.ROLE_WORKER]

    def _renewed(self, task: StageCall, worker: MachineState) -> str:
        ecs = self._clients.ecs(task.record.provider)
        # One that starts no command must not hold up kube-proxy on the others, nor the new masters.
        within = datetime.now(UTC) - activity.info().scheduled_time + DELIVERY
        try:
            run_operation(ecs, worker.instance_id, restart_services(), taken_up_within=within)
        except WdripError as error:
            return f"{worker.instance_id}: {error}"
        return ""


def _raises_revisions(record: ClusterRecord) -> bool:
    """Whether a restored etcd refuses watches from before, so that whoever has one lists again: from 3.6 on
    (`etcdutl snapshot restore --bump-revision`)."""
    return minor((record.actual or record.asked).etcd) >= (3, 6)
