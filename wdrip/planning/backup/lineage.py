"""Decides whether snapshots and deltas come from the same data, or from before and after etcd went back.

`etcd --force-new-cluster` on a lagging member, or a disk rollback, leaves the cluster id unchanged, and etcd
then uses the same revisions for other changes. So whoever writes a snapshot or a delta first stores a
checkpoint in etcd: `WRITER:REVISION`. A *lineage* is the list of etcd's newest checkpoints at that moment,
newest first and separated by spaces. Data that has a checkpoint also has everything before it.
"""

import hashlib
from collections.abc import Mapping, Sequence

from wdrip.models.backup.index import BackupEntry, SnapshotFacts
from wdrip.models.backup.timeline import Span
from wdrip.planning.backup.timeline import Timeline


def is_same_branch(one: str, other: str) -> bool:
    """True if either lineage has the newest checkpoint of the other, or if one is unknown (empty)."""
    return not one or not other or _descends(one, other) or _descends(other, one)


def _descends(lineage: str, ancestor: str) -> bool:
    writer, revision = next(iter(_parse(ancestor).items()))
    return _parse(lineage).get(writer, -1) >= revision


def _parse(lineage: str) -> dict[str, int]:
    """Return the revision of each writer's checkpoint. One that is malformed matches only its own writer."""
    checkpoints = (checkpoint.partition(":") for checkpoint in lineage.split(" "))
    return {writer: int(revision) if revision.isdecimal() else 0 for writer, _, revision in checkpoints}


def find_fork(
    previous: Span | None, spans: Sequence[Span], lineages: Mapping[str, str], snapshots: Mapping[int, str]
) -> Span | None:
    """Return the first span that directly follows a span or a snapshot of another branch, if there is one.

    lineages: of `previous` and the spans, by key.
    snapshots: their lineages, by revision.
    """
    for before, span in zip([previous, *spans], spans, strict=False):
        earlier = [lineage for base, lineage in snapshots.items() if span.overlaps(base + 1, base + 1)]
        if before is not None and before.last_revision + 1 == span.first_revision:
            earlier.append(lineages[before.key])
        if not all(is_same_branch(lineage, lineages[span.key]) for lineage in earlier):
            return span
    return None


def list_ends(timeline: Timeline, previous: BackupEntry) -> list[Span]:
    """Return the spans that a snapshot after `previous` must agree with, if it continues that history.

    These are the last one that follows `previous` without a gap, and the last one of all.
    """
    spans = [span for span in timeline.spans if span.history == previous.history]
    ends = sorted(spans, key=lambda span: span.last_revision)[-1:]
    chain = timeline.find_chain(previous.history, previous.revision)
    return list(dict.fromkeys([*ends, *(chain.spans[-1:] if chain else ())]))


def derive_history(snapshot: SnapshotFacts) -> str:
    """Return the id of the history that begins with this snapshot. A retry gets the same id."""
    return hashlib.sha256(f"{snapshot.history} {snapshot.sha256}".encode()).hexdigest()[:16]
