"""Workflow histories of a release replay on today's code, as they must after `wdrip rollout rescue`."""

import json
import lzma

import pytest
from temporalio.client import WorkflowHistory
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import Replayer, UnsandboxedWorkflowRunner

from tests.contract.releases import HISTORIES, releases_with
from worker import WORKFLOWS


@pytest.mark.parametrize("release", releases_with(HISTORIES), ids=lambda folder: folder.name)
async def test_the_histories_of_a_release_replay(release):
    recorded = json.loads(lzma.decompress((release / HISTORIES).read_bytes()))
    replayer = Replayer(
        workflows=WORKFLOWS,
        data_converter=pydantic_data_converter,
        workflow_runner=UnsandboxedWorkflowRunner(),
    )

    async def histories():
        for name, history in recorded.items():
            yield WorkflowHistory.from_json(name, history)

    results = await replayer.replay_workflows(histories(), raise_on_replay_failure=False)

    assert len(recorded) >= 8
    assert not results.replay_failures, [str(error)[:500] for error in results.replay_failures.values()]
