"""The stack's rows beside the steps: fresh at the end, and without times that ROS does not know."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from starters.view.progress import StackResources, elapsed
from tests.world.cloud import MemoryCloud
from wdrip.clients import ros
from wdrip.clients.ros import StackResource

MADE = datetime(2026, 12, 18, 17, 0, tzinfo=UTC)
CHANGED = MADE + timedelta(minutes=8)


def test_final_rows_of_a_delete_are_fetched_again(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    statuses = ["CREATE_COMPLETE", "DELETE_IN_PROGRESS", "DELETE_COMPLETE"]

    def resources(_: str) -> list[StackResource]:
        return [StackResource("Vpc", "ALIYUN::ECS::VPC", statuses.pop(0), "", MADE, CHANGED)]

    client = SimpleNamespace(stack=lambda _: None, resources=resources)
    monkeypatch.setattr(ros, "RosClient", lambda _: client)
    shown = StackResources(MemoryCloud(tmp_path).provider("alibaba.test"))
    now = CHANGED + timedelta(seconds=3)
    (first,) = shown("stack-1", False)
    assert (first.status, elapsed(first, now)) == ("CREATE_COMPLETE", "480s")
    # Calls to the cloud are rate limited.
    assert shown("stack-1", False) == [first]
    (deleting,) = shown("stack-1", True)
    assert (deleting.status, elapsed(deleting, now)) == ("DELETE_IN_PROGRESS", "3s")
    (deleted,) = shown("stack-1", True)
    assert (deleted.status, elapsed(deleted, now)) == ("DELETE_COMPLETE", "")
