"""Validates objects against the schemas of the CRDs."""

import re
from typing import Any


def version_of(crd: dict[str, Any]) -> dict[str, Any]:
    (version,) = crd["spec"]["versions"]
    return dict(version)


def schema_of(crd: dict[str, Any]) -> dict[str, Any]:
    return dict(version_of(crd)["schema"]["openAPIV3Schema"])


def accepts(schema: dict[str, Any], value: Any) -> bool:
    """The part of OpenAPI v3 that the CRDs use; keys that they do not know are refused here."""
    if value is None:
        return bool(schema.get("nullable", False))
    kinds = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool}
    if schema.get("x-kubernetes-int-or-string"):
        schema = {**schema, "type": "string" if isinstance(value, str) else "integer"}
    if not isinstance(value, kinds[schema["type"]]) or (
        isinstance(value, bool) and schema["type"] != "boolean"
    ):
        return False
    if isinstance(value, dict):
        alternatives = schema.get("anyOf", [{}])
        return accepts_keys(schema, value) and any(has_required(item, value) for item in alternatives)
    if isinstance(value, list):
        keys = schema.get("x-kubernetes-list-map-keys")
        named = [tuple(item.get(key) for key in keys) for item in value] if keys else []
        return (
            len(value) <= schema.get("maxItems", len(value))
            and len(named) == len(set(named))
            and all(accepts(schema["items"], item) for item in value)
        )
    if isinstance(value, str):
        return (
            re.fullmatch(schema.get("pattern", ".*"), value, re.DOTALL) is not None
            and len(value) <= schema.get("maxLength", len(value))
            and value in schema.get("enum", [value])
        )
    return bool(schema.get("minimum", value) <= value <= schema.get("maximum", value))


def has_required(schema: dict[str, Any], value: dict[str, Any]) -> bool:
    below = [(item, value[key]) for key, item in schema.get("properties", {}).items() if key in value]
    return set(schema.get("required", ())) <= set(value) and all(has_required(*item) for item in below)


def accepts_keys(schema: dict[str, Any], value: dict[str, Any]) -> bool:
    if "additionalProperties" in schema:
        return len(value) <= schema["maxProperties"] and all(
            accepts(schema["additionalProperties"], item) for item in value.values()
        )
    properties = schema.get("properties", {})
    if set(properties) <= {"name"}:
        # Metadata, of which a schema may know the name only.
        return all(accepts(properties[key], value[key]) for key in properties)
    return set(schema.get("required", ())) <= set(value) <= set(properties) and all(
        accepts(properties[key], item) for key, item in value.items()
    )
