"""Base classes for the state that a cluster's workflow carries, and for its memory."""

from typing import Any

from pydantic import BaseModel, ConfigDict, SerializerFunctionWrapHandler, model_serializer


class WorkflowState(BaseModel):
    """A part of that state. Unknown fields are ignored when it is read."""

    model_config = ConfigDict(extra="ignore", frozen=True)


class Compact(WorkflowState):
    """A part that is written often or in large numbers, and so without the fields that have their default.

    Changing a default therefore needs a migration. Do not use it for a member of a tagged union, or for what
    users see as JSON.
    """

    @model_serializer(mode="wrap")
    def _omit_defaults(self, dump: SerializerFunctionWrapHandler) -> Any:
        fields = type(self).model_fields
        return {key: value for key, value in dump(self).items() if getattr(self, key) != fields[key].default}
