"""Parses a user's YAML into a model, and reports each problem in one line."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from itertools import islice
from typing import Any, TypeVar

from pydantic import (
    BaseModel,
    ConfigDict,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    SecretStr,
    ValidationError,
    ValidationInfo,
)
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, ErrorDetails, PydanticCustomError, PydanticKnownError, core_schema

from wdrip.errors import InvalidInput, SeveralInvalid
from wdrip.models.base.files.characters import (
    OR_QUOTE,
    OR_TAG,
    Cause,
    find_lookalike,
    find_variable,
    hide_secret,
    is_other_script,
)
from wdrip.models.base.files.excerpts import Lines, format_key
from wdrip.models.base.files.shapes import Shape, find_public_keys, shape_of
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.syntax_errors import DASH_WITHOUT_SPACE
from wdrip.models.base.files.tree import MAPPING, SCALAR, Node, NodeError, parse_document
from wdrip.models.base.files.typed import BOOLEANS, FieldProblem, Location, TypedReader, find_node

_FIELD_ERROR = "wdrip_refused"

_MAX_PROBLEMS = 20
"""How many problems of one file are reported."""

_BOOLEAN = ("must be true or false", "write `true` or `false`")
_NUMBER = ("must be a whole number", "write digits only, without quotes")
_KEYS = ("must have keys below it", "indent one `name: value` line for each entry, without a dash")
_NO_VALUE = ("has no value", "write one, or remove the line if the key is optional")
_DURATION = (
    "must be a whole number of seconds or a duration",
    "write digits without quotes, or use the lower-case units d, h, m and s, as in `1h30m`",
)
_MODELS_WITH_EXAMPLE = frozenset({"ClusterConfig", "ConfigFile"})
"""The files that docs/get-started/install.md shows. Messages about other input must not name that page."""
_MESSAGES = {
    "missing": ("is missing", "add it as in docs/get-started/install.md"),
    "string_type": ("must be text", "write a string, in quotes if it looks like a number"),
    "bool_type": _BOOLEAN,
    "bool_parsing": _BOOLEAN,
    "int_type": _NUMBER,
    "int_parsing": _NUMBER,
    "int_from_float": _NUMBER,
    "model_type": _KEYS,
    "model_attributes_type": _KEYS,
    "dict_type": _KEYS,
    "list_type": ("must be a list", "write one `- value` line for each item"),
    "greater_than_equal": ("is too small", "write {ge} or more"),
    "less_than_equal": ("is too large", "write {le} or less"),
    "too_long": ("has too many entries", "list at most {max_length}"),
}
"""The problem and the remedy for each type of pydantic error."""

_MISPLACED_KEYS: dict[Location, str] = {
    ("iaas", key.lower()): f"for worker nodes, set `spec.infra.{key}` of a NodePool"
    for key in ("dataDisks", "desiredCapacity")
}
"""The remedy for each key that belongs in another file, by its location in lower case."""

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


@dataclass(frozen=True)
class Mistake:
    """A value that the model accepts, but that cannot do what was meant.

    It has no excerpt of the file, because a worker may log it.
    """

    location: Location
    problem: str
    remedy: str
    """Ends with the file and the line."""


def reject_mistakes(mistakes: Iterable[Mistake]) -> None:
    """Raise InvalidInput, or SeveralInvalid, unless there are no mistakes."""
    if problems := [FieldProblem(item.location, item.problem, item.remedy) for item in mistakes]:
        raise _to_invalid_input(problems)


def field_error(problem: str, remedy: str, field: str = "") -> PydanticCustomError:
    """Return the error for a validator to raise. `field` names a key below the one being validated."""
    context = {"problem": problem, "remedy": remedy, "field": field}
    return PydanticCustomError(_FIELD_ERROR, "{problem}; {remedy}", context)


def read_yaml(model: type[Model], text: str, what: str) -> Model:
    """Parse YAML text into `model`. `what` names the file in messages. Raises InvalidInput."""
    return read_source(model, Source.of_text(text, what))


def read_source(model: type[Model], source: Source, variables: Collection[str] = ()) -> Model:
    """Parse a user's file into `model`. Raises InvalidInput, also for a `Mistake`."""
    result, mistakes = read_with_mistakes(model, source, variables)
    reject_mistakes(mistakes)
    return result


