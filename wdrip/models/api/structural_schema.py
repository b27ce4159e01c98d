"""Turns a model into the structural schema that a CRD needs: without references, and with one type each."""

import re
from typing import Any

from pydantic import BaseModel

Schema = dict[str, Any]

_NOT_FOR_KUBERNETES = ("title", "default", "$defs")
"""The API server would write a default into users' objects."""


def structural_schema(model: type[BaseModel]) -> Schema:
    root = model.model_json_schema(by_alias=True)

    def convert(schema: Schema) -> Schema:
        if "$ref" in schema:
            target = root["$defs"][schema["$ref"].rpartition("/")[2]]
            return convert(_without(target, "description") | _without(schema, "$ref"))
        if "anyOf" in schema:
            first, *others = (one for one in schema["anyOf"] if one.get("type") != "null")
            if others:
                first = _without(first | others[0], "type") | {"x-kubernetes-int-or-string": True}
            return convert(first | _without(schema, "anyOf"))
        result = _without(schema, *_NOT_FOR_KUBERNETES, "additionalProperties")
        if "properties" in schema:
            result["properties"] = {name: convert(one) for name, one in schema["properties"].items()}
        result |= {key: convert(schema[key]) for key in ("items", "additionalProperties") if schema.get(key)}
        if schema.get("type") == "integer":
            result["format"] = "int32"
        if (
            schema.get("type") == "string"
            and "enum" not in schema
            and re.search(schema.get("pattern", ""), "")
        ):
            # The API server of the 1.20 package, which is built with a newer Go than its release, validates
            # an empty string as null.
            result["nullable"] = True
        return result

    return convert(root)


def _without(schema: Schema, *keys: str) -> Schema:
    return {key: value for key, value in schema.items() if key not in keys}
