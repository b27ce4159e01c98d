"""The state that one run of a cluster's workflow passes to the next, which may be an older or newer version.

What the reading version does not know is dropped where it is not essential: otherwise a roll-out could not be
rolled back. Nothing is dropped of the cluster's identity and of what a person asked for.
"""

import copy
from collections.abc import Callable, Collection
from typing import Any, TypeVar

from pydantic import BaseModel, ConfigDict, ValidationError

_ROUNDS = 20
"""Dropping something can reveal a further problem; each round drops at least one."""

_Loc = tuple[int | str, ...]
_Whole = TypeVar("_Whole", bound=BaseModel)


class WorkflowState(BaseModel):
    """A part of that state which is read without what this version does not know."""

    model_config = ConfigDict(extra="ignore", frozen=True)


def read_workflow_state(
    document: object,
    validate: Callable[[object], _Whole],
    *,
    memory: Collection[_Loc],
    needed: Collection[_Loc],
    notes: Collection[str],
) -> _Whole:
    """The model, without unknown fields and without parts of the memory that are not understood.

    memory: the parts that can be forgotten, as paths; the field below such a path is left out whole, since
    half of it may say what is not true. needed: fields of them without which the model would say something
    else. notes: names of lists in them whose items stand for themselves, so that one alone is left out.
    Raises ValidationError for anything else.
    """
    for round_ in range(_ROUNDS):
        try:
            return validate(document)
        except ValidationError as error:
            if round_ == 0:
                document = copy.deepcopy(document)
            problems = error.errors(include_url=False, include_input=False, include_context=False)
            # The last items of a list first: the indexes of the others stay the same.
            found = {_left_out(each["loc"], each["type"], memory, notes) for each in problems}
            wanted = sorted(found - {(), *needed}, key=_order, reverse=True)
            removed = [_remove(document, loc) for loc in wanted]
            if not any(removed):
                raise
    return validate(document)


def _order(loc: _Loc) -> list[tuple[int, str]]:
    return [(part, "") if isinstance(part, int) else (-1, part) for part in loc]


def _left_out(loc: _Loc, kind: str, memory: Collection[_Loc], notes: Collection[str]) -> _Loc:
    """Which part to drop because of a problem there; empty: none."""
    if kind == "extra_forbidden":
        return loc
    for number, part in enumerate(loc[:-1]):
        if part in notes and isinstance(loc[number + 1], int) and _below(loc[:number], memory) is not None:
            return loc[: number + 2]
    below = _below(loc[:-1], memory)
    return () if below is None else loc[: len(below) + 1]


def _below(loc: _Loc, memory: Collection[_Loc]) -> _Loc | None:
    """The longest of the paths that contain `loc`."""
    paths = [each for each in memory if loc[: len(each)] == each]
    return max(paths, key=len, default=None)


def _remove(document: object, loc: _Loc) -> bool:
    """Take it out of the document; whether it was there."""
    *path, last = loc
    place: Any = document
    for part in path:
        inside = (isinstance(place, dict) and part in place) or (
            isinstance(place, list) and isinstance(part, int) and part < len(place)
        )
        # Names of a union's members are in no document.
        place = place[part] if inside else place
    if isinstance(place, dict) and last in place:
        del place[last]
        return True
    if isinstance(place, list) and isinstance(last, int) and last < len(place):
        del place[last]
        return True
    return False
