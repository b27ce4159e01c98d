"""Commands and workers of different versions."""

from datetime import timedelta
from pathlib import Path
from typing import get_args

import pytest
from pydantic import BaseModel
from pydantic_core import to_json
from temporalio import workflow
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from starters.client.api_schema import find_workflows
from starters.client.cluster import query_offer, query_progress, request_approve, request_withdraw
from tests.contract.write_stored import filled
from tests.temporal_server import temporal_server
from tests.wdrip.clients.temporal_config import config
from tests.wdrip.planning.recovery.plans import PLAN
from tests.workflows.states import NOW, newer, state
from wdrip import names
from wdrip.clients.temporal.connection import connect, connect_service
from wdrip.clients.temporal.workflow_service import query_workflow
from wdrip.errors import PermanentError
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.answer import read_answer
from wdrip.models.cluster.operation import Operations
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.requests import Accepted
from wdrip.models.recovery.plan import ApproveRequest, Offer, OfferResponse, RecoverRequest, WithdrawRequest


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


def find_models(annotation: object) -> set[type[BaseModel]]:
    """Return the models that a value of this type can contain."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        fields = annotation.model_fields.values()
        return {annotation}.union(*(find_models(field.annotation) for field in fields))
    return set().union(*map(find_models, get_args(annotation)))


def test_no_answer_rejects_unknown_fields_but_every_update_does() -> None:
    workflows = find_workflows().values()
    updates = [update for definition in workflows for update in definition.updates.values()]
    queries = [query for definition in workflows for query in definition.queries.values()]
    answers = set().union(*(find_models(call.ret_type) for call in (*workflows, *updates, *queries)))
    # The next test covers the request in an offer.
    assert {model for model in answers if model.model_config.get("extra") == "forbid"} == {RecoverRequest}
    for update in updates:
        request = next(iter(get_args(update.arg_types[0])), update.arg_types[0])
        assert request.model_config["extra"] == "forbid", update.name


def test_offer_of_a_newer_worker_is_read_with_its_point_in_time() -> None:
    point = filled(PointInTime)
    offer = Offer(request=RecoverRequest(source="c0"), plan=PLAN.with_point(point), at=NOW)
    document = offer.model_dump(mode="json")
    document["request"]["of_a_newer_version"] = 1
    assert document["plan"]["backup"]["point"]["revision"] == point.revision
    assert read_answer(Offer, to_json(document)) == offer


def test_answer_that_is_not_understood_names_the_remedy() -> None:
    answer = Operations(operations=state().reconcile.operations).model_dump_json()
    with pytest.raises(PermanentError, match=r"operations\.0\.outcome: .*`wdrip rollout status`"):
        read_answer(Operations, answer.replace('"done"', '"levitated"').encode())
