"""Reads what the Web UI shows of a workflow."""

from temporalio.common import SearchAttributeKey

from tests.world.stage import Stage
from wdrip import names


async def attributes(stage: Stage) -> dict[str, str | None]:
    """The workflow's search attributes."""
    found = (await stage.handle.describe()).typed_search_attributes
    return {name: found.get(SearchAttributeKey.for_keyword(name)) for name in names.SEARCH_ATTRIBUTES}


async def current_details(stage: Stage) -> str:
    """What the Web UI shows as the workflow's current details."""
    metadata = await stage.handle.query("__temporal_workflow_metadata")
    return str(metadata.current_details)
