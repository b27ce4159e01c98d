"""From a person's YAML to a model, or to one clear line about each problem."""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Annotated, Any, TypeVar, get_args

import yaml
from pydantic import (
    BaseModel,
    ConfigDict,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    Strict,
    ValidationError,
    ValidationInfo,
)
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, ErrorDetails, PydanticCustomError, PydanticKnownError, core_schema

from wdrip.errors import InvalidInput, SeveralInvalid

_REFUSED = "wdrip_refused"

_NUMBER = ("must be a whole number", "write digits only, without quotes")
_KEYS = ("must have keys below it", "indent its keys as in the README's file")
_WORDS = {
    "missing": ("is missing", "add it as in the README's file"),
    "string_type": ("must be text", "write a text, in quotes if it looks like a number"),
    "int_type": _NUMBER,
    "int_parsing": _NUMBER,
    "int_from_float": _NUMBER,
    "model_type": _KEYS,
    "model_attributes_type": _KEYS,
    "dict_type": _KEYS,
    "list_type": ("must be a list", "write one `- value` line for each"),
}
"""Problem and remedy by pydantic's type of error."""

Model = TypeVar("Model", bound=BaseModel)


class Document(BaseModel):
    """Part of a file that a person writes: unknown keys are rejected, and errors never show the input.

    Fields whose YAML key is not a Python name in our style have that key as alias, both ways.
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
    """Part of a file that a person writes and that is stored with the cluster afterwards.

    `read_document` rejects unknown keys and values in the person's file. When the stored document is read,
    those of a newer version are kept and written back, see `wdrip.models.base.stored`.
    """

    model_config = ConfigDict(extra="allow", json_schema_extra={"additionalProperties": False})


_PERSON = object()
"""Validation context of what a person has just written."""


@dataclass(frozen=True)
class OneOf:
    """Metadata of a text in a StoredDocument: a person may write only one of `values`."""

    values: tuple[str, ...]

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        """The text's schema, and the check of the choice."""
        return core_schema.with_info_after_validator_function(self._check, handler(source))

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        """As for a Literal."""
        choice = {"const": self.values[0]} if len(self.values) == 1 else {"enum": list(self.values)}
        return {**choice, **handler(schema)}

    def _check(self, value: str, info: ValidationInfo) -> str:
        if info.context is _PERSON and value not in self.values:
            *others, last = (repr(each) for each in self.values)
            expected = f"{', '.join(others)} or {last}" if others else last
            raise PydanticKnownError("literal_error", {"expected": expected})
        return value


