"""The child workflow that creates all of a cluster's infrastructure except machines, as one ROS stack."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.create.infrastructure import Infrastructure
    from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs
from workflows.common.child_progress import ReportingTracker
from workflows.common.run_activity import run_activity
from workflows.create.steps import STACK


@workflow.defn(name="CreateInfrastructure")
class CreateInfrastructure:
    """Creates the stack and waits until it is complete. If this fails, the parent rolls it back."""

    @workflow.init
    def __init__(self, record: ClusterRecord) -> None:  # noqa: ARG002 - the SDK requires the signature of `run`
        self._tracker = ReportingTracker((STACK,))

    @workflow.run
    async def run(self, record: ClusterRecord) -> InfrastructureOutputs:
        async with self._tracker.reporting(), self._tracker.step(STACK):
            summary = f"Create ROS stack {record.name}"
            stack_id = await run_activity(Infrastructure.create_stack, record, summary, STACK.deadline)
            self._tracker.progress.stack_id = stack_id
            record = record.model_copy(update={"stack_id": stack_id})
            summary = f"Wait until stack {record.name} is complete"
            return await run_activity(Infrastructure.await_stack, record, summary, STACK.deadline)
