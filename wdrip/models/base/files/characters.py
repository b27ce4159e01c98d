"""Recognizes characters and placeholders that look right in an editor, but are not what the user meant."""

import re
import unicodedata

Cause = tuple[str, str]
"""A problem such as `has a full-width colon`, and its remedy."""

OR_QUOTE = ", or put the text in straight quotes if this is intended"
OR_TAG = ", or write `!!str` before the value if this is intended"

_NAMES = {
    "：": ("a full-width colon", ":"),
    "，": ("a full-width comma", ","),
    "、": ("an ideographic comma", ","),
    "。": ("an ideographic full stop", "."),
    "【": ("a full-width bracket", "["),
    "】": ("a full-width bracket", "]"),
    **dict.fromkeys("“”„「」", ("a curly quote", '"')),
    **dict.fromkeys("‘’", ("a curly quote", "'")),
    **dict.fromkeys("‐‑‒–—−", ("a typographic dash", "-")),
}
_SPACES = {"\u3000": "a full-width space", "\xa0": "a no-break space"}
_CONTROLS = {"\r": "a carriage return", "\n": "a line break", "\t": "a tab"}
_INVISIBLE = "\xa0\xad\u2000-\u200f\u202a-\u202f\u2060\u3000\ufeff"
_LOOKALIKE = re.compile(f"[{''.join(_NAMES)}{_INVISIBLE}\uff01-\uff5e]")
_AROUND_TEXT = re.compile(f"^[{_INVISIBLE}]|[{_INVISIBLE}](?=[#＃]|$)|^[“”‘’](?=.*[“”‘’]$)")
_COMMENT_IN_VALUE = re.compile(r"\s(＃)|^[ -~]+?([#＃]) ?[\u4e00-\u9fff]")
_APOSTROPHE = re.compile(r"(?<=[a-zA-Z])’(?=[a-z])")
_NOT_ASCII = re.compile("[^!-~]")
_VARIABLE = re.compile(r"\$\{[A-Za-z_]\w{0,63}(?::?[-=?+][^{}]{0,200})?\}", re.ASCII)
_SHELL_VARIABLE = re.compile(r"\$(?:env:)?[A-Za-z_]\w*|%[A-Z_][A-Z0-9_]+%|\$\(.+\)", re.ASCII)
_EXPAND = "write its value, or expand the file with envsubst"


def is_variable(text: str) -> bool:
    """True if the whole text is one `${VAR}`."""
    return _VARIABLE.fullmatch(text) is not None


def find_shell_variable(text: str) -> Cause | None:
    """Recognize `$VAR`, `%VAR%` and `$(command)`. The message omits the text, which may be a password."""
    if not _SHELL_VARIABLE.fullmatch(text):
        return None
    return "looks like a shell variable, but is not expanded", _EXPAND


def hide_secret(cause: Cause) -> Cause:
    """Return the problem and remedy without the characters and variable names quoted from a secret."""
    problem, hid_character = re.subn(r" \(\w, U\+\w+\)", "", cause[0])
    problem = re.sub(r"the (unexpanded variable) \S+", r"an \1", problem)
    # The original remedy would reveal the character too.
    return problem, "type it again in ASCII characters" if hid_character else cause[1]


def is_other_script(text: str) -> bool:
    """True if the text has non-ASCII characters other than lookalikes, as a Chinese name does."""
    return not _LOOKALIKE.sub("", text).isascii()


def find_variable(text: str) -> Cause | None:
    """Find an unexpanded `${VAR}`."""
    match = _VARIABLE.search(text)
    if match is None:
        return None
    # Omit the variable's default value, which may be a secret.
    name = re.split(r"\W", match[0][2:])[0]
    return f"has the unexpanded variable ${{{name}}}", _EXPAND


def find_lookalike(text: str) -> Cause | None:
    """Find the first character that an input method or a word processor puts in place of an ASCII one."""
    match = _LOOKALIKE.search(text)
    return describe_character(match[0]) if match else None


def find_non_ascii(text: str) -> Cause | None:
    match = _NOT_ASCII.search(text)
    return describe_character(match[0]) if match else None


def find_typing_error(text: str) -> Cause | None:
    """Find a lookalike character in unquoted text. Chinese punctuation in Chinese text is accepted."""
    if text.isascii():
        return None
    if match := _AROUND_TEXT.search(text):  # Invisible characters at either end, or curly quotes around it.
        return _describe_unquoted(match[0])
    if comment := _COMMENT_IN_VALUE.search(text):
        # YAML has not recognized a comment, and has made it part of the value.
        is_ascii_hash = comment[2] == "#"  # Otherwise it is the full-width character.
        problem = "has a `#` without a space before it" if is_ascii_hash else describe_character("＃")[0]
        return problem, f"begin a comment with a space and `#`{OR_QUOTE}"
    if is_other_script(text):
        return None
    match = _LOOKALIKE.search(_APOSTROPHE.sub("", text))  # A curly apostrophe in a word is accepted.
    return _describe_unquoted(match[0]) if match else None


def _describe_unquoted(character: str) -> Cause:
    """Describe an unexpected character, and offer quoting the text as a second remedy."""
    problem, remedy = describe_character(character)
    return problem, remedy + OR_QUOTE


def find_separator(text: str) -> Cause | None:
    """Find a Chinese comma in an item of a `[…]` list, where it was probably meant as a separator."""
    match = re.search("[，、]", text)
    if match is None:
        return None
    problem, remedy = describe_character(match[0])
    return problem, remedy + OR_QUOTE


def describe_character(character: str) -> Cause:
    """Return the problem and the remedy for an unexpected character, e.g. `has a curly quote`."""
    code = f"U+{ord(character):04X}"
    if character in _NAMES:
        name, meant = _NAMES[character]
        return f"has {name} ({character}, {code})", f"type `{meant}` in its place"
    if "\uff01" <= character <= "\uff5e":
        meant = unicodedata.normalize("NFKC", character)
        return f"has a full-width character ({character}, {code})", f"type `{meant}` in its place"
    if character in _SPACES:
        return f"has {_SPACES[character]} ({code})", "remove it or type an ordinary space"
    if character == " ":
        return "has a space", "remove it"
    if not character.isprintable():
        return f"has {_CONTROLS.get(character, 'an invisible character')} ({code})", "remove it"
    return f"has a character that is not ASCII ({character}, {code})", "use ASCII characters only"
