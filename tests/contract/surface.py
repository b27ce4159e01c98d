"""Describe what the user docs show as plain lines, one fact each. A line never contains an internal name."""

import json

import click

from starters.cli import command as cli
from starters.client.api_schema import build_api_schema
from tests.contract import current
from tests.contract.names import describe_names

WORKFLOWS = ("Cluster", "Backup", "VerifyBackup", "FullDrill", "Rehearse", "DiffBackup", "RestoreObjects")
"""The workflows that the manual tells other systems to start."""
_BETWEEN_WORKERS = ("knows", "fell_behind")
SHARED_TYPES = {
    "ClusterConfig": "config.yaml",
    "ClusterRecord": "record",
    "BackupEntry": "backup",
    "Progress": "progress",
    "Offer": "offer",
}
"""Large types that several messages contain. Each is described once, under the name that stands here."""
_FOR_PEOPLE = ("description", "title", "examples", "$defs")


def as_json(value):
    return json.dumps(value, sort_keys=True, default=lambda other: type(other).__name__)


def describe_command(command, label="command wdrip"):
    yield label
    arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    for parameter in command.params:
        is_argument, info = parameter in arguments, parameter.to_info_dict()
        spellings = [*parameter.opts, *parameter.secondary_opts]
        name, *others = [f"argument {arguments.index(parameter) + 1}"] if is_argument else spellings
        kind = "flag" if info.get("is_flag") else parameter.type.name
        many = " (many)" if parameter.multiple or parameter.nargs != 1 else ""
        default = "required" if parameter.required else f"default {as_json(info['default'])}"
        yield f"{label} {name}: {kind}{many}, {default}"
        yield from (f"{label} {other} is {name}" for other in others)
        yield from (f"{label} {name} choice {choice}" for choice in getattr(parameter.type, "choices", ()))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from describe_command(command.get_command(context, name), f"{label} {name}")


def describe_schema(label, schema, types, is_input=True):
    """Yield the lines of a JSON Schema. Defaults, limits and required keys matter only for an input."""
    for key, value in schema.items():
        if key == "$ref":
            name = value.rpartition("/")[2]
            if shared := SHARED_TYPES.get(name.partition("-")[0]):
                yield f"{label}: {shared}"
                if shared != "config.yaml":
                    yield from describe_schema(shared, types[name], types, is_input=False)
            else:
                yield from describe_schema(label, types[name], types, is_input)
        elif key == "properties":
            for name, nested in value.items():
                yield from describe_schema(f"{label}.{name}", nested, types, is_input)
        elif key in ("items", "additionalProperties"):
            if isinstance(value, dict):
                yield from describe_schema(label + ("[]" if key == "items" else "{}"), value, types, is_input)
        elif key in ("anyOf", "oneOf", "prefixItems"):
            for nested in value:
                yield from describe_schema(label, nested, types, is_input)
        elif key in ("type", "enum", "const"):
            # The keys and items of an object or array show its type.
            is_implied = key == "type" and schema.keys() & {"properties", "items", "enum", "const"}
            for choice in () if is_implied else value if isinstance(value, list) else [value]:
                yield f"{label}: {choice if key == 'type' else as_json(choice)}"
        elif is_input and key not in _FOR_PEOPLE and not isinstance(value, dict):
            yield f"{label} {key} {as_json(value)}"


def describe_crd(crd):
    spec, label = crd["spec"], f"crd {crd['metadata']['name']}"
    yield f"{label} scope {spec['scope']}"
    for key, value in spec["names"].items():
        yield from (f"{label} {key} {name}" for name in (value if isinstance(value, list) else [value]))
    for version in spec["versions"]:
        start = f"{label} {version['name']} "
        yield from describe_schema(start, version["schema"]["openAPIV3Schema"], {})
        for name, paths in version["subresources"].items():
            yield f"{start}subresource {name} {as_json(paths)}"
        for position, column in enumerate(version["additionalPrinterColumns"], 1):
            yield f"{start}column {position} {as_json(column)}"


def describe_messages():
    api = build_api_schema()
    for name in WORKFLOWS:
        described = api["workflows"][name]
        # The input of a cluster's workflow is its internal state.
        calls = {f"workflow {name}": {} if name == "Cluster" else described}
        for kind, group in (("update", "updates"), ("query", "queries"), ("signal", "signals")):
            public = described[group].keys() - _BETWEEN_WORKERS
            calls |= {f"workflow {name} {kind} {handler}": described[group][handler] for handler in public}
        for label, call in calls.items():
            yield label
            for part in call.keys() & {"input", "result"}:
                yield from describe_schema(f"{label} {part}", call[part], api["$defs"], part == "input")


def describe_surface():
    """Return all lines but those of the commands' output, which `outputs.py` describes."""
    lines = {*describe_command(cli), *describe_messages(), *describe_names()}
    for label, kind in (("config.yaml", "cluster-config"), ("~/.wdrip/config", "access")):
        schema = current.MODELS[kind].model_json_schema(by_alias=True)
        lines.update(describe_schema(f"{label} ", schema, schema["$defs"]))
    for crd in current.CRDS:
        lines.update(describe_crd(crd))
    return lines
