"""Parses a user's YAML into a model, and reports each problem in one line."""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, TypeVar, get_args

import yaml
from pydantic import (
    BaseModel,
    ConfigDict,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    ValidationError,
    ValidationInfo,
)
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, ErrorDetails, PydanticCustomError, PydanticKnownError, core_schema

from wdrip.errors import InvalidInput, SeveralInvalid

_FIELD_ERROR = "wdrip_refused"

_NUMBER = ("must be a whole number", "write digits only, without quotes")
_KEYS = ("must have keys below it", "indent its keys as in docs/install.md")
_MESSAGES = {
    "missing": ("is missing", "add it as in docs/install.md"),
    "string_type": ("must be text", "write a string, in quotes if it looks like a number"),
    "int_type": _NUMBER,
    "int_parsing": _NUMBER,
    "int_from_float": _NUMBER,
    "model_type": _KEYS,
    "model_attributes_type": _KEYS,
    "dict_type": _KEYS,
    "list_type": ("must be a list", "write one `- value` line for each item"),
}
"""Problem and remedy by pydantic's type of error."""

Model = TypeVar("Model", bound=BaseModel)


class Document(BaseModel):
    """Part of a file that a user writes. Unknown keys are rejected, and errors never show the input.

    A field whose YAML key is not a snake_case name has that key as its alias, for reading and writing.
    """

    model_config = ConfigDict(
        extra="forbid",
        frozen=True,
        hide_input_in_errors=True,
        validate_by_alias=True,
        validate_by_name=True,
        serialize_by_alias=True,
    )


class StoredDocument(Document):
    """Part of a file that a user writes and that is then stored with the cluster.

    `read_document` rejects unknown keys and values in the user's file. In the stored document, those of a
    newer version are preserved and written back, see `wdrip.models.base.stored`.
    """

    model_config = ConfigDict(extra="allow", json_schema_extra={"additionalProperties": False})


_USER_INPUT = object()
"""Validation context of input that comes directly from a user."""


@dataclass(frozen=True)
class OneOf:
    """Annotation of a string in a StoredDocument: a user may write only one of `values`."""

    values: tuple[str, ...]

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        return core_schema.with_info_after_validator_function(self._check, handler(source))

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        """Return the same schema as for a Literal."""
        choice = {"const": self.values[0]} if len(self.values) == 1 else {"enum": list(self.values)}
        return {**choice, **handler(schema)}

    def _check(self, value: str, info: ValidationInfo) -> str:
        if info.context is _USER_INPUT and value not in self.values:
            *others, last = (repr(allowed) for allowed in self.values)
            expected = f"{', '.join(others)} or {last}" if others else last
            raise PydanticKnownError("literal_error", {"expected": expected})
        return value


