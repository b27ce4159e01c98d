"""Parsing of workflow responses. The Temporal worker may run another version of wdrip than the client."""

from typing import TypeVar

from pydantic import BaseModel, ValidationError

from wdrip.errors import PermanentError

_Answer = TypeVar("_Answer", bound=BaseModel)


def read_answer(model: type[_Answer], content: bytes) -> _Answer:
    """Parse a response. Raises PermanentError, with the remedy, if it is invalid."""
    try:
        return model.model_validate_json(content)
    except ValidationError as error:
        first = error.errors(include_url=False, include_input=False, include_context=False)[0]
    field = ".".join(str(part) for part in first["loc"])
    raise PermanentError(
        f"cannot parse the worker's response ({field}: {first['msg']}); use the `wdrip` command of the "
        "worker's version, which `wdrip rollout status` shows"
    )
