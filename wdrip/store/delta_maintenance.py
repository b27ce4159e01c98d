"""Records the hashes of new deltas, copies them to a second bucket, and deletes those that have expired.

Each function handles only what has changed since its last call, and can be interrupted and repeated.
"""

import hashlib
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from itertools import groupby, islice
from logging import getLogger
from typing import NamedTuple

from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import MAX_KEYS, Bucket
from wdrip.errors import PermanentError
from wdrip.models.backup.deltas import Delta, deltas_prefix
from wdrip.models.backup.timeline import DeltaManifest, Span, timeline_prefix
from wdrip.planning.backup.continuous import DeltaRetention
from wdrip.planning.backup.lineage import find_fork, is_checkpointed
from wdrip.planning.backup.timeline import group_consecutive, place_deltas
from wdrip.store.delta_reader import PARALLEL_REQUESTS, Unrecorded, require_unchanged
from wdrip.store.deltas import DamagedDeltaError, ForkedDeltaError, open_delta
from wdrip.store.timeline import TimelineStore

_log = getLogger(__name__)

MANIFEST_DELTAS = 300
"""The most deltas in one manifest: twenty minutes of a busy cluster."""

_REVISIONS = re.compile(r"([0-9a-f]{16})/(\d{19})-(\d{19})-", re.ASCII)
"""How the names of deltas, manifests and marks of damage begin."""


class _Verified(NamedTuple):
    delta: Delta
    sha256: str
    lineage: str


def record_hashes(store: TimelineStore, seconds: float) -> None:
    """Verify the deltas that no manifest has yet, and write manifests of them. Stop after about `seconds`."""
    deadline = time.monotonic() + seconds
    for unrecorded in store.list_unrecorded():
        if not unrecorded.deltas:
            continue
        try:
            next(store.list_keys(unrecorded.deltas[0]))
        except PermanentError as error:
            _log.warning("the deltas in %s cannot be verified: %s", store.deltas_folder, error)
            continue
        _record_in_batches(store, unrecorded, _verify(store, unrecorded.deltas, deadline))
        store.refresh()


def _record_in_batches(store: TimelineStore, gap: Unrecorded, verified: Iterator[_Verified]) -> None:
    """Write manifests for a gap in the timeline. `verified` yields the gap's intact deltas."""
    previous, lineages = gap.previous, dict[str, str]()
    if previous is not None:
        lineages[previous.key] = ""
        # No recovery gets past a damaged delta, so it does not matter which branch follows it.
        with suppress(DamagedDeltaError):
            lineages[previous.key] = store.read_lineage(previous)
    snapshots = _read_snapshot_lineages(store, gap.deltas[0].history, previous)
    while batch := {found.delta.key: found for found in islice(verified, MANIFEST_DELTAS)}:
        lineages |= {key: found.lineage for key, found in batch.items()}
        deltas = {key: found.delta for key, found in batch.items()}
        while True:
            # A span is a delta that is trimmed to the revisions which its neighbours do not cover.
            spans = place_deltas(deltas.values(), previous, gap.following, store.index.entries)
            if (forked := find_fork(previous, spans, lineages, snapshots)) is None:
                break
            error = ForkedDeltaError(deltas.pop(forked.key))
            _log.warning("%s: %s", forked.key, error)
            store.mark_damaged(error)
        _write_manifests(store, [replace(span, sha256=batch[span.key].sha256) for span in spans])
        if spans:
            previous = spans[-1]
            lineages = {previous.key: lineages[previous.key]}


def _read_snapshot_lineages(store: TimelineStore, history: str, previous: Span | None) -> dict[int, str]:
    """Return the lineages of the good snapshots with checkpoints that follow this span, by revision."""
    first = previous.last_revision if previous else 0
    lineages = (
        (entry.revision, store.read_snapshot_lineage(entry))
        for entry in store.index.entries
        if entry.history == history and entry.good and entry.revision >= first
    )
    return {
        revision: lineage for revision, lineage in lineages if lineage and is_checkpointed(lineage, revision)
    }


def _verify(store: TimelineStore, deltas: Sequence[Delta], deadline: float) -> Iterator[_Verified]:
    """Yield the good deltas until the deadline, and mark the damaged ones."""
    for delta, content in store.download(deltas):
        if content is None:
            continue
        try:
            events, lineage = open_delta(delta, content, store.list_keys(delta))
            # Damage shows only when every event is parsed.
            for _ in events:
                pass
        except DamagedDeltaError as error:
            _log.warning("%s: %s", delta.key, error)
            store.mark_damaged(error)
        else:
            yield _Verified(delta, hashlib.sha256(content).hexdigest(), lineage)
        if time.monotonic() >= deadline:
            return


def _write_manifests(store: TimelineStore, deltas: Iterable[Span]) -> None:
    """Write a manifest for each run of consecutive deltas."""
    for consecutive in group_consecutive(deltas):
        # A manifest's key says for all its deltas whether the master's clock was right (`timed`).
        for _, alike in groupby(consecutive, lambda delta: delta.timed):
            manifest = DeltaManifest(deltas=tuple(alike))
            # An immutable bucket refuses a repeated write.
            with suppress(ImmutableError):
                store.bucket.put(manifest.key_in(store.folder), manifest.model_dump_json().encode())


