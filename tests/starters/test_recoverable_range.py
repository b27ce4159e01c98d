"""How `wdrip get -r backup` and `wdrip status` show a continuous backup."""

import json

from starters import get, status
from tests.recorded import RecordedCluster
from tests.starters.backups import cluster, user
from wdrip.store.delta_maintenance import delete_all_deltas

__all__ = ["cluster", "user"]

RANGE = "recoverable: 2024-03-01T00:00:00Z to 2024-03-01T00:25:00Z"


def test_the_range_is_shown_beside_the_snapshots(user, cluster, capsys):
    recorded = RecordedCluster(user.bucket, cluster)
    base = recorded.snapshot(base_only=True)
    recorded.record(2)
    newest = recorded.snapshot()
    recorded.record_hashes()
    # More than the first page of a listing.
    recorded.record(23)

    assert get.main(["backups", cluster]) == 0
    shown = capsys.readouterr()
    assert [row.split()[2] for row in shown.out.splitlines()[1:]] == [newest.date]
    assert RANGE in shown.err
    assert get.main(["backups", cluster, "-o", "json"]) == 0
    state = json.loads(capsys.readouterr().out)["continuousBackup"]
    assert (state["baseSnapshots"], state["newestDelta"]) == ([base.date], "2024-03-01T00:25:00Z")
    status.main([cluster])
    assert RANGE in capsys.readouterr().out

    delete_all_deltas(user.bucket, cluster)
    assert recorded.ranges() == []
