"""Prints data as JSON or YAML in the form of Kubernetes objects."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from wdrip.models.base.escaping import escape_controls, escape_json_controls

TABLES = ("table", "wide")
"""The table formats. `table` wraps on a narrow terminal; `wide` has more columns and never wraps."""

_SNAKE = re.compile(r"_([a-z0-9])")


def format_document(kind: str, content: Mapping[str, Any], output: str) -> str:
    """Return one object of this kind as `json` or `yaml`."""
    from wdrip.models.api.resources import API_VERSION

    return _serialize({"apiVersion": API_VERSION, "kind": kind, **camel_case_keys(content)}, output)


def format_list(
    kind: str, contents: Sequence[Mapping[str, Any]], output: str, fields: Mapping[str, Any] | None = None
) -> str:
    """Return a `<kind>List` as `json` or `yaml`, even for a single item. fields: more keys of the list."""
    from wdrip.models.api.resources import API_VERSION

    items = [{"apiVersion": API_VERSION, "kind": kind, **camel_case_keys(content)} for content in contents]
    document = {"apiVersion": API_VERSION, "kind": f"{kind}List", "items": items}
    return _serialize(document | camel_case_keys(fields or {}), output)


def format_json_line(kind: str, content: Mapping[str, Any]) -> str:
    """Return one object of that kind as JSON on one line, for a stream of them."""
    import json

    from wdrip.models.api.resources import API_VERSION

    document = {"apiVersion": API_VERSION, "kind": kind, **camel_case_keys(content)}
    return escape_json_controls(json.dumps(document, ensure_ascii=False))


def camel_case_keys(content: Any) -> Any:
    if isinstance(content, Mapping):
        return {_camel(key): camel_case_keys(value) for key, value in content.items()}
    if isinstance(content, list | tuple):
        return [camel_case_keys(value) for value in content]
    return content


def _camel(key: str) -> str:
    return _SNAKE.sub(lambda match: match[1].upper(), key)


def _serialize(content: object, output: str) -> str:
    if output == "json":
        import json

        return escape_json_controls(json.dumps(content, indent=2, ensure_ascii=False))
    import yaml

    from wdrip.models.base.files.editing import to_yaml

    text = yaml.safe_dump(content, sort_keys=False, allow_unicode=True)
    # PyYAML does not escape the characters that reverse the direction of text.
    return (text if escape_controls(text) == text else to_yaml(content)).rstrip()
