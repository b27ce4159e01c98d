"""Keeps the released names of renamed parameters and members working. See docs/reference/compatibility.md."""

import dataclasses
import inspect
from collections.abc import Callable, Mapping
from functools import wraps
from operator import attrgetter
from typing import Any, TypeVar, cast

from pydantic import AliasChoices, BaseModel

_Function = TypeVar("_Function", bound=Callable[..., Any])


def alias_parameters(**aliases: str) -> Callable[[_Function], _Function]:
    """Return a decorator with which a function also accepts each `old="new"` parameter by its old name."""

    def decorate(function: _Function) -> _Function:
        def call(*arguments: Any, **keywords: Any) -> Any:
            return function(*arguments, **_rename_keys(keywords, aliases))

        async def call_async(*arguments: Any, **keywords: Any) -> Any:
            return await call(*arguments, **keywords)

        wrapper = wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)
        vars(wrapper).update(parameter_aliases=aliases, __signature__=_extend_signature(function, aliases))
        return cast("_Function", wrapper)

    return decorate


def alias_classmethod_parameters(cls: type, name: str, /, **aliases: str) -> None:
    """Apply `alias_parameters` to a class method of an existing class, unless that was done before."""
    function = getattr(cls, name).__func__
    if not hasattr(function, "parameter_aliases"):
        setattr(cls, name, classmethod(alias_parameters(**aliases)(function)))


def alias_members(cls: Any, /, **aliases: str) -> None:
    """Make each `old="new"` field, property or method of a class available under its old name too.

    A field's old name also works in the constructor, and in a model's input. Call this for a nested model
    before the model that contains it.
    """
    # Temporal's sandbox runs a module again for every workflow, but the class may be shared.
    if aliases.keys() <= vars(cls).keys():
        return
    for old, new in aliases.items():
        member = inspect.getattr_static(cls, new, None)
        setattr(cls, old, member if inspect.isfunction(member) else property(attrgetter(new)))
    if issubclass(cls, BaseModel):
        if fields := {old: new for old, new in aliases.items() if new in cls.model_fields}:
            _alias_model_fields(cls, fields)
    elif dataclasses.is_dataclass(cls):
        setattr(cls, "__init__", alias_parameters(**aliases)(vars(cls)["__init__"]))  # noqa: B010


def _alias_model_fields(model: Any, aliases: Mapping[str, str]) -> None:
    """Make a pydantic model accept the old field names, both in its input and in `model_copy`."""
    for old, new in aliases.items():
        model.model_fields[new].validation_alias = AliasChoices(new, old)
    model.model_rebuild(force=True)

    def model_copy(self: BaseModel, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Any:
        # An update is not validated, so an old name would be ignored silently.
        return BaseModel.model_copy(self, update=_rename_keys(update or {}, aliases), deep=deep)

    model.model_copy = model_copy


def _rename_keys(values: Mapping[str, Any], aliases: Mapping[str, str]) -> dict[str, Any]:
    for old, new in aliases.items():
        if old in values and new in values:
            raise TypeError(f"got both {new!r} and its former name {old!r}")
    return {aliases.get(name, name): value for name, value in values.items()}


def _extend_signature(function: Callable[..., Any], aliases: Mapping[str, str]) -> inspect.Signature:
    """Return a signature that binds either name, for callers that check it, such as `create_autospec`."""
    signature = inspect.signature(function)
    parameters, is_optional = [], False
    for parameter in signature.parameters.values():
        # Python allows no required parameter after an optional one.
        is_optional = is_optional or parameter.name in aliases.values()
        needs_default = is_optional and parameter.default is parameter.empty
        parameters.append(parameter.replace(default=...) if needs_default else parameter)
    for old, new in aliases.items():
        renamed = signature.parameters[new]
        parameters.append(renamed.replace(name=old, kind=renamed.KEYWORD_ONLY, default=...))
    return signature.replace(parameters=parameters)
