"""Switches the load balancer to the recovered control plane, and adapts restored pools to the target."""

from activities.api.admission import fail_on_refusal
from activities.api.session import cluster_api
from activities.recovery.last_recovery import forget_recovery, remember_recovery
from activities.recovery.offers import read_backup_record
from activities.recovery.old_machines import list_previous_masters
from activities.runtime.stage_activity import StageCall, stage_activity
from activities.support.clients import ActivityGroup
from activities.support.load_balancer import update_backends
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.planning.recovery.plan import plan_pool_rebinding


class RecoveryEndpoint(ActivityGroup):
    @stage_activity
    def switch_endpoint(self, task: StageCall) -> None:
        """Make the new master the only backend, wait until it serves its Node, and tag it as a master."""
        record, machine = task.record, task.node.machine
        ecs = self._clients.ecs(record.provider)
        ros = self._clients.ros(record.provider)
        update_backends(ros, record, [machine.instance_id], f"recovery/{task.attempt_id}")
        name = machine.node_name

        def check_served() -> bool | Pending:
            try:
                node = api.node(name)
            except TemporaryError as error:
                # The load balancer may not know yet which backends are healthy.
                return Pending.after(error)
            # Do not require Ready: that was checked before, and admission may now reject the kubelet.
            return node is not None or Pending(seen="no such Node")

        with cluster_api(self._clients, record) as api:
            wait_for(
                f"node {name} through the load balancer", check_served, "check the stack's load balancer"
            )
        ecs.tag_instances([machine.instance_id], {names.TAG_ROLE: names.ROLE_MASTER})
        remember_recovery(self._clients.bucket(record.provider), task)

    @stage_activity
    def switch_back(self, task: StageCall) -> None:
        """Roll back `switch_endpoint`: restore the previous backends, and remove the new master's role."""
        ecs = self._clients.ecs(task.record.provider)
        ecs.tag_instances([task.node.machine.instance_id], {names.TAG_ROLE: names.ROLE_COMING})
        previous = [master.instance_id for master in list_previous_masters(ecs, task)]
        ros = self._clients.ros(task.record.provider)
        update_backends(ros, task.record, previous, f"recovery/{task.attempt_id}/back")
        forget_recovery(self._clients.bucket(task.record.provider), task)

    @stage_activity
    def bind_pools(self, task: StageCall) -> tuple[str, ...]:
        """Remove the source's cloud settings from the restored NodePools. Return the changed pools' names."""
        source = read_backup_record(self._clients, task.record.provider, task.backup)
        changed = []
        with fail_on_refusal(), cluster_api(self._clients, task.record) as api:
            for pool in api.node_pools():
                name = pool["metadata"]["name"]
                changes = plan_pool_rebinding(pool["spec"], source, task.record)
                if changes:
                    api.change_node_pool(name, {"spec": {"infra": changes}})
                    changed.append(name)
        return tuple(changed)