class _Loader(yaml.SafeLoader):
    """Rejects duplicate keys with InvalidInput. By default, YAML would use the last one without a warning."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        seen: set[str] = set()
        for key in (key for key, _ in node.value if isinstance(key, yaml.ScalarNode)):
            if key.value in seen:
                problem = f"is a duplicate key, again in line {key.start_mark.line + 1}"
                raise InvalidInput(_format_key(key.value), problem, "remove one of the two")
            seen.add(key.value)
        return super().construct_mapping(node, deep)


def field_error(problem: str, remedy: str, field: str = "") -> PydanticCustomError:
    """Return the error for a validator to raise. `field` names a key below the one being validated."""
    context = {"problem": problem, "remedy": remedy, "field": field}
    return PydanticCustomError(_FIELD_ERROR, "{problem}; {remedy}", context)


def read_yaml(model: type[Model], text: str, what: str) -> Model:
    """Parse `text` into `model`. `what` names the file in messages about the whole file.

    Raises InvalidInput that names the field by its YAML key, or SeveralInvalid for several problems.
    """
    try:
        document = yaml.load(text, _Loader)  # noqa: S506  (a SafeLoader)
    except yaml.YAMLError as error:
        raise InvalidInput(what, f"is not YAML{_describe_position(error)}", "fix the file") from None
    if not isinstance(document, dict):
        raise InvalidInput(what, "has no keys", "write `key: value` lines as in docs/install.md")
    return read_document(model, document)


def read_document(model: type[Model], document: Mapping[str, Any]) -> Model:
    """Like `read_yaml`, for YAML that is already parsed."""
    try:
        return model.model_validate(document, extra="forbid", context=_USER_INPUT)
    except ValidationError as error:
        # Not chained: the original error contains the whole input, which must not reach a log.
        raise _to_invalid_input(error, model) from None


def validate_as_user_input(model: type[BaseModel]) -> Callable[[Any], Any]:
    """Return a BeforeValidator that checks a document in a request as strictly as a user's file, so that a
    misspelled key does not result in a default."""

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        try:
            return read_document(model, value)
        except InvalidInput as error:
            raise ValueError(str(error)) from None

    return read


def _describe_position(error: yaml.YAMLError) -> str:
    mark = getattr(error, "problem_mark", None)
    return f" (line {mark.line + 1}, column {mark.column + 1})" if mark is not None else ""


def _to_invalid_input(error: ValidationError, model: type[BaseModel]) -> InvalidInput:
    """Report all problems, unknown keys first: a misspelled key is often why another one is missing."""
    problems = error.errors(include_url=False, include_input=False)
    unknown = [problem for problem in problems if problem["type"] == "extra_forbidden"]
    others = [problem for problem in problems if problem["type"] != "extra_forbidden"]
    found = [_convert_error(problem, model) for problem in unknown]
    meant = {near for problem in unknown if (near := _find_similar_key(problem, model))}
    found += [
        _convert_error(problem, model)
        for problem in others
        if problem["type"] != "missing" or problem["loc"] not in meant
    ]
    return found[0] if len(found) == 1 else SeveralInvalid(found)


def _find_similar_key(error: ErrorDetails, model: type[BaseModel]) -> tuple[int | str, ...] | None:
    """Return the location of the known key that is most similar to an unknown one, if any."""
    *above, written = error["loc"]
    near = get_close_matches(str(written), _keys_at(model, tuple(above)), n=1)
    return (*above, near[0]) if near else None


def _convert_error(error: ErrorDetails, model: type[BaseModel]) -> InvalidInput:
    field = _format_path(error["loc"])
    context = error.get("ctx", {})
    if error["type"] == _FIELD_ERROR:
        whole = ".".join(part for part in (field, context["field"]) if part)
        return InvalidInput(whole, context["problem"], context["remedy"])
    problem, remedy = _describe_error(error, model)
    return InvalidInput(field, problem, remedy)


def _describe_error(error: ErrorDetails, model: type[BaseModel]) -> tuple[str, str]:
    kind = error["type"]
    if kind == "extra_forbidden":
        known = _keys_at(model, error["loc"][:-1])
        near = get_close_matches(str(error["loc"][-1]), known, n=1)
        return "is unknown", f"did you mean `{near[0]}`?" if near else f"known here: {', '.join(known)}"
    if kind == "literal_error":
        return "has a value that is not supported", f"choose {error['ctx']['expected']}"
    return _MESSAGES.get(kind) or (error["msg"].lower(), "see `wdrip schema` for what is allowed")


def _format_path(location: tuple[int | str, ...]) -> str:
    """Format `("sans", 0)` as `sans[0]`, and `("network", "podcidr")` as `network.podcidr`."""
    path = ""
    for part in location:
        path += f"[{part}]" if isinstance(part, int) else f".{_format_key(part)}"
    return path.lstrip(".")


def _format_key(written: str) -> str:
    """Return the key as written, or as a one-line literal if it has unprintable characters."""
    return written if written.isprintable() else repr(written)


def _keys_at(model: type[BaseModel], location: tuple[int | str, ...]) -> list[str]:
    for part in location:
        if isinstance(part, int):
            continue
        field = next(
            candidate for name, candidate in model.model_fields.items() if part in (name, candidate.alias)
        )
        candidates = (field.annotation, *get_args(field.annotation))
        model = next(
            candidate
            for candidate in candidates
            if isinstance(candidate, type) and issubclass(candidate, BaseModel)
        )
    return [field.alias or name for name, field in model.model_fields.items()]