def copy_deltas(first: TimelineStore, second: TimelineStore, since: datetime, seconds: float) -> None:
    """Copy verified deltas and their manifests from `first` to `second`, if they follow a snapshot there.

    The newest are copied first, for about `seconds`. Deltas that ended before `since` are left out.
    """
    deadline = time.monotonic() + seconds
    copied = group_consecutive(second.list_manifests())

    def is_wanted(span: Span) -> bool:
        """Whether the span continues a snapshot in the second bucket and is not copied yet."""
        bases = (entry for entry in second.index.entries if entry.history == span.history)
        has_base = any(base.revision < span.last_revision for base in bases)
        is_copied = any(
            group[0].first_revision <= span.first_revision and span.last_revision <= group[-1].last_revision
            for group in copied
            if group[0].history == span.history
        )
        return has_base and not is_copied

    verified = (span for span in first.load().spans if span.is_manifest or span.sha256)
    with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
        for span in sorted(filter(is_wanted, verified), key=lambda span: span.end, reverse=True):
            if span.end < since or time.monotonic() >= deadline:
                return
            _copy_span(first, second, span, pool)


def _copy_span(source: TimelineStore, target: TimelineStore, span: Span, pool: ThreadPoolExecutor) -> None:
    """Copy the span's intact deltas and write their manifests. Mark the damaged ones in `source`."""

    def copy(delta: Span) -> Span | DamagedDeltaError:
        try:
            content = require_unchanged(delta, source.bucket.get(delta.key))
        except DamagedDeltaError as error:
            return error
        with suppress(ImmutableError):
            target.bucket.put(delta.key, content)
        return delta

    try:
        results = list(pool.map(copy, source.expand(span)))
    except DamagedDeltaError as error:
        results = [error]
    _write_manifests(target, (result for result in results if isinstance(result, Span)))
    for result in results:
        if isinstance(result, DamagedDeltaError):
            _log.warning("%s is not copied: %s", result.delta.key, result)
            source.mark_damaged(result)


def delete_expired_deltas(store: TimelineStore, plan: DeltaRetention, *, only_old: bool = False) -> None:
    """Delete the deltas that the retention plan does not need, as far as an immutable bucket allows.

    only_old: do not delete anything that was uploaded within the recovery window.
    """
    timeline = store.load()
    # Delete the manifests first, so that no point in time is offered whose deltas are gone.
    with suppress(ImmutableError):
        for folder in (store.folder, store.deltas_folder):
            _delete(store.bucket, _list_expired(store.bucket, folder, plan, only_old))
        # The loop above expires deltas by revision. A forged delta can name revisions that the cluster never
        # reaches, so a damaged delta beyond all known revisions expires by age instead.
        for span in timeline.damaged:
            known = (*timeline.spans, *store.list_manifests())
            last_revisions = [other.last_revision for other in known if other.history == span.history]
            is_beyond_known = span.last_revision > max([0, *last_revisions])
            if is_beyond_known and span.end < plan.cutoff:
                for key in (span.key, *store.mark_keys(span.key)):
                    store.bucket.delete(key)


def delete_all_deltas(bucket: Bucket, cluster: str) -> None:
    """Delete the deltas and manifests of all clusters of this name."""
    for prefix in (timeline_prefix(cluster), deltas_prefix(cluster)):
        _delete(bucket, (info.key for info in bucket.list(prefix)))


def _list_expired(bucket: Bucket, folder: str, plan: DeltaRetention, only_old: bool) -> Iterator[str]:
    """Yield the keys of the folder's expired deltas or manifests.

    Keys are sorted by etcd history and then by revision, so the retained rest of each history is skipped
    without listing it. With `only_old`, everything that was uploaded since `plan.cutoff` is retained.
    """
    listing = bucket.list_after(folder, "")
    while (info := next(listing, None)) is not None:
        match = _REVISIONS.match(info.key.removeprefix(folder))
        if match is None:
            continue
        history, first_revision, last_revision = match[1], int(match[2]), int(match[3])
        is_recent = info.modified >= plan.cutoff
        expired_up_to = plan.expired.get(history)
        if expired_up_to is None:
            # The plan has no revision for this history, so only the upload time decides.
            retain_rest = is_recent
            is_expired = not is_recent
        else:
            retain_rest = first_revision > expired_up_to or (only_old and is_recent)
            is_expired = last_revision <= expired_up_to
        if retain_rest:
            # Skip to the next history: `~` sorts after every revision.
            listing = bucket.list_after(folder, f"{folder}{history}/~")
        elif is_expired:
            yield info.key


def _delete(bucket: Bucket, keys: Iterator[str]) -> None:
    # DeleteMultipleObjects addresses the bucket, but the RAM policy allows deletions only below a prefix.
    with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
        while batch := list(islice(keys, MAX_KEYS)):
            list(pool.map(bucket.delete, batch))