def read_with_mistakes(
    model: type[Model], source: Source, variables: Collection[str] = ()
) -> tuple[Model, tuple[Mistake, ...]]:
    """Parse a user's file into `model`. The caller must reject the mistakes in the values that it uses.

    variables: the names of the environment variables that are set.
    Raises InvalidInput that names the field by its YAML key and shows its line, or SeveralInvalid.
    """
    is_public = find_public_keys(model)  # Tells which values an error may quote.
    root, reader = parse_document(source, is_public), TypedReader(variables, source.text)
    if root is None or root.kind is not MAPPING:
        remedy = "write `key: value` lines"
        if model.__name__ in _MODELS_WITH_EXAMPLE:
            remedy += " as in docs/get-started/install.md"
        if root is not None and (cause := find_lookalike(root.text)):
            raise NodeError(root.line, *cause).in_file(Lines.of(source, is_public))
        raise InvalidInput(source.name, "has no keys", remedy)
    try:
        document = reader.read(root, shape_of(model))
    except NodeError as error:
        raise error.in_file(Lines.of(source, is_public)) from None
    result, model_problems = _validate(model, document)
    mistakes = {mistake.location: mistake for mistake in reader.mistakes}
    if result is not None and not reader.problems:
        return result, tuple(_to_mistake(mistake, source) for mistake in mistakes.values())
    # Both the YAML reader and the model can reject a field. Report each mistake once, with its line.
    problems = _merge_problems(reader.problems[:_MAX_PROBLEMS], model_problems, mistakes, root, model)
    lines = Lines.of(source, is_public)
    located = [_locate(problem, root, lines) for problem in problems]
    raise _to_invalid_input([_hide_secret_fragment(problem, root, source) for problem in located]) from None


def _merge_problems(
    reader_problems: Sequence[FieldProblem],
    model_problems: Sequence[FieldProblem],
    mistakes: Mapping[Location, FieldProblem],
    root: Node,
    model: type[BaseModel],
) -> list[FieldProblem]:
    """Return the most helpful message for each field that the YAML reader or the model has rejected.

    The reader sees how a value was typed, so it can name the cause. The first choice is therefore the
    mistake in the rejected value, the second is its problem, and the last is the model's problem.
    """
    from_reader = {problem.location: problem for problem in reader_problems}
    for problem in (*from_reader.values(), *model_problems):
        if not _is_about_key(problem) and (mistake := mistakes.get(problem.location)):
            # Drop the advice to add quotes or a tag: that would not make the value valid.
            remedy = mistake.remedy.removesuffix(OR_QUOTE).removesuffix(OR_TAG)
            from_reader[problem.location] = replace(mistake, remedy=remedy)
    from_model = [
        _add_cause(problem, root, model) for problem in model_problems if problem.location not in from_reader
    ]
    return [*from_reader.values(), *from_model]


def _is_about_key(problem: FieldProblem) -> bool:
    """True for a duplicate or an unknown key; False if the problem is about a value."""
    is_duplicate = problem.line is not None  # Only a duplicate key has a line number at this point.
    return is_duplicate or problem.problem == "is unknown"


def read_document(model: type[Model], document: Mapping[str, Any]) -> Model:
    """Validate already parsed user input as `model`. Raises InvalidInput."""
    result, problems = _validate(model, document)
    if result is None:
        raise _to_invalid_input(problems) from None
    return result


