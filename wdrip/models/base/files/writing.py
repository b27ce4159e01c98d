"""Writes YAML and JSON that wdrip and kubectl read back as the same data."""

import json
import re
from typing import Any

import yaml

from wdrip.models.base.text import escape_controls, escape_json_controls

_NEEDS_QUOTES = re.compile(r"[yYnN]|[-+.0-9][-+.0-9_eE]*|[-+]?0[xXoObB].*")
"""What another reader may take for a boolean or a number, although PyYAML does not."""
_ADDRESS_OR_VERSION = re.compile(r"[0-9]+(\.[0-9]+){2,}")
_LINES = re.compile(r"([!-~][ -~]*\n)+")


class _Dumper(yaml.SafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        del data
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    style = None
    if _LINES.fullmatch(text):
        style = "|"
    elif not (text.isascii() and text.isprintable()) or (
        _NEEDS_QUOTES.fullmatch(text) and not _ADDRESS_OR_VERSION.fullmatch(text)
    ):
        style = '"'
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _represent_text)


def to_yaml(data: Any) -> str:
    """Return a mapping or a list in block style, with a newline at the end."""
    text = yaml.dump(data, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=2**30)
    # Such characters are only in double quotes, where an escape has the same meaning.
    return escape_controls(text)


def to_json(data: Any, indent: int | None = None) -> str:
    return escape_json_controls(json.dumps(data, indent=indent, ensure_ascii=False))
