"""The state that one run of a cluster's workflow passes to the next, which may be an older or newer version.

The reading version drops the optional parts that it cannot parse, so that a worker version can be rolled
back. The cluster's identity and the user's requests are never dropped.
"""

import copy
from collections.abc import Callable, Collection
from typing import Any, TypeVar

from pydantic import BaseModel, ConfigDict, ValidationError

_MAX_ROUNDS = 20
"""Dropping something can reveal a further problem; each round drops at least one."""

_Loc = tuple[int | str, ...]
_Model = TypeVar("_Model", bound=BaseModel)


class WorkflowState(BaseModel):
    """A part of that state. Unknown fields are ignored when it is read."""

    model_config = ConfigDict(extra="ignore", frozen=True)


def read_workflow_state(
    document: object,
    validate: Callable[[object], _Model],
    *,
    memory: Collection[_Loc],
    needed: Collection[_Loc],
    notes: Collection[str],
) -> _Model:
    """Validate the state, dropping unknown fields and the optional parts that cannot be parsed.

    memory: paths of the optional parts. An invalid field below such a path is dropped as a whole, since a
    part of it could be misleading.
    needed: fields in those parts that must not be dropped, because the state would then mean something else.
    notes: names of lists in those parts whose items are independent, so that a single item can be dropped.

    Raises ValidationError for any other problem.
    """
    for round_ in range(_MAX_ROUNDS):
        try:
            return validate(document)
        except ValidationError as error:
            if round_ == 0:
                # Leave the caller's document unchanged. A valid one, the usual case, needs no copy.
                document = copy.deepcopy(document)
            problems = error.errors(include_url=False, include_input=False, include_context=False)
            paths = {
                _find_part_to_drop(problem["loc"], problem["type"], memory, notes) for problem in problems
            }
            # Remove the last items of a list first, so that the indexes of the others stay the same.
            to_drop = sorted(paths - {(), *needed}, key=_sort_key, reverse=True)
            removed = [_remove(document, loc) for loc in to_drop]
            if not any(removed):
                raise
    return validate(document)


def _sort_key(loc: _Loc) -> list[tuple[int, str]]:
    """Make paths comparable, although they mix list indexes and keys."""
    return [(part, "") if isinstance(part, int) else (-1, part) for part in loc]


def _find_part_to_drop(
    loc: _Loc, error_type: str, optional_paths: Collection[_Loc], list_names: Collection[str]
) -> _Loc:
    """Return the path to drop from the state because of a pydantic error at `loc`; empty if there is none.

    An unknown field is always dropped. An invalid value is dropped only below one of the `optional_paths`.
    """
    if error_type == "extra_forbidden":
        return loc
    # In one of the named lists, drop only the invalid item. Its path ends with the list's name and an index.
    for depth, part in enumerate(loc[:-1]):
        is_list_item = part in list_names and isinstance(loc[depth + 1], int)
        if is_list_item and _find_enclosing_path(loc[:depth], optional_paths) is not None:
            return loc[: depth + 2]
    # Elsewhere, drop the whole field that is directly below the optional path.
    enclosing = _find_enclosing_path(loc[:-1], optional_paths)
    return () if enclosing is None else loc[: len(enclosing) + 1]


def _find_enclosing_path(loc: _Loc, memory: Collection[_Loc]) -> _Loc | None:
    """Return the longest path in `memory` that is a prefix of `loc`, or None."""
    paths = [path for path in memory if loc[: len(path)] == path]
    return max(paths, key=len, default=None)


def _remove(document: object, loc: _Loc) -> bool:
    """Remove the value at `loc` from the document. True if it was there."""
    *path, last = loc
    parent: Any = document
    for part in path:
        is_key = isinstance(parent, dict) and part in parent
        is_index = isinstance(parent, list) and isinstance(part, int) and part < len(parent)
        # A location also contains the names of union members, which are not keys of the document.
        parent = parent[part] if is_key or is_index else parent
    if isinstance(parent, dict) and last in parent:
        del parent[last]
        return True
    if isinstance(parent, list) and isinstance(last, int) and last < len(parent):
        del parent[last]
        return True
    return False
