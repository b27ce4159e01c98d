"""Escapes text from users, machines and webhooks, so that terminals and Markdown show it as text."""

import re

_CONTROLS = "\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
_CONTROL = re.compile(f"[{_CONTROLS}]")
_CONTROL_IN_JSON = re.compile(f"[{_CONTROLS}\ufeff\ufffe\uffff]")

_MARKUP = r"[\\`*\[\]<~|]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])|^[-+#>=]|(?<=\d)[.)](?= |$)"
"""What can start markup in CommonMark and GitHub's extensions. `_` inside a word cannot."""
_ANY_MARKUP = re.compile(_MARKUP)
_CODE_OR_MARKUP = re.compile(rf"(?P<code>(?<!`)`[^`]+`(?!`))|{_MARKUP}")
_LIST_NUMBER = re.compile(r"\d{1,9}")


def escape_controls(text: str) -> str:
    """Return the text with control characters other than tab and newline written as escapes, such as `\\x1b`.

    Messages quote machines and webhooks, which must not move the cursor or reorder what a terminal shows.
    """
    return _CONTROL.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def escape_json_controls(serialized: str) -> str:
    """Return equivalent JSON without the control characters that `ensure_ascii=False` leaves in it."""
    return _CONTROL_IN_JSON.sub(lambda match: f"\\u{ord(match[0]):04x}", serialized)


def escape_markdown(text: str, *, keep_code: bool = False) -> str:
    """Return one line of Markdown that renders as the text: without links, images, HTML or emphasis.

    `keep_code` is for wdrip's own messages, which have commands in backticks. Markup has no effect there.
    """
    line = escape_controls(" ".join(text.split()))

    def escape(match: re.Match[str]) -> str:
        # `1.` and `1)` are markup only at the start of the line, where they begin a list.
        is_plain_text = match[0] in ".)" and not _LIST_NUMBER.fullmatch(line, 0, match.start())
        return match[0] if match.lastgroup == "code" or is_plain_text else f"\\{match[0]}"

    return (_CODE_OR_MARKUP if keep_code else _ANY_MARKUP).sub(escape, line)