class _Loader(yaml.SafeLoader):
    """Rejects duplicate keys, of which YAML would silently take the last."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        """The mapping; raises InvalidInput."""
        seen: set[str] = set()
        for key in (key for key, _ in node.value if isinstance(key, yaml.ScalarNode)):
            if key.value in seen:
                problem = f"is a duplicate key, again in line {key.start_mark.line + 1}"
                raise InvalidInput(_key(key.value), problem, "remove one of the two")
            seen.add(key.value)
        return super().construct_mapping(node, deep)


def field_error(problem: str, remedy: str, field: str = "") -> PydanticCustomError:
    """The error that a validator raises; `field` names a key below the one that is being validated."""
    context = {"problem": problem, "remedy": remedy, "field": field}
    return PydanticCustomError(_REFUSED, "{problem}; {remedy}", context)


def read_yaml(model: type[Model], text: str, what: str) -> Model:
    """Parse `text` into `model`. `what` names the file in messages about the whole of it.

    Raises InvalidInput that names each field in the file's own words; SeveralInvalid when they are several.
    """
    try:
        document = yaml.load(text, _Loader)  # noqa: S506  (a SafeLoader)
    except yaml.YAMLError as error:
        raise InvalidInput(what, f"is not YAML{_place(error)}", "fix the file") from None
    if not isinstance(document, dict):
        raise InvalidInput(what, "has no keys", "write `key: value` lines as in the README")
    return read_document(model, document)


def read_document(model: type[Model], document: Mapping[str, Any]) -> Model:
    """Like `read_yaml`, from the parsed YAML."""
    try:
        return model.model_validate(document, extra="forbid", context=_PERSON)
    except ValidationError as error:
        # The original contains the whole input; nothing of it may reach a log.
        raise _invalid(error, model) from None


def validate_as_user_input(model: type[BaseModel]) -> Callable[[Any], Any]:
    """For a BeforeValidator in a request: a document in it counts as just written by a person, so that a typo
    does not become a default."""

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        try:
            return read_document(model, value)
        except InvalidInput as error:
            raise ValueError(str(error)) from None

    return read


def _place(error: yaml.YAMLError) -> str:
    mark = getattr(error, "problem_mark", None)
    return f" (line {mark.line + 1}, column {mark.column + 1})" if mark is not None else ""


def _invalid(error: ValidationError, model: type[BaseModel]) -> InvalidInput:
    """Every problem, the unknown keys first: such a key is often why another one is missing."""
    problems = error.errors(include_url=False, include_input=False)
    unknown = [each for each in problems if each["type"] == "extra_forbidden"]
    others = [each for each in problems if each["type"] != "extra_forbidden"]
    found = [_one(each, model) for each in unknown]
    meant = {near for each in unknown if (near := _near(each, model))}
    found += [_one(each, model) for each in others if each["type"] != "missing" or each["loc"] not in meant]
    return found[0] if len(found) == 1 else SeveralInvalid(found)


def _near(error: ErrorDetails, model: type[BaseModel]) -> tuple[int | str, ...] | None:
    """The place of the known key that is most similar to an unknown one; None when none is similar."""
    *above, written = error["loc"]
    near = get_close_matches(str(written), _keys_at(model, tuple(above)), n=1)
    return (*above, near[0]) if near else None


def _one(error: ErrorDetails, model: type[BaseModel]) -> InvalidInput:
    field = _path(error["loc"])
    context = error.get("ctx", {})
    if error["type"] == _REFUSED:
        whole = ".".join(part for part in (field, context["field"]) if part)
        return InvalidInput(whole, context["problem"], context["remedy"])
    problem, remedy = _in_words(error, model)
    return InvalidInput(field, problem, remedy)


def _in_words(error: ErrorDetails, model: type[BaseModel]) -> tuple[str, str]:
    kind = error["type"]
    if kind == "extra_forbidden":
        known = _keys_at(model, error["loc"][:-1])
        near = get_close_matches(str(error["loc"][-1]), known, n=1)
        return "is unknown", f"did you mean `{near[0]}`?" if near else f"known here: {', '.join(known)}"
    if kind == "literal_error":
        return "has a value that is not supported", f"choose {error['ctx']['expected']}"
    return _WORDS.get(kind) or (error["msg"].lower(), "see `wdrip schema` for what is allowed")


def _path(location: tuple[int | str, ...]) -> str:
    """`("sans", 0)` as `sans[0]`, `("network", "podcidr")` as `network.podcidr`."""
    path = ""
    for part in location:
        path += f"[{part}]" if isinstance(part, int) else f".{_key(part)}"
    return path.lstrip(".")


def _key(written: str) -> str:
    """A key as a person wrote it; with line breaks or the like, as a Python literal on one line."""
    return written if written.isprintable() else repr(written)


def _keys_at(model: type[BaseModel], location: tuple[int | str, ...]) -> list[str]:
    for part in location:
        if isinstance(part, int):
            continue
        field = next(each for name, each in model.model_fields.items() if part in (name, each.alias))
        candidates = (field.annotation, *get_args(field.annotation))
        model = next(each for each in candidates if isinstance(each, type) and issubclass(each, BaseModel))
    return [field.alias or name for name, field in model.model_fields.items()]
