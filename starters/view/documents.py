"""How output is printed: tables for people, or data as JSON and YAML in Kubernetes' own form."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

TABLES = ("table", "wide")
"""Forms for people: a table folds on a narrow terminal, a wide one has more columns and never folds."""

_SNAKE = re.compile(r"_([a-z0-9])")


def document(kind: str, content: Mapping[str, Any], output: str) -> str:
    """One object of that kind as text. output: `json` or `yaml`."""
    from wdrip.models.api.resources import API_VERSION

    return _text({"apiVersion": API_VERSION, "kind": kind, **camel(content)}, output)


def listing(kind: str, contents: Sequence[Mapping[str, Any]], output: str) -> str:
    """A list of objects of that kind as text; a list even of one: there may be more the next time."""
    from wdrip.models.api.resources import API_VERSION

    items = [{"apiVersion": API_VERSION, "kind": kind, **camel(each)} for each in contents]
    return _text({"apiVersion": API_VERSION, "kind": f"{kind}List", "items": items}, output)


def one_line(kind: str, content: Mapping[str, Any]) -> str:
    """One object of that kind as JSON on one line, for a stream of them."""
    import json

    from wdrip.models.api.resources import API_VERSION

    return json.dumps({"apiVersion": API_VERSION, "kind": kind, **camel(content)}, ensure_ascii=False)


def camel(content: Any) -> Any:
    """The same with each key in camelCase."""
    if isinstance(content, Mapping):
        return {_camel(key): camel(each) for key, each in content.items()}
    if isinstance(content, list | tuple):
        return [camel(each) for each in content]
    return content


def _camel(key: str) -> str:
    return _SNAKE.sub(lambda found: found[1].upper(), key)


def _text(content: object, output: str) -> str:
    if output == "json":
        import json

        return json.dumps(content, indent=2, ensure_ascii=False)
    import yaml

    return yaml.safe_dump(content, sort_keys=False, allow_unicode=True).rstrip()
