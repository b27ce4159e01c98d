"""Compares a manifest with the object that wdrip 0.6.0 or earlier applied from its file.

Those releases kept no copy of the file. The object's `managedFields` stand in for it: a field that another
manager owns was changed in the cluster, and any other difference is taken for an edit of the file.
"""

import base64
import json
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]

_SCALING_IS_RECORDED_SINCE = 22
"""Before this minor version, `kubectl scale` leaves the size with its former manager."""
_SIZES: Json = {"f:spec": {"f:replicas": {}, "f:infra": {"f:desiredCapacity": {}}}}
_SERVER_FIELDS = ("status", "metadata.managedFields", "metadata.resourceVersion", "metadata.generation")


@dataclass(frozen=True)
class Comparison:
    """What applying the manifest would do. Fields are named without their values, which may be secret."""

    exists: bool
    changed: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()
    """The fields that differ from the manifest, and keep their value."""


def keep_edits(manifest: Json, live: Json, manager: str, minor_version: int) -> tuple[Json, tuple[str, ...]]:
    """Return the manifest with the live value of each field that others have changed, and those fields."""
    merged = _without_string_data(deepcopy(manifest))
    entries = live["metadata"].get("managedFields") or ()
    owned = [entry.get("fieldsV1") or {} for entry in entries if entry.get("manager") != manager]
    if minor_version < _SCALING_IS_RECORDED_SINCE:
        owned.append(_SIZES)
    kept = {path for fields in owned for path in _copy_owned(fields, live, merged, "")}
    return merged, tuple(sorted(path for path in kept if path.partition(".")[0] != "status"))


def list_changed_fields(before: Any, after: Any, path: str = "") -> Iterator[str]:
    """Yield the paths at which two states of an object differ."""
    if before == after or path in _SERVER_FIELDS:
        return
    if isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            yield from list_changed_fields(before.get(key), after.get(key), _join(path, key))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, pair in enumerate(zip(before, after, strict=True)):
            yield from list_changed_fields(*pair, f"{path}[{index}]")
    else:
        yield path


def _copy_owned(fields: Json, live: Any, target: Any, path: str) -> Iterator[str]:
    """Copy the values of a FieldsV1 set from `live` over those in `target`. Yield the paths that differed."""
    for selector, children in fields.items():
        source, place = _locate(selector, live), _locate(selector, target)
        if source is None or place is None:
            continue
        here = f"{path}[{place}]" if isinstance(place, int) else _join(path, place)
        if children:
            yield from _copy_owned(children, live[source], target[place], here)
        elif target[place] != live[source]:
            target[place] = live[source]
            yield here


def _locate(selector: str, parent: Any) -> str | int | None:
    """Return the key or index that a FieldsV1 selector names: `f:KEY`, or `k:` with an item's keys."""
    kind, _, text = selector.partition(":")
    if kind == "f" and isinstance(parent, dict) and text in parent:
        return text
    if kind == "k" and isinstance(parent, list):
        keys = json.loads(text).items()
        for index, item in enumerate(parent):
            # The protocol is one of a port's keys, and manifests may omit it.
            if isinstance(item, dict) and keys <= ({"protocol": "TCP"} | item).items():
                return index
    return None


def _without_string_data(manifest: Json) -> Json:
    """Move a Secret's `stringData` to `data`. It would overwrite `data`, whoever manages that."""
    texts = manifest.get("stringData")
    is_valid = isinstance(texts, dict) and all(isinstance(text, str) for text in texts.values())
    if manifest["kind"] == "Secret" and is_valid and isinstance(data := manifest.get("data") or {}, dict):
        texts = manifest.pop("stringData")
        manifest["data"] = data | {key: base64.b64encode(texts[key].encode()).decode() for key in texts}
    return manifest


def _join(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
