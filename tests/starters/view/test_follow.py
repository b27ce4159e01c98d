"""What `wdrip watch -o json` prints for programs."""

import json
from datetime import UTC, datetime, timedelta
from io import StringIO

from starters.view.follow import Documents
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
