"""Operations that install the recorder of etcd's changes on a master, and deliver its credential."""

import base64
import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from functools import cache

from wdrip.models.backup.deltas import HEARTBEAT_SECONDS, RECORDER_PREFIX, UNRECORDED_PREFIXES, UPLOAD_SECONDS
from wdrip.nodes.backup_operations import MARKER_KEY
from wdrip.nodes.launcher import NodeOperation, curl_config, read_unit, render

MAX_SPOOL_BYTES = 512 * 1024 * 1024
"""How much of a master's disk the deltas may take while the bucket is unreachable."""

_LIBRARIES = ("etcd", "recording")


@cache
def install_recorder(
    upload_seconds: float = UPLOAD_SECONDS,
    heartbeat_seconds: float = HEARTBEAT_SECONDS,
    spool_bytes: int = MAX_SPOOL_BYTES,
) -> NodeOperation:
    """Install and start the unit `wdrip-recorder`. It records nothing until etcd has a credential."""
    settings = {
        "PREFIX": RECORDER_PREFIX,
        "MARKER_KEY": MARKER_KEY,
        "UNRECORDED": base64_prefix_pattern(UNRECORDED_PREFIXES),
        "UPLOAD_MS": str(int(upload_seconds * 1000)),
        "HEARTBEAT_MS": str(int(heartbeat_seconds * 1000)),
        "SPOOL_KIB": str(spool_bytes // 1024),
    }
    parts = (*_LIBRARIES, "checkpoints", "recorder-upload", "recorder-watch")
    program = render("recorder", settings, parts=parts).script
    parameters = {"PROGRAM": program, "UNIT": read_unit("recorder.service")}
    return render("install-recorder", parameters, caches_success=False)


def render_credential(url: str, fields: Mapping[str, str], folder: str, expires_at: datetime) -> str:
    """Render a signed upload form as a file for `curl --config`. The recorder also reads its first line."""
    form = (f"form-string = {json.dumps(f'{name}={value}')}" for name, value in fields.items())
    return "\n".join((f"# {folder} {int(expires_at.timestamp())}", curl_config(url), *form))


def renew_recorder(credential: str) -> NodeOperation:
    """On any master: give all recorders this encrypted credential. Fails with NOT_IN_TIME if it cannot."""
    return render(
        "renew-recorder",
        {"PREFIX": RECORDER_PREFIX},
        parts=_LIBRARIES,
        private={"credential": credential},
        caches_success=False,
    )


def begin_history(history: str) -> NodeOperation:
    """On any master: make the recorders continue the newest snapshot in a history with this id."""
    parameters = {"PREFIX": RECORDER_PREFIX, "HISTORY": history}
    return render("begin-history", parameters, parts=_LIBRARIES, caches_success=False)


def with_credential(snapshot: NodeOperation, credential: str) -> NodeOperation:
    """Return a `take_snapshot` that also delivers the credential."""
    return replace(snapshot, private={**snapshot.private, "credential": credential})


def is_delivered(credential: str, output: str) -> bool:
    """True if the output confirms this exact credential. Cached output may confirm an older one."""
    digest = hashlib.sha256(f"{credential}\n".encode()).hexdigest()
    return f"wdrip-credential {digest}" in output


def base64_prefix_pattern(prefixes: Iterable[bytes]) -> str:
    """Return a regular expression that matches the base64 of the keys that have one of these prefixes."""
    patterns = []
    for prefix in prefixes:
        # A base64 character has 6 bits, so the prefix alone determines the first `whole` characters.
        whole, shared_bits = divmod(len(prefix) * 8, 6)
        pattern = base64.b64encode(prefix).decode()[:whole].replace("+", "[+]")
        if shared_bits:
            # The next character also has bits of the byte after the prefix.
            choices = {base64.b64encode(prefix + bytes([byte])).decode()[whole] for byte in range(256)}
            pattern += f"[{''.join(sorted(choices))}]"
        patterns.append(pattern)
    return f"^({'|'.join(patterns)})"
