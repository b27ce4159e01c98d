"""Removing secrets from the logs of machines, and from documents, before they are stored."""

import re

HIDDEN = "[hidden]"

_PATTERNS = (
    # A private key, also if its end was cut off.
    (r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", HIDDEN),
    # The end of a private key whose beginning was cut off: machines send only the ends of their logs.
    (
        r"\A((?:wdrip [^\n]*\n)?)(?:[ \t]*[A-Za-z0-9+/=]+\r?\n)+[ \t]*-----END [A-Z ]*PRIVATE KEY-----",
        rf"\1{HIDDEN}",
    ),
    # A private key in base64, as Secrets hold it. Certificates are public.
    (r"\bLS0tLS1CRUdJTiB(?!DRVJU)[\w+/=]+", HIDDEN),
    # The query of a pre-signed URL, with its signature.
    (r"(https?://[^\s?\"'<>]+)\?[^\s\"'<>]*", rf"\1?{HIDDEN}"),
    # The user and password in a URL.
    (r"((?:https?|socks[45][ah]?|smtps?)://)[^\s/@\"']+@", rf"\1{HIDDEN}@"),
    # The webhooks of Slack and Feishu have their secret in the path.
    (r"(hooks\.slack\.com/|/open-apis/bot/v2/hook/)[\w/-]+", rf"\1{HIDDEN}"),
    # kubeadm's tokens.
    (r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b", HIDDEN),
    (r"(--certificate-key[ =])\S+", rf"\1{HIDDEN}"),
    # The value of a flag such as `--db-password VALUE`.
    (
        r"(?i)((?<!\S)--?[\w-]{0,40}(?:secret|password|passwd|token) +)(?!\[hidden\])[^\s-]\S{5,}",
        rf"\1{HIDDEN}",
    ),
    # JSON Web Tokens, as service accounts have them.
    (r"\beyJ[\w-]+\.[\w-]+\.[\w-]*", HIDDEN),
    (r"(?i)\b((?:proxy-)?authorization[\"']?\s*[:=]\s*[\"']?(?:bearer|basic)?\s*)[^\s\"']+", rf"\1{HIDDEN}"),
    (r"(?i)\b(bearer\s+)[\w.~+/=-]{8,}", rf"\1{HIDDEN}"),
    # Access keys of Alibaba Cloud: their ids, and by name their secrets.
    (r"\b(?:LTAI|STS\.)[A-Za-z0-9]{8,}\b", HIDDEN),
    # A registry's login in base64, as containerd's and Docker's configurations hold it.
    (r"(\bauth(?:\\?[\"'])?\s*[:=]\s*\\?[\"'])[A-Za-z0-9+/=]{8,}", rf"\1{HIDDEN}"),
    # A quoted password may have spaces and punctuation.
    (
        r"(?i)(passw(?:or)?d[\w-]{0,40}(?:\\?[\"'])?\s*[:=]\s*(\\?[\"']))(?:(?!\2)[^\n]){1,200}(?=\2)",
        rf"\1{HIDDEN}",
    ),
    # Any other `NAME=VALUE` or `NAME: VALUE` whose name suggests a secret.
    (
        r"(?i)(\b[\w-]{0,40}(?:secret|password|passwd|token|client-key-data|private[-_]?key)[\w-]{0,40}"
        r"(?:\\?[\"'])?\s*[:=]\s*(?:\\?[\"'])?)"
        r"(?!\[hidden\])[^\s\"',;}]{6,}",
        rf"\1{HIDDEN}",
    ),
)
_COMPILED = tuple((re.compile(pattern, re.DOTALL), replacement) for pattern, replacement in _PATTERNS)
_KEY_END = re.compile(r"-----END [A-Z ]*PRIVATE KEY-----")
_SECRET_NAME = re.compile(r"(?i)secret|passw(?:or)?d|token|credential|private[-_]?key|user[-_]?data")


def redact(log: str) -> str:
    """Replace everything in the log that looks like a secret with HIDDEN."""
    for pattern, replacement in _COMPILED:
        log = pattern.sub(replacement, log)
    return _hide_cut_keys(log) if _KEY_END.search(log) else log


def redact_document(document: object, key: str = "") -> object:
    """Redact every string of a JSON document. `key` is the document's key in its parent."""
    if isinstance(document, dict):
        return {name: redact_document(value, str(name)) for name, value in document.items()}
    if isinstance(document, list):
        return [redact_document(item, key) for item in document]
    if not isinstance(document, str):
        return document
    return HIDDEN if document and _SECRET_NAME.search(key) else redact(document)


def _hide_cut_keys(log: str) -> str:
    """Hide each private key that lacks its BEGIN line: its END line, and the base64 lines above that."""
    lines: list[str] = []
    for line in log.split("\n"):
        end = _KEY_END.search(line)
        if end:
            _drop_trailing_base64(lines)
        lines.append(HIDDEN + line[end.end() :] if end else line)
    return "\n".join(lines)


def _drop_trailing_base64(lines: list[str]) -> None:
    """Remove a key's base64 body from the end of `lines`. A line may have a prefix, such as a timestamp."""
    # Only the last line of a key may be short.
    shortest = 1
    while lines and _is_base64(lines[-1].rstrip().rpartition(" ")[2], shortest):
        lines.pop()
        shortest = 40


def _is_base64(word: str, shortest: int) -> bool:
    return len(word) >= shortest and re.fullmatch(r"[A-Za-z0-9+/=]+", word) is not None
