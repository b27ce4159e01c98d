"""Answers of workflows, whose worker may be of another version of wdrip than the command that asks."""

from typing import TypeVar

from pydantic import BaseModel, ValidationError

from wdrip.errors import PermanentError

_Answer = TypeVar("_Answer", bound=BaseModel)


def read_answer(model: type[_Answer], content: bytes) -> _Answer:
    """The answer, without fields that this version does not know.

    Raises PermanentError when the rest is not understood.
    """
    try:
        return model.model_validate_json(content, extra="ignore")
    except ValidationError as error:
        first = error.errors(include_url=False, include_input=False, include_context=False)[0]
    field = ".".join(str(part) for part in first["loc"])
    raise PermanentError(
        f"the worker's answer is not understood ({field}: {first['msg']}); use the `wdrip` command of the "
        "worker's version, which `wdrip rollout status` shows"
    )
