"""`wdrip upgrade --back`: when the control plane's recovery is offered."""

import pytest

from starters import upgrade
from tests.advice.follow import follow
from tests.starters.changes import Output, cluster
from tests.starters.conftest import User
from tests.starters.recoveries import NEWEST, restored
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.upgrades import versions_of
from tests.world.change_activities import OLD
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.digests import worker_digest

__all__ = ["cluster"]


@pytest.mark.long
def test_no_recovery_is_offered_while_a_worker_without_a_pool_runs_the_new_version(
    user: User, cluster: str, capsys: Output
) -> None:
    assert upgrade.main([cluster, "--kubernetes", "1.37.3", "--no-rehearsal", "--yes"]) == 0
    world, record = user.world, user.world.index[cluster]
    world.store = [
        entry("20211002-1024", Quality.SOUND, name=cluster, cluster_uid=record.uid, **versions_of(OLD))
    ]
    with world.cluster.changed:
        world.cluster.add_workers("gone", 1)
        del world.cluster.pools["gone"]
        (worker,) = (host for host in world.cluster.hosts.values() if host.node_pool == "gone")
        worker.spec = worker_digest(record)
    capsys.readouterr()

    assert upgrade.main([cluster, "--back", "--yes"]) == 1
    assert "NodePool gone does not exist" in capsys.readouterr().err
    assert "offer_recovery" not in world.looks


@pytest.mark.long
def test_the_offered_recovery_is_approved_as_advised(
    user: User, cluster: str, capsys: Output, monkeypatch
) -> None:
    monkeypatch.setattr(
        "tests.world.recovery_activities._VERSIONS", (OLD.versions.kubernetes, OLD.versions.etcd)
    )
    assert upgrade.main([cluster, "--kubernetes", "1.37.3", "--no-rehearsal", "--yes"]) == 0
    uid = user.world.index[cluster].uid
    user.world.store = [entry(NEWEST, Quality.SOUND, name=cluster, cluster_uid=uid, **versions_of(OLD))]
    capsys.readouterr()
    assert upgrade.main([cluster, "--back", "--yes"]) == 0
    assert not restored(user, cluster)

    assert "what is lost: " in follow(capsys, "approve", "--yes")

    assert [NEWEST in note for note in restored(user, cluster)] == [True]
