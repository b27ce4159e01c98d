"""Decisions about encryption keys: whether a copy must be saved, and which workers a rotation waits for."""

from collections.abc import Collection, Iterable
from datetime import timedelta

from wdrip.models.keys import KeyHolder, KeyIndex, WorkerKeys

SAVE_A_COPY = (
    "run `wdrip key export FILE`, store FILE on another machine, and check it with `wdrip key verify FILE`"
)

_IN_USE_WITHIN = timedelta(minutes=5)
"""While there are several holders, each one that a worker uses is written to once a minute."""


def list_single_copies(
    fingerprints: Iterable[str], index: KeyIndex, holders: Collection[KeyHolder]
) -> list[str]:
    """Return those of the keys that have neither a verified copy nor a wrapped one.

    A copy for an access key that workers have stopped using does not count: that key may no longer exist.
    """
    copied = set(index.verified)
    for holder in holders:
        if all(other.last_write - holder.last_write <= _IN_USE_WITHIN for other in holders):
            copied |= holder.fingerprints
    return [fingerprint for fingerprint in fingerprints if fingerprint not in copied]


def describe_single_copy(fingerprints: Iterable[str], bucket: str) -> str:
    """Say that these keys exist only in the key file, and what to do."""
    return (
        f"the key file is the only known copy of encryption key {' and '.join(fingerprints)} of bucket "
        f"{bucket}, and no cluster can be recovered without it; {SAVE_A_COPY}"
    )


def reminders(index: KeyIndex | None, bucket: str) -> list[str]:
    """Return what the user still has to do about the bucket's key. `index` is None if an earlier version
    encrypted objects and recorded no key."""
    messages = []
    if index is not None and index.rotating_to:
        messages.append(
            f"the rotation of the encryption key of bucket {bucket} is not finished; "
            "run `wdrip key rotate` to continue it"
        )
    if index is None or any(key.fingerprint in index.required and not key.verified_at for key in index.keys):
        was_rotated = index is not None and len(index.active) < len(index.keys)
        new = "new " if was_rotated else ""
        messages.append(
            f"no saved copy of the {new}encryption key of bucket {bucket} has been verified, and without the "
            f"key no cluster can be recovered; {SAVE_A_COPY}"
        )
    return messages


def describe_workers_without_key(
    fingerprint: str, running: Collection[str], reports: Iterable[WorkerKeys]
) -> list[str]:
    """Describe each worker that is not known to have the key. `running` are the identities of live workers.

    A worker that reports its keys counts as running, even if it polls another Temporal namespace.
    """
    has_key = {report.identity: fingerprint in report.fingerprints for report in reports}
    return [
        f"{identity} (its key file lacks the key)"
        if identity in has_key
        else f"{identity} (no answer yet; it may be too old, or not be configured for this bucket)"
        for identity in sorted({*running, *has_key})
        if not has_key.get(identity)
    ]
