"""A snapshot with a few deltas, for a scripted cluster."""

from datetime import timedelta

from tests.activities.recovery.recoveries import OLDER, secrets_of
from tests.deltas import HISTORY, put, write_delta
from tests.wdrip.backup_entries import moment


def after(seconds):
    return moment(OLDER) + timedelta(seconds=seconds)


def record_edits(recovery, cluster):
    """Store a snapshot of revision 100, and three deltas that edit one key every ten seconds."""
    recovery.back_up(OLDER, of=cluster, history=HISTORY)
    return [
        write_delta(
            recovery.cloud.oss,
            cluster.name,
            cluster.uid,
            secrets_of(cluster.name).backup_key,
            [put(100 + edit, after(10 * edit), "/registry/configmaps/default/a", b"edit %d" % edit)],
            times=(after(10 * edit - 10), after(10 * edit)),
        ).key
        for edit in (1, 2, 3)
    ]
