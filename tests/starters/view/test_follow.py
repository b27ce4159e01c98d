"""What `wdrip watch` prints into files and pipes."""

import json
from datetime import UTC, datetime, timedelta
from io import StringIO

from starters.view.follow import Documents, ProgressLines
from starters.view.progress import Row, step_rows
from wdrip.models.cluster.progress import Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase

NOW = datetime(2026, 1, 2, tzinfo=UTC)


def test_document_is_printed_for_each_change() -> None:
    stream = StringIO()
    documents = Documents("c1", stream)
    machine = Row("ALIYUN::ECS::VPC", "vpc", "CREATE_COMPLETE", "done")
    running = Progress(
        phase=Phase.CREATING, steps=[Step(name="s", title="Start it", status=StepStatus.RUNNING, started=NOW)]
    )
    over = Progress(operation="keep", phase=Phase.RUNNING, settled=NOW)
    for progress in (running, running, over, over.model_copy(update={"settled": NOW + timedelta(minutes=5)})):
        documents.show(progress, [machine, *step_rows(progress)])
    first, last = map(json.loads, stream.getvalue().splitlines())
    assert (first["kind"], first["name"], first["phase"], first["settled"]) == (
        "ClusterProgress",
        "c1",
        "Creating",
        False,
    )
    (step,), (resource,) = first["steps"], first["resources"]
    assert (step["name"], step["state"], step["started"]) == ("Start it", "running", "2026-01-02T00:00:00Z")
    assert (resource["kind"], resource["status"]) == ("ALIYUN::ECS::VPC", "CREATE_COMPLETE")
    assert (last["phase"], last["settled"], last["steps"]) == ("Running", True, [])


def _printed(*moments: tuple[int, Progress]) -> list[str]:
    stream = StringIO()
    display = ProgressLines(stream)
    for seconds, progress in moments:
        display.show(progress, step_rows(progress), NOW + timedelta(seconds=seconds))
    return stream.getvalue().splitlines()


def test_a_create_prints_a_step_when_it_ends_and_its_wait_only_once_it_is_slow() -> None:
    step = Step(name="etcd", title="Start etcd", status=StepStatus.RUNNING, started=NOW)
    running = Progress(
        steps=[step],
        waiting_for="etcd to be healthy",
        waiting_since=NOW,
        waiting_until=NOW + timedelta(minutes=10),
        then="the create fails",
    )
    done = Progress(steps=[step.model_copy(update={"status": StepStatus.DONE})])
    assert _printed((0, running), (29, running)) == []
    wait, ended = _printed((0, running), (120, running), (200, running), (201, done), (202, done))
    assert wait == "… Waiting for etcd to be healthy (2 min, timeout 10 min)"
    assert "】(Start etcd) [Done, 1/1]" in ended


def test_a_wait_is_printed_if_its_text_keeps_changing_or_it_needs_the_user() -> None:
    def counting(seconds: int) -> tuple[int, Progress]:
        return seconds, Progress(
            waiting_for=f"{seconds} pods", waiting_since=NOW + timedelta(seconds=seconds)
        )

    (line,) = _printed(*map(counting, range(0, 60, 10)))
    assert line.startswith("… Waiting: 30 pods")
    assert _printed((0, Progress(waiting_for="approval", waiting_since=NOW, condition="ApprovalNeeded")))
