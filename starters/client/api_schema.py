"""The JSON Schema of every workflow's input and result, and of its updates, queries and signals."""

import ast
import inspect
import pkgutil
import textwrap
from collections.abc import Mapping, Sequence
from importlib import import_module
from itertools import pairwise
from typing import Any, get_args

from pydantic import BaseModel, TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode, JsonSchemaValue
from pydantic_core import core_schema
from temporalio import workflow

import workflows
from wdrip import __version__
from wdrip.models.cluster.reference import ClusterRef

_Json = dict[str, Any]


def find_workflows() -> dict[str, "workflow._Definition"]:
    """Return all workflow definitions by name, through a private API: the SDK has no public equivalent."""
    modules = pkgutil.walk_packages(workflows.__path__, f"{workflows.__name__}.")
    members = (member for module in modules for member in vars(import_module(module.name)).values())
    definitions = (workflow._Definition.from_class(member) for member in members if inspect.isclass(member))
    return {definition.name: definition for definition in definitions if definition and definition.name}


def build_api_schema() -> _Json:
    """Return the JSON Schema of all workflows. Each `input` and `result` in it refers to `$defs`."""
    builder, described = _Builder(), {}
    for name, definition in sorted(find_workflows().items()):
        described[name] = {
            **builder.describe(inspect.getdoc(definition.cls), definition.arg_types, definition.ret_type),
            "updates": builder.describe_handlers(definition.updates),
            "queries": builder.describe_handlers(definition.queries),
            "signals": builder.describe_handlers(definition.signals),
        }
    return {
        "$schema": GenerateJsonSchema.schema_dialect,
        "title": f"The Temporal API of wdrip {__version__}",
        "workflows": described,
        "$defs": builder.finish(),
    }


class _Builder:
    """Collects all types first, so that each model is defined once."""

    def __init__(self) -> None:
        self._pending: list[tuple[_Json, JsonSchemaMode, Any]] = []

    def describe_handlers(self, handlers: Mapping[str | None, Any]) -> _Json:
        return {
            name: self.describe(handler.description, handler.arg_types, getattr(handler, "ret_type", None))
            for name, handler in handlers.items()
            if name is not None
        }

    def describe(self, description: str | None, arguments: Sequence[Any] | None, result: Any) -> _Json:
        """Describe a workflow or handler. `finish` later fills in its `input` and `result` schemas."""
        described: _Json = {"description": description or ""}
        if arguments:
            (argument,) = arguments
            models = filter(inspect.isclass, (argument, *get_args(argument)))
            # These fields are required. They have defaults only so that a validator can name the missing one.
            needs_ref = any(issubclass(model, ClusterRef) and _is_request(model) for model in models)
            described["input"] = {"required": ["uid", "provider"]} if needs_ref else {}
            self._pending.append((described["input"], "validation", argument))
        if result not in (None, type(None)):
            described["result"] = {}
            self._pending.append((described["result"], "serialization", result))
        return described

    def finish(self) -> _Json:
        """Fill in the schemas that `describe` has returned, and return their definitions."""
        types = [(number, mode, TypeAdapter(type_)) for number, (_, mode, type_) in enumerate(self._pending)]
        schemas, shared = TypeAdapter.json_schemas(types, schema_generator=_Generator)
        for number, (schema, mode, _) in enumerate(self._pending):
            schema.update(schemas[number, mode])
        definitions: _Json = shared["$defs"]
        return definitions


def _is_request(model: type) -> bool:
    return model.__name__.endswith("Request")


class _Generator(GenerateJsonSchema):
    def model_schema(self, schema: core_schema.ModelSchema) -> JsonSchemaValue:
        """Return the model's schema, with each field's docstring as its description."""
        json_schema, model = super().model_schema(schema), schema["cls"]
        docstrings = {
            name: text
            for base in reversed(model.__mro__)
            for name, text in _read_field_docstrings(base).items()
        }
        for name, field in model.model_fields.items():
            field_schema = json_schema.get("properties", {}).get(field.alias or name)
            if field_schema is not None and name in docstrings:
                field_schema.setdefault("description", docstrings[name])
        if self.mode == "serialization":
            # Later versions add fields to results.
            json_schema.pop("additionalProperties", None)
        return json_schema

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        """Omit titles, which would only repeat the fields' names."""
        return False


def _read_field_docstrings(model: type) -> dict[str, str]:
    """Return the docstrings below the fields that the class itself declares."""
    if not issubclass(model, BaseModel) or model.__module__.startswith("pydantic"):
        return {}
    definition = ast.parse(textwrap.dedent(inspect.getsource(model))).body[0]
    return {
        ast.unparse(field.target): " ".join(following.value.value.split())
        for field, following in pairwise(ast.iter_child_nodes(definition))
        if isinstance(field, ast.AnnAssign)
        and isinstance(following, ast.Expr)
        and isinstance(following.value, ast.Constant)
        and isinstance(following.value.value, str)
    }
