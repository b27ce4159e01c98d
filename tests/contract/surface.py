"""Describe the public surface of the wdrip on `sys.path` as plain lines, one fact each.

`record.py` runs this with the code of a release, and `test_surface.py` with today's. A line never depends on
an internal name: a public class is called by the import path under which it was first recorded, and an
internal one is spelled out field by field.
"""

import dataclasses
import enum
import functools
import importlib
import inspect
import json
import re
import sys
import types
import typing
from collections import abc
from unittest.mock import MagicMock

import click
from pydantic import BaseModel
from pydantic_core import to_jsonable_python
from temporalio import activity, workflow

from tests.contract import current
from tests.contract.names import describe_names

PACKAGES = ("wdrip", "workflows", "activities", "starters", "localcloud", "worker")
PUBLIC_MODULES = ("wdrip.errors", "localcloud.client")
WORKER_NAMES = ("WORKFLOWS", "activities", "running_workers", "connect", "serve", "main")
CONFIG_FILES = {
    "config.yaml": "wdrip.models.cluster_config:ClusterConfig",
    "~/.wdrip/config": "wdrip.models.provider_config:ConfigFile",
}
LIMITS = ("ge", "gt", "le", "lt", "min_length", "max_length", "pattern")


def load(path):
    """Return the object at `module:name`, or None if it is not there."""
    module, _, name = path.partition(":")
    try:
        return getattr(importlib.import_module(module), name, None)
    except ModuleNotFoundError:
        return None


def is_ours(value):
    return getattr(value, "__module__", "").partition(".")[0] in PACKAGES


def is_model(value):
    return inspect.isclass(value) and issubclass(value, BaseModel)


def is_enum(value):
    return inspect.isclass(value) and issubclass(value, enum.Enum)


def as_json(value):
    if isinstance(value, BaseModel):
        value = value.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    if isinstance(value, set | frozenset):
        value = sorted(value)
    return json.dumps(to_jsonable_python(value, fallback=lambda other: type(other).__name__), sort_keys=True)


def classes_in(annotation):
    """Yield our classes that a type annotation mentions."""
    if inspect.isclass(annotation) and is_ours(annotation):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from classes_in(argument)


def field_types(cls):
    if is_model(cls):
        return [field.annotation for field in cls.model_fields.values()]
    return list(typing.get_type_hints(cls).values()) if dataclasses.is_dataclass(cls) else []


def handlers(cls):
    """Yield (label, argument types, result type) for a workflow's run method and each of its handlers."""
    definition = workflow._Definition.must_from_class(cls)
    label = f"workflow {definition.name}"
    yield label, definition.arg_types, definition.ret_type
    for kind, named in (
        ("update", definition.updates),
        ("query", definition.queries),
        ("signal", definition.signals),
    ):
        for name, handler in named.items():
            yield f"{label} {kind} {name}", handler.arg_types, getattr(handler, "ret_type", None)


