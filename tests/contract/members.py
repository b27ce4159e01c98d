"""Describe the members and parameters of the names in `imports.txt`, and compare them with today's.

`record.py` runs this file with a release's code on `sys.path`, so it imports nothing from `tests`.
"""

import ast
import importlib
import inspect
import re
import sys
from pathlib import Path

from pydantic import BaseModel

PACKAGES = ("wdrip", "workflows", "activities")
_LINE = re.compile(r"([\w.]+):(\w+)(?:\.(\w+))?(?:\((.*)\))?( async)?")


def is_ours(value):
    return getattr(value, "__module__", "").partition(".")[0] in PACKAGES


def is_function(value):
    return inspect.isfunction(inspect.unwrap(value)) or inspect.ismethod(value)


def list_members(cls):
    bases = [base for base in cls.__mro__ if is_ours(base)]
    names = {name for base in bases for name in (*vars(base), *inspect.get_annotations(base))}
    names |= set(getattr(cls, "__members__", ()))
    if issubclass(cls, BaseModel):
        names -= set(dir(BaseModel))
    return {name for name in names if not name.startswith("_")}


def read_parameters(value):
    """Return the parameters of a function or a constructor, and their former names; None for other values.

    The parameters are a list such as `["required", "optional=", "*", "keyword_only"]`.
    """
    if inspect.isclass(value) and issubclass(value, BaseModel):
        fields = value.model_fields.items()
        aliases = {
            old: name
            for name, field in fields
            for old in getattr(field.validation_alias, "choices", [field.validation_alias])
        }
        return ["*", *(name + ("" if field.is_required() else "=") for name, field in fields)], aliases
    function = value.__init__ if inspect.isclass(value) else value
    if not is_function(function) or not is_ours(function):
        return None
    parameters = []
    for name, parameter in inspect.signature(inspect.unwrap(function)).parameters.items():
        if parameter.kind is parameter.KEYWORD_ONLY and "*" not in parameters:
            parameters.append("*")
        if stars := {parameter.VAR_POSITIONAL: "*args=", parameter.VAR_KEYWORD: "**kwargs="}.get(
            parameter.kind
        ):
            parameters.append(stars)
        elif name not in ("self", "cls"):
            parameters.append(name + ("" if parameter.default is parameter.empty else "="))
    return parameters, getattr(function, "parameter_aliases", {})


def describe(path, value):
    """Yield a line for the value, and one for each member if it is a class."""
    read = read_parameters(value)
    parameters = f"({', '.join(read[0])})" if read else ""
    yield path + parameters + (" async" if inspect.iscoroutinefunction(value) else "")
    if inspect.isclass(value) and is_ours(value):
        for name in list_members(value):
            yield next(describe(f"{path}.{name}", getattr(value, name, None)))


def find_break(line):
    """Return why a program that relies on a recorded line fails today; empty if it works."""
    module, name, member, parameters, is_async = _LINE.fullmatch(line).groups()
    names = vars(importlib.import_module(module))
    if name not in names or (member and member not in list_members(names[name])):
        return "is gone"
    value = getattr(names[name], member, None) if member else names[name]
    today = read_parameters(value)
    if parameters is None:
        return "has become a method" if member and today else ""
    if today is None:
        return "cannot be called"
    if inspect.iscoroutinefunction(value) != bool(is_async):
        return "has gained or lost `async`"
    renamed = re.sub(r"\w+", lambda word: today[1].get(word[0], word[0]), parameters)
    return _compare_parameters(renamed.replace(",", "").split(), today[0])


def _compare_parameters(recorded, today):
    old, new = ([parameter.rstrip("=") for parameter in (*each, "*")] for each in (recorded, today))
    if missing := set(old) - set(new):
        return f"does not accept {', '.join(sorted(missing))}"
    positional = old[: old.index("*")]
    if new[: len(positional)] != positional:
        return "takes its arguments in another order"
    required = {name for name in today if name.isidentifier()} - set(recorded)
    return f"requires {', '.join(sorted(required))}" if required else ""


def list_defined_names(module):
    for statement in ast.parse(inspect.getsource(module)).body:
        if hasattr(statement, "name"):
            yield statement.name
        elif isinstance(statement, ast.Assign | ast.AnnAssign):
            for target in getattr(statement, "targets", None) or [statement.target]:
                yield from (node.id for node in ast.walk(target) if isinstance(node, ast.Name))


def describe_imports(rows):
    """Yield the lines of those names in the rows of `imports.txt` that the wdrip on `sys.path` has."""
    # Before wdrip said what is internal, all of `wdrip.models` and `wdrip.names` could be imported.
    is_all_public = not any(Path("docs").rglob("compatibility.md"))
    for path, *listed in map(str.split, rows):
        try:
            module = importlib.import_module(path)
        except ModuleNotFoundError:
            continue
        names = list_defined_names(module) if is_all_public and path.startswith("wdrip.") else ()
        for name in {*listed, *names} & vars(module).keys():
            if not name.startswith("_"):
                yield from describe(f"{path}:{name}", getattr(module, name))


if __name__ == "__main__":
    sys.stdout.write("\n".join(describe_imports(sys.stdin)))
