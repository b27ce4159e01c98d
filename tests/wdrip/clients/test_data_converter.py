"""Commands and workers of different versions."""

from datetime import timedelta
from pathlib import Path

import pytest
from temporalio import workflow
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from starters.client.cluster import query_offer, query_progress, request_approve, request_withdraw
from tests.temporal_server import temporal_server
from tests.wdrip.clients.temporal_config import config
from tests.workflows.states import NOW, newer, state
from wdrip import names
from wdrip.clients.temporal.connection import connect, connect_service
from wdrip.clients.temporal.workflow_service import query_workflow
from wdrip.errors import PermanentError
from wdrip.models.base.answer import read_answer
from wdrip.models.cluster.operation import Operations
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.requests import Accepted
from wdrip.models.recovery.plan import ApproveRequest, OfferResponse, WithdrawRequest


@workflow.defn(name="Cluster", sandboxed=False)
class NewerCluster:
    """Answers as a version does in which every model has one more field."""

    @workflow.run
    async def run(self) -> None:
        await workflow.wait_condition(lambda: False)

    @workflow.query
    def progress(self) -> object:
        return newer(state().progress)

    @workflow.query
    def offer(self) -> object:
        return newer(OfferResponse())

    @workflow.update
    async def withdraw(self, request: WithdrawRequest) -> object:
        return newer(Accepted(cluster="c1", operation="recover"))


class OlderApproval(ClusterRef):
    """What 0.3.0 knows of a consent."""

    restores: str
    approved_by: str = ""


@workflow.defn(name="Cluster", sandboxed=False)
class OlderCluster:
    """Knows fewer requests, and fewer fields of them."""

    @workflow.run
    async def run(self) -> None:
        await workflow.wait_condition(lambda: False)

    @workflow.update
    async def approve(self, request: OlderApproval) -> None:
        """Never reached."""


async def test_request_that_an_older_worker_does_not_know_is_rejected_with_the_remedy() -> None:
    async with temporal_server() as environment:
        client = environment.client
        runner = UnsandboxedWorkflowRunner()
        async with Worker(client, task_queue="older", workflows=[OlderCluster], workflow_runner=runner):
            await client.start_workflow("Cluster", id="c1", task_queue="older")
            with pytest.raises(PermanentError, match="another version"):
                await request_approve(client, "c1", ApproveRequest(restores="20211002-1024", offered=NOW))
            with pytest.raises(PermanentError, match="another version"):
                await request_withdraw(client, "c1", WithdrawRequest())


async def test_answers_of_a_newer_worker_are_read_without_its_new_fields(tmp_path: Path) -> None:
    async with temporal_server() as environment:
        address = environment.client.service_client.config.target_host
        where = config(tmp_path, {"address": address})
        client = await connect(where)
        runner = UnsandboxedWorkflowRunner()
        async with Worker(
            environment.client, task_queue="newer", workflows=[NewerCluster], workflow_runner=runner
        ):
            await client.start_workflow("Cluster", id="c1", task_queue="newer")
            assert await query_progress(client, "c1") == state().progress
            assert await query_offer(client, "c1") == OfferResponse()
            assert (await request_withdraw(client, "c1", WithdrawRequest())).operation == "recover"
            service = await connect_service(where)
            found = await query_workflow(service, "c1", names.QUERY_PROGRESS, Progress, timedelta(seconds=10))
            assert found == state().progress


def test_answer_that_is_not_understood_names_the_remedy() -> None:
    answer = Operations(operations=state().reconcile.operations).model_dump_json()
    with pytest.raises(PermanentError, match=r"operations\.0\.outcome: .*`wdrip rollout status`"):
        read_answer(Operations, answer.replace('"done"', '"levitated"').encode())
