"""Removing secrets from the logs of machines before they are stored."""

import re

HIDDEN = "[hidden]"

_PATTERNS = (
    # A private key, also if its end was cut off.
    (r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", HIDDEN),
    # Its end, where the beginning was cut off: machines send the ends of their logs.
    (
        r"\A((?:wdrip [^\n]*\n)?)(?:[ \t]*[A-Za-z0-9+/=]+\r?\n)+[ \t]*-----END [A-Z ]*PRIVATE KEY-----",
        rf"\1{HIDDEN}",
    ),
    # The same in base64, as Secrets hold it. Certificates are public.
    (r"\bLS0tLS1CRUdJTiB(?!DRVJU)[\w+/=]+", HIDDEN),
    # The query of a pre-signed URL, with its signature.
    (r"(https?://[^\s?\"'<>]+)\?[^\s\"'<>]*", rf"\1?{HIDDEN}"),
    (r"(https?://)[^\s/@\"']+@", rf"\1{HIDDEN}@"),
    # kubeadm's tokens.
    (r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b", HIDDEN),
    (r"(--certificate-key[ =])\S+", rf"\1{HIDDEN}"),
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
    (
        r"(?i)(\b[\w-]{0,40}(?:secret|password|passwd|token|client-key-data|private[-_]?key)[\w-]{0,40}"
        r"(?:\\?[\"'])?\s*[:=]\s*(?:\\?[\"'])?)"
        r"(?!\[hidden\])[^\s\"',;}]{6,}",
        rf"\1{HIDDEN}",
    ),
)
_COMPILED = tuple((re.compile(pattern, re.DOTALL), replacement) for pattern, replacement in _PATTERNS)


def redact(log: str) -> str:
    """Replace everything in the log that looks like a secret with HIDDEN."""
    for pattern, replacement in _COMPILED:
        log = pattern.sub(replacement, log)
    return log
