"""Converts YAML nodes as kubectl does: `0644` is octal, `no` is false, and a date is a string."""

import base64
import math
import re
import sys
from typing import Any

from wdrip.models.base.files.tree import LIST, NULLS, SCALAR, TAG_PREFIX, Node, NodeError

_WORDS: dict[str, bool | None] = {
    **dict.fromkeys(NULLS),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
}
_NUMBER_START = frozenset("0123456789+-.")
_INTEGER = re.compile(
    r"[-+]?(?:0[xX][0-9a-fA-F]+|0[oO][0-7]+|0[bB][01]+|(?P<octal>0[0-7]+)|0|[1-9][0-9]{0,19})"
)
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_NOT_FINITE = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_RESOLVED_TAGS = frozenset(f"{TAG_PREFIX}{name}" for name in ("int", "float", "bool", "null"))


def read_as_kubectl(node: Node) -> Any:
    """Return the node as JSON data. Raises NodeError."""
    if node.kind is SCALAR:
        return _read_scalar(node)
    if node.kind is LIST:
        return [read_as_kubectl(child) for child in node.children]
    result: dict[str, Any] = {}
    # The last value of a key counts, even if it comes from `<<`.
    for key, value in node.pairs():
        if key.text == "<<" and key.is_merge_key:
            for mapping in value.merged():
                result.update(read_as_kubectl(mapping))
        else:
            result[_read_key(key)] = read_as_kubectl(value)
    return result


def _read_key(node: Node) -> str:
    key = _read_scalar(node) if node.kind is SCALAR else None
    if isinstance(key, str):
        # Large manifests repeat the same few keys, so sharing them saves memory.
        return sys.intern(key)
    if key is None:
        problem = "has a key that is not text, as in an unrendered template's `{{ … }}`"
        raise NodeError(node.line, problem, "render the template, or put the text in quotes")
    # A boolean or a number becomes text, as in JSON: the key `on` is read as `true`.
    return str(key).lower()


def _read_scalar(node: Node) -> Any:
    """Convert a scalar to None, a boolean, a number or a string, by kubectl's rules."""
    text = node.text
    if not node.plain and node.tag not in _RESOLVED_TAGS:
        return decode_binary(node) if node.tag == f"{TAG_PREFIX}binary" else text
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in _NUMBER_START:
        return text
    if _NOT_FINITE.fullmatch(text):
        raise NodeError(node.line, "has a number that JSON cannot represent", "put it in quotes")
    digits = text if text[0] == "." else text.replace("_", "")
    if match := _INTEGER.fullmatch(digits):
        number = int(digits, 8 if match["octal"] else 0)
        # Go reads an integer that does not fit into 64 bits as a float or as text.
        if -(2**63) <= number < 2**64:
            return number
    if _FLOAT.fullmatch(digits) and math.isfinite(real := float(digits)):
        return int(real) if real.is_integer() and abs(real) < 2**63 else real
    return text


def decode_binary(node: Node) -> str:
    try:
        return base64.b64decode(node.text).decode(errors="replace")
    except ValueError:
        raise NodeError(node.line, "has a `!!binary` value that is not base64", "encode it again") from None
