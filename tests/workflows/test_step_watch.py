"""The watch of a long step issues the commands that recorded histories have."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster import step_runner


def test_watch_is_started_and_cancelled_if_the_step_ends_in_the_workflow_task_of_the_timer(monkeypatch):
    monkeypatch.setattr(step_runner, "_ends_within", AsyncMock(return_value=False))
    monkeypatch.setattr(step_runner, "_until_either_ends", AsyncMock())
    runner, step = Mock(), Act(step=StepKind.REBOOT, reason="it hangs")
    asyncio.run(step_runner.StepRunner._watch(runner, step, Mock(), SimpleNamespace(ended=True), (), ""))
    runner._start_watch.assert_called_once()
    runner._start_watch.return_value.cancel.assert_called_once()
