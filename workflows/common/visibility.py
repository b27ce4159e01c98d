"""What the small backup workflows show in the Web UI."""

from temporalio import workflow
from temporalio.common import SearchAttributeKey

with workflow.unsafe.imports_passed_through():
    from wdrip import names
    from wdrip.models.backup.requests import BackupRequest
    from wdrip.models.cluster.reference import ClusterRef


def show_details(request: BackupRequest, operation: str, words: str) -> None:
    """Show the workflow's state. operation: its value of the search attribute `WdripOperation`."""
    workflow.set_current_details(words)
    # Each change is a write to Temporal's index of workflows.
    if workflow.info().typed_search_attributes.get(_attribute(names.SEARCH_OPERATION)) == operation:
        return
    workflow.upsert_search_attributes(
        [
            _attribute(names.SEARCH_CLUSTER).value_set(request.cluster),
            _attribute(names.SEARCH_OPERATION).value_set(operation),
        ]
    )


def show_region(cluster: ClusterRef) -> None:
    """Show the cluster's region."""
    workflow.upsert_search_attributes([_attribute(names.SEARCH_REGION).value_set(cluster.region)])


def _attribute(name: str) -> "SearchAttributeKey[str]":
    return SearchAttributeKey.for_keyword(name)
