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

MAX_CHECKPOINTS = 32
"""How many checkpoints etcd retains, as in checkpoints.sh."""


def is_same_branch(one: str, other: str) -> bool:
    """True if either lineage has the newest checkpoint of the other, or if one is unknown (empty)."""
    return not one or not other or _descends(one, other) or _descends(other, one)


def is_other_branch(one: str, other: str) -> bool:
    """True if the lineages contradict each other, which is not so if they are merely too far apart."""
    return not (is_same_branch(one, other) or _has_outgrown(one, other) or _has_outgrown(other, one))


def is_checkpointed(lineage: str, revision: int) -> bool:
    """False for a snapshot of this revision that got no checkpoint of its own, as etcd accepted no write."""
    return not lineage or _read_newest(lineage)[1] >= revision


def as_base(lineage: str, revision: int) -> str:
    """Return the lineage that the deltas after a snapshot of this revision must agree with.

    Without a checkpoint of its own, only the last writer can vouch for the snapshot's last revisions.
    """
    if is_checkpointed(lineage, revision):
        return lineage
    return " ".join((f"{_read_newest(lineage)[0]}:{revision}", *lineage.split(" ")[1:]))


def _descends(lineage: str, ancestor: str) -> bool:
    writer, revision = _read_newest(ancestor)
    return _parse(lineage).get(writer, -1) >= revision


def _has_outgrown(lineage: str, ancestor: str) -> bool:
    revisions = _parse(lineage).values()
    return len(revisions) >= MAX_CHECKPOINTS and min(revisions) > _read_newest(ancestor)[1]


def _read_newest(lineage: str) -> tuple[str, int]:
    return next(iter(_parse(lineage).items()))


def _parse(lineage: str) -> dict[str, int]:
    """Return the revision of each writer's checkpoint. One that is malformed matches only its own writer."""
    checkpoints = (checkpoint.partition(":") for checkpoint in lineage.split(" "))
    return {writer: int(revision) if revision.isdecimal() else 0 for writer, _, revision in checkpoints}


def find_fork(
    previous: Span | None, spans: Sequence[Span], lineages: Mapping[str, str], snapshots: Mapping[int, str]
) -> Span | None:
    """Return the first span that is of another branch than the span or snapshot before it, if there is one.

    lineages: of `previous` and the spans, by key.
    snapshots: the lineages of those with a checkpoint of their own, by revision.
    """
    for before, span in zip([previous, *spans], spans, strict=False):
        earlier = {before.last_revision: lineages[before.key]} if before else {}
        earlier |= {
            revision: lineage for revision, lineage in snapshots.items() if revision < span.last_revision
        }
        if not earlier:
            continue
        revision, own = max(earlier), lineages[span.key]
        has_gap = revision + 1 < span.first_revision
        if is_other_branch(earlier[revision], own) if has_gap else not is_same_branch(earlier[revision], own):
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
