"""The child workflow that starts a cluster's first master."""

from dataclasses import replace

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.create.first_master import Bootstrap, Machines
    from activities.create.infrastructure import Infrastructure
    from activities.tasks import BackendsTask, HandoverTask, InitTask, MachineTask, NodeTask, StartedMachine
    from wdrip.models.cluster.record import MachineRecord
from workflows.common.child_progress import ReportingTracker
from workflows.common.run_activity import run_activity, run_parallel
from workflows.create import steps


@workflow.defn(name="BootstrapFirstMaster")
class BootstrapFirstMaster:
    """Starts a machine and turns it into a one-node cluster. If this fails, the parent rolls it back."""

    @workflow.init
    def __init__(self, task: MachineTask) -> None:
        self._task = task
        self._record = task.record
        self._tracker = ReportingTracker(steps.list_first_master_steps(task.record.config))

    @workflow.run
    async def run(self, task: MachineTask) -> MachineRecord:  # noqa: ARG002 - `__init__` has it
        """Return the machine once its API server is running."""
        async with self._tracker.reporting():
            machine = await self._start_machine()
            node = NodeTask(record=self._record, machine=machine)
            # The load balancer has its own health check, so the machine can be added before it is ready.
            await run_parallel(
                self._add_to_load_balancer(machine.instance_id), self._start_control_plane(node)
            )
            return machine

    async def _start_machine(self) -> MachineRecord:
        deadline = steps.MACHINE.deadline
        async with self._tracker.step(steps.MACHINE):
            summary = f"Start a {self._record.config.iaas.instance} for the first master"
            instance_id = await run_activity(Machines.start_first_master, self._task, summary, deadline)
            started = StartedMachine(record=self._record, instance_id=instance_id)
            summary = f"Wait until {instance_id} is running and its Cloud Assistant responds"
            return await run_activity(Machines.await_machine, started, summary, deadline)

    async def _add_to_load_balancer(self, instance_id: str) -> None:
        task = BackendsTask(
            record=self._record, stack_id=self._task.outputs.stack_id, instance_ids=[instance_id]
        )
        summary = f"Add {instance_id} to the load balancer"
        await self._tracker.run(steps.ENDPOINT, Infrastructure.set_backends, task, summary)

    async def _start_control_plane(self, node: NodeTask) -> None:
        run, instance_id = self._tracker.run, node.machine.instance_id
        summary = f"Install {self._record.package} on {instance_id}"
        await run_parallel(
            run(steps.PACKAGE, Bootstrap.install_package, node, summary), self._send_secrets(node)
        )
        # These two steps also run the user's set-up.
        etcd, control_plane = (
            replace(step, deadline=step.deadline + node.record.config.node_setup.extra_time)
            for step in (steps.ETCD, steps.CONTROL_PLANE)
        )
        await run(etcd, Bootstrap.start_first_etcd, node, f"Start etcd on {instance_id}")
        init = InitTask(record=node.record, machine=node.machine, outputs=self._task.outputs)
        await run(control_plane, Bootstrap.init_control_plane, init, f"kubeadm init on {instance_id}")
        if node.record.config.network.is_ours:
            summary = f"Configure the pod network on {instance_id}"
            await run(steps.POD_NETWORK, Bootstrap.configure_pod_network, node, summary)

    async def _send_secrets(self, node: NodeTask) -> None:
        summary = f"Generate a key on {node.machine.instance_id} and read its certificate"
        certificate = await self._tracker.run(steps.IDENTITY, Bootstrap.prepare_identity, node, summary)
        task = HandoverTask(record=node.record, machine=node.machine, certificate=certificate)
        summary = f"Send the secrets to {node.machine.instance_id}, encrypted with its key"
        await self._tracker.run(steps.HANDOVER, Bootstrap.hand_over_secrets, task, summary)
