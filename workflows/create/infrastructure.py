"""Child workflow: all infrastructure of a cluster except its machines, as one ROS stack."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.create.infrastructure import Infrastructure
    from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs
from workflows.common.child_progress import ReportingTracker
from workflows.common.run_activity import run_activity
from workflows.create import steps as plans


@workflow.defn(name="CreateInfrastructure")
class CreateInfrastructure:
    """Creates the stack and waits until it is complete. Undoing it is the parent's business."""

    @workflow.init
    def __init__(self, record: ClusterRecord) -> None:  # noqa: ARG002 - the SDK wants it as `run`
        self._tracker = ReportingTracker(plans.INFRASTRUCTURE_STEPS)

    @workflow.run
    async def run(self, record: ClusterRecord) -> InfrastructureOutputs:
        """The outputs of the complete stack for the later steps."""
        async with self._tracker.reporting(), self._tracker.step(plans.STACK):
            stack_id = await run_activity(
                Infrastructure.create_stack,
                record,
                summary=f"Create ROS stack {record.name}",
                deadline=plans.STACK.deadline,
            )
            self._tracker.progress.stack_id = stack_id
            return await run_activity(
                Infrastructure.await_stack,
                record.model_copy(update={"stack_id": stack_id}),
                summary=f"Wait until stack {record.name} is complete",
                deadline=plans.STACK.deadline,
            )
