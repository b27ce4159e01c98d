"""The private parts of Temporal's SDK that wdrip uses. After an upgrade, a failure names what to adapt."""

from dataclasses import fields

from temporalio import activity, workflow

from workflows.cluster.workflow import Cluster


def test_the_sdk_marks_an_activity_with_the_attribute_that_the_worker_looks_for():
    @activity.defn
    def example() -> None: ...

    assert hasattr(example, "__temporal_activity_definition"), "adapt `activities` in worker.py"


def test_the_sdk_describes_a_workflow_with_the_fields_that_the_api_schema_reads():
    offered = {field.name for field in fields(workflow._Definition.from_class(Cluster))}
    needed = {"name", "cls", "arg_types", "ret_type", "updates", "queries", "signals"}
    assert needed <= offered, "adapt starters/client/api_schema.py"