class Surface:
    """The lines of one version. `recorded`: earlier releases' lines, whose import paths are tried first."""

    def __init__(self, recorded=()):
        self.lines = set()
        self.paths = {}
        self._values = {}
        self._recorded = set(recorded)
        for line in sorted(recorded):
            if match := re.fullmatch(r"python ([\w.]+:\w+)", line):
                self._publish(load(match[1]), match[1])

    def add(self, *parts):
        self.lines.add(" ".join(str(part) for part in parts))

    def _publish(self, value, path):
        if value is not None and path not in self._values:
            self._values[path] = value
            if inspect.isclass(value):
                self.paths.setdefault(value, []).append(path)

    def publish_class(self, cls):
        """Make a class public, with every class that its fields can hold."""
        pending, seen = [cls], set()
        while pending:
            if (cls := pending.pop()) not in seen:
                seen.add(cls)
                if cls not in self.paths:
                    self._publish(cls, f"{cls.__module__}:{cls.__name__}")
                pending += [found for kind in field_types(cls) for found in classes_in(kind)]

    def add_commands(self, command, label="command wdrip"):
        self.add(label)
        context = click.Context(command)
        arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
        required = []
        for parameter in command.params:
            is_argument = parameter in arguments
            spellings = [*parameter.opts, *parameter.secondary_opts]
            names = [f"argument {arguments.index(parameter) + 1}"] if is_argument else spellings
            required += names[:1] if parameter.required else []
            info = parameter.to_info_dict()
            kind = "flag" if info.get("is_flag") else parameter.type.name
            many = " (many)" if parameter.multiple or parameter.nargs != 1 else ""
            for name in names:
                self.add(label, f"{name}:", kind + many)
                if name != names[0]:
                    self.add(label, name, "is", names[0])
            if not callable(info["default"]):
                self.add(label, names[0], "default", as_json(info["default"]))
            for choice in getattr(parameter.type, "choices", ()):
                self.add(label, names[0], "choice", choice)
        self.add(label, "requires", as_json(sorted(required)))
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                self.add_commands(command.get_command(context, name), f"{label} {name}")

    def add_type(self, label, annotation, metadata=()):
        """Add a line for each kind of JSON value that the annotation allows."""
        origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
        choices = [value for item in metadata for value in getattr(item, "values", ())]
        for item in metadata:
            for limit in LIMITS:
                if (value := getattr(item, limit, None)) is not None:
                    self.add(label, limit, value)
        if origin is typing.Annotated:
            nested = [inner for item in arguments[1:] for inner in getattr(item, "metadata", [item])]
            self.add_type(label, arguments[0], nested)
        elif choices or origin is typing.Literal:
            for value in choices or arguments:
                self.add(f"{label}:", as_json(value))
        elif origin in (typing.Union, types.UnionType):
            for argument in arguments:
                self.add_type(label, argument)
        elif origin is not None and issubclass(origin, abc.Mapping):
            self.add_type(label + "{}", arguments[1])
        elif origin is tuple and arguments[-1] is not Ellipsis:
            for position, argument in enumerate(arguments):
                self.add_type(f"{label}[{position}]", argument)
        elif origin is not None:
            self.add_type(f"{label}[]", arguments[0])
        elif annotation in self.paths:
            for path in self.paths[annotation]:
                self.add(f"{label}:", path)
        elif is_model(annotation) or is_enum(annotation) or dataclasses.is_dataclass(annotation):
            self.add_structure(label, annotation)
        else:
            self.add(f"{label}:", "null" if annotation in (None, types.NoneType) else annotation.__name__)

    def add_structure(self, label, cls):
        """Add the values of an enum, or the fields of a model by their wire names."""
        if is_enum(cls):
            for member in cls:
                self.add(f"{label}:", as_json(member.value))
        elif is_model(cls):
            fields = {field.serialization_alias or name: field for name, field in cls.model_fields.items()}
            for key, field in fields.items():
                self.add_type(f"{label}.{key}", field.annotation, field.metadata)
                if not field.is_required():
                    first, second = (as_json(field.get_default(call_default_factory=True)) for _ in range(2))
                    self.add(f"{label}.{key}", "default", first if first == second else "generated")
            for key in accepted_keys(cls) - fields.keys():
                self.add(label, "also reads", key)
            for key in fields.keys() - accepted_keys(cls):
                # A field that is written under a name that is not read is as good as gone.
                self.lines = {line for line in self.lines if not line.startswith(f"{label}.{key}:")}
            self.add(label, "requires", as_json(sorted(k for k, f in fields.items() if f.is_required())))
            if cls.model_config.get("extra") == "allow":
                self.add(label, "preserves unknown fields")
        elif dataclasses.is_dataclass(cls):
            for name, annotation in typing.get_type_hints(cls).items():
                self.add_type(f"{label}.{name}", annotation)

    def add_payloads(self, label, argument_types, result_type):
        self.add(label)
        for position, annotation in enumerate(argument_types or (), 1):
            self.add_type(f"{label} input{position}", annotation)
        self.add_type(f"{label} result", result_type)

    def add_signature(self, label, function):
        parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
        required = []
        for position, parameter in enumerate(parameters, 1):
            stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind)
            where = "keyword" if parameter.kind is parameter.KEYWORD_ONLY else f"parameter {position}"
            if stars:
                self.add(label, "takes", stars)
            elif parameter.default is parameter.empty:
                self.add(label, where, parameter.name)
                required.append(parameter.name)
            else:
                self.add(label, where, parameter.name, "default", as_json(parameter.default))
        kind = "async requires" if inspect.iscoroutinefunction(function) else "requires"
        self.add(label, kind, as_json(required))

    def add_class(self, label, cls):
        """Add the public members of a class, and the classes that catch it if it is an exception."""
        names = {name for base in cls.__mro__ if is_ours(base) for name in vars(base)}
        if is_model(cls):
            names = (names - set(dir(BaseModel))) | set(cls.model_fields)
        elif is_enum(cls):
            names |= set(cls.__members__)
        elif dataclasses.is_dataclass(cls):
            names |= {field.name for field in dataclasses.fields(cls)}
        if "__init__" in names and inspect.isfunction(cls.__init__):
            self.add_signature(label, cls.__init__)
            if not dataclasses.is_dataclass(cls):
                names |= set(re.findall(r"self\.(\w+)(?:: [^=]+)? = ", inspect.getsource(cls.__init__)))
        for name in (name for name in names if not name.startswith("_")):
            self.add(f"{label}.{name}")
            member = getattr(cls, name, None)
            if inspect.isfunction(member) or inspect.ismethod(member):
                self.add_signature(f"{label}.{name}", member)
        if issubclass(cls, BaseException):
            for base in cls.__mro__[1:-2]:
                for path in self.paths.get(base, [base.__name__]):
                    self.add(label, "is a", path)

    def add_python(self):
        for path, value in self._values.items():
            self.add("python", path)
            if inspect.isclass(value):
                self.add_class(f"python {path}", value)
                if is_model(value) or is_enum(value):
                    self.add_structure(f"wire {path}", value)
            elif callable(value):
                self.add_signature(f"python {path}", value)

    def add_schema(self, label, schema):
        """Add an OpenAPI schema without its descriptions."""
        for key, value in schema.items():
            if key == "properties":
                for name, nested in value.items():
                    self.add_schema(f"{label}.{name}", nested)
            elif key in ("items", "additionalProperties"):
                self.add_schema(label + ("[]" if key == "items" else "{}"), value)
            elif key == "enum":
                for choice in value:
                    self.add(label, "choice", choice)
            elif key != "description":
                self.add(label, key, as_json(value))
        if "properties" in schema:
            self.add(label, "required", as_json(schema.get("required", [])))

    def add_crd(self, crd):
        spec = crd["spec"]
        label = f"crd {crd['metadata']['name']}"
        self.add(label, "scope", spec["scope"])
        for key, value in spec["names"].items():
            for name in value if isinstance(value, list) else [value]:
                self.add(label, key, name)
        for version in spec["versions"]:
            self.add_schema(f"{label} {version['name']} ", version["schema"]["openAPIV3Schema"])
            for name, paths in version["subresources"].items():
                self.add(label, version["name"], "subresource", name, as_json(paths))
            for column in version["additionalPrinterColumns"]:
                self.add(label, version["name"], "column", as_json(column))

    def describe(self):
        """Return all lines."""
        cli = load("starters.cli:command")
        workflows = load("worker:WORKFLOWS")
        paths = [f"starters.{verb}:main" for verb in ("cli", *cli.list_commands(click.Context(cli)))]
        paths += [f"worker:{name}" for name in WORKER_NAMES]
        for module in PUBLIC_MODULES:
            members = vars(importlib.import_module(module)).items()
            own = [name for name, value in members if getattr(value, "__module__", None) == module]
            paths += [f"{module}:{name}" for name in own if not name.startswith("_")]
        for path in paths:
            self._publish(load(path), path)
        calls = [call for cls in workflows for call in handlers(cls)]
        roots = [*workflows, *map(load, CONFIG_FILES.values())]
        for annotation in roots + [kind for _, inputs, result in calls for kind in (*inputs, result)]:
            for cls in classes_in(annotation):
                self.publish_class(cls)

        self.add_commands(cli)
        self.add_python()
        for call in calls:
            self.add_payloads(*call)
        for function in load("worker:activities")(MagicMock()):
            definition = activity._Definition.must_from_callable(function)
            # Activities that were added after 0.5.0 are internal, so no later release records them.
            if (label := f"activity {definition.name}") in self._recorded:
                self.add_payloads(label, definition.arg_types, definition.ret_type)
        for file, path in CONFIG_FILES.items():
            self.add_type(f"config {file}", load(path))
        for kind, model in current.MODELS.items():
            self.add_type(f"stored {kind}", model)
        self.add_type("model of the output of status", current.STATUS_MODEL)
        for crd in current.CRDS:
            self.add_crd(crd)
        return self.lines | describe_names()


@functools.cache
def accepted_keys(model):
    """Return the keys under which a model reads its fields."""
    keys = set()
    config = model.model_config
    for name, field in model.model_fields.items():
        alias = field.validation_alias
        keys.update(getattr(alias, "choices", [alias or name]))
        if config.get("validate_by_name") or config.get("populate_by_name"):
            keys.add(name)
    return keys


if __name__ == "__main__":
    sys.stdout.write("\n".join(Surface(sys.stdin.read().splitlines()).describe()))
