"""`wdrip restore --yes` restores no state that is older than the one that was asked for, or may be wrong."""

import pytest

from tests.objects.items import item
from tests.starters.test_undo import NAMESPACE, NEW, OLD, SHOP, api, cluster, etcd, lab, secrets
from wdrip.errors import PermanentError
from wdrip.models.backup.index import DeltaProof, Quality
from wdrip.store.backups import BackupStore

__all__ = ["api", "cluster", "etcd", "lab", "secrets"]


def assert_not_covered(cluster, api, monkeypatch, doubt, *arguments):
    """Check that --yes changes nothing, and that the same plan can be confirmed at the question."""
    assert doubt in cluster.restore(*SHOP, *arguments, "--yes", fails=1).error
    assert api.writes == []

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    warnings = [line for line in cluster.restore(*SHOP, *arguments).err.splitlines() if "warning: " in line]
    assert doubt in warnings[0]
    assert api.find(OLD)


@pytest.mark.parametrize("is_known", [True, False])
def test_a_bad_backup_is_not_passed_over(cluster, api, monkeypatch, is_known):
    api.put(NAMESPACE, OLD)
    cluster.back_up()
    api.put(NEW)
    bad = cluster.back_up(Quality.BAD) if is_known else cluster.back_up()
    cluster.corrupt.add(bad)
    api.delete(NEW, NAMESPACE)
    assert_not_covered(cluster, api, monkeypatch, f"backup {bad} is not used")


@pytest.mark.parametrize("has_time", [True, False])
def test_deltas_that_a_drill_found_wrong_are_not_replayed(lab, cluster, api, etcd, monkeypatch, has_time):
    time = etcd.put(NAMESPACE, OLD)
    etcd.put(item("Cart", "one"))
    etcd.terminate(NAMESPACE)
    etcd.delete(OLD, NAMESPACE)
    store = BackupStore(lab.user.bucket, cluster.name)
    proof = DeltaProof(base=etcd.first, outcome="mismatch")
    store.write_entry(store.entry(etcd.first).model_copy(update={"delta_proof": proof}))
    assert_not_covered(cluster, api, monkeypatch, "may be wrong", *(("--at", time) if has_time else ()))


def test_a_snapshot_does_not_stand_in_for_deltas_that_cannot_be_read(cluster, api, etcd, monkeypatch):
    def fail(*_):
        raise PermanentError("the deltas take too long to search")

    etcd.put(NAMESPACE, OLD)
    etcd.back_up()
    etcd.put(NEW)
    etcd.delete(NEW, NAMESPACE)
    monkeypatch.setattr("activities.objects.points._search", fail)
    assert_not_covered(cluster, api, monkeypatch, "only snapshots are searched")