def validate_as_user_input(model: type[BaseModel]) -> Callable[[Any], Any]:
    """Return a BeforeValidator that checks part of a request as strictly as a user's file.

    Otherwise a misspelled key would be ignored, and the field would silently get its default.
    """

    def read(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        try:
            return read_document(model, value)
        except InvalidInput as error:
            raise ValueError(str(error)) from None

    return read


def _to_mistake(found: FieldProblem, source: Source) -> Mistake:
    place = source.name if found.line is None else f"{source.name}, line {found.line + 1}"
    return Mistake(found.location, found.problem, f"{found.remedy} ({place})")


def _validate(model: type[Model], document: Mapping[str, Any]) -> tuple[Model | None, list[FieldProblem]]:
    """Validate user input. Return the model and no problems, or None and the problems."""
    try:
        return model.model_validate(document, extra="forbid", context=_USER_INPUT), []
    except ValidationError as error:
        # The error itself contains the whole input, which must not reach a log.
        details = error.errors(include_url=False)
    return None, list(islice(_describe_errors(details, model), _MAX_PROBLEMS))


def _describe_errors(errors: Sequence[ErrorDetails], model: type[BaseModel]) -> Iterator[FieldProblem]:
    """Convert pydantic's errors, unknown keys first: a misspelled key is often why another is missing."""
    suggested = set[Location]()
    for error in errors:
        if error["type"] == "extra_forbidden":
            *above, written = error["loc"]
            known = _shape_at(model, tuple(above)).keys
            if elsewhere := _MISPLACED_KEYS.get((*above, str(written).lower())):
                yield FieldProblem(error["loc"], "is unknown", elsewhere)
                continue
            similar = _find_similar_key(str(written), known)
            suggested.add((*above, similar))
            remedy = f"did you mean `{similar}`?" if similar else f"known here: {', '.join(known)}"
            yield FieldProblem(error["loc"], "is unknown", remedy)
    for error in errors:
        is_misspelled = error["type"] == "missing" and error["loc"] in suggested
        if error["type"] != "extra_forbidden" and not is_misspelled:
            yield _describe_error(error, model)


def _find_similar_key(written: str, known: Sequence[str]) -> str:
    """Return the known key closest to `written`, ignoring case and any text after a colon; else empty."""
    by_lower_case = {key.lower(): key for key in known}
    similar = get_close_matches(re.split("[:：]", written[:100].strip())[0].lower(), by_lower_case, n=1)
    return by_lower_case[similar[0]] if similar else ""


def _describe_error(error: ErrorDetails, model: type[BaseModel]) -> FieldProblem:
    """Convert one pydantic error to a problem and a remedy for the user."""
    kind, location, context = error["type"], error["loc"], error.get("ctx", {})
    if kind == _FIELD_ERROR:
        # Split a path such as `files[0].path` into keys and indexes.
        parts = re.findall(r"\[(\d+)\]|([^.\[]+)", context["field"])
        below = (int(index) if index else key for index, key in parts)
        return FieldProblem((*location, *below), context["problem"], context["remedy"])
    if error["input"] is None:
        return FieldProblem(location, *_NO_VALUE)
    if kind == "literal_error":
        return FieldProblem(location, "has a value that is not supported", f"choose {context['expected']}")
    if kind not in _MESSAGES:
        return FieldProblem(location, error["msg"].lower(), "see `wdrip schema` for what is allowed")
    return FieldProblem(location, *_choose_message(error, model))


def _choose_message(error: ErrorDetails, model: type[BaseModel]) -> Cause:
    """Return the entry of `_MESSAGES` for an error, or a more specific one for its field and value."""
    kind, location = error["type"], error["loc"]
    problem, remedy = message = _MESSAGES[kind]
    if message == _BOOLEAN and isinstance(error["input"], str) and error["input"] in BOOLEANS:
        return problem, "write the value without quotes"
    if message == _NUMBER and str(location[-1]).endswith("Seconds"):
        return _DURATION
    # The example in the manual is sure to have only the keys that every file needs.
    if kind == "missing" and (
        model.__name__ not in _MODELS_WITH_EXAMPLE
        or any(
            key not in _shape_at(model, location[:depth]).required_keys for depth, key in enumerate(location)
        )
    ):
        return problem, f"add it as `{location[-1]}: …`"
    if kind == "model_type" and (shape := _shape_at(model, location)).keys:
        keys = ", ".join(f"`{key}: …`" for key in shape.required_keys or shape.keys)
        return problem, f"indent {'' if shape.required_keys else 'any of '}{keys} below it"
    return problem, remedy.format_map(error.get("ctx", {}))


def _add_cause(problem: FieldProblem, root: Node, model: type[BaseModel]) -> FieldProblem:
    """Add a cause that is hard to see, such as a full-width character, to a rejected key or value."""
    node, _ = find_node(root, problem.location)
    if node is None:
        return problem
    shape = _shape_at(model, problem.location)
    cause = _find_typing_mistake(problem, node, shape)
    if cause is None:
        return problem
    mistake, remedy = hide_secret(cause) if shape.allows(SecretStr) else cause
    # `node` is the value, whose line does not apply if the key is what is wrong.
    line = None if problem.problem == "is unknown" else node.line
    return FieldProblem(problem.location, f"{problem.problem}: it {mistake}", remedy, line)


def _find_typing_mistake(problem: FieldProblem, node: Node, shape: Shape) -> Cause | None:
    """Find a lookalike character, an unexpanded variable or a missing space in a rejected key or value.

    `node` is the value in the YAML file, and `shape` is what the model expects there.
    """
    # Where users choose the keys, `{a:b}` is not an unknown key, but one without a value.
    has_value_in_key = problem.problem == _NO_VALUE[0] and re.search("[:：]", str(problem.location[-1]))
    is_bad_key = problem.problem == "is unknown" or bool(has_value_in_key)
    expects_mapping = node.kind is SCALAR and problem.problem == _KEYS[0]
    text = str(problem.location[-1]) if is_bad_key else node.text
    # Do not blame the punctuation in a Chinese name: the name would still be invalid without it.
    is_foreign_name = is_other_script(text) and not is_bad_key and not expects_mapping
    if not is_foreign_name and (lookalike := find_lookalike(text)):
        return lookalike
    if variable := find_variable(text):
        return variable
    # YAML reads `key:value` as one string, which is then an unknown key or stands in place of a section.
    if entry := re.match(r"([\w-]+):(?!//)\S", text):
        is_expected_key = expects_mapping and (not shape.keys or entry[1] in shape.keys)
        if is_bad_key or is_expected_key:
            return "lacks the space after a colon", "write `key: value`"
    if shape.is_list and node.plain and re.match(r"-\S", text or _first_key(node)):
        return DASH_WITHOUT_SPACE
    return None


def _first_key(node: Node) -> str:
    return str(node.children[0].text) if node.kind is MAPPING and node.children else ""


def _locate(problem: FieldProblem, root: Node, lines: Lines) -> FieldProblem:
    """Append the file and the quoted line to the remedy."""
    line = find_node(root, problem.location)[1] if problem.line is None else problem.line
    is_missing_at_top = problem.problem == _MESSAGES["missing"][0] and len(problem.location) == 1
    place = lines.name if is_missing_at_top else lines.locate(line)
    return replace(problem, remedy=f"{problem.remedy} ({place})")


def _hide_secret_fragment(problem: FieldProblem, root: Node, source: Source) -> FieldProblem:
    """Hide an unknown key that may be part of a secret: YAML reads `b` in `{secret: a,b}` as a key."""
    node, _ = find_node(root, problem.location)
    if problem.problem != "is unknown" or node is None:
        return problem
    # If a value or a colon follows the text, the user did mean it as a key.
    has_value = node.start != node.end
    if has_value or source.text[: node.start].rstrip().endswith(":"):
        return problem
    remedy = f"write `key: value`, and put a value that has a comma in quotes; {problem.remedy}"
    return FieldProblem(problem.location[:-1], "has an entry without a key", remedy)


def _to_invalid_input(problems: Sequence[FieldProblem]) -> InvalidInput:
    errors = [InvalidInput(_format_path(item.location), item.problem, item.remedy) for item in problems]
    return errors[0] if len(errors) == 1 else SeveralInvalid(errors[:_MAX_PROBLEMS])


def _format_path(location: Location) -> str:
    """Format `("sans", 0)` as `sans[0]`, and `("network", "podcidr")` as `network.podcidr`."""
    parts = (f"[{part}]" if isinstance(part, int) else f".{format_key(part)}" for part in location)
    return "".join(parts).removeprefix(".")


def _shape_at(model: type[BaseModel], location: Location) -> Shape:
    """Return the types that the model allows at the location of a pydantic error."""
    shape = shape_of(model)
    for part in location:
        below = shape.below(part)
        # pydantic also puts the name of a union's member into a location.
        shape = below if below.types else shape
    return shape
