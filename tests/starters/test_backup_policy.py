"""`wdrip backup policy`: its question, and what a later `wdrip apply` leaves of its changes."""

import json

from starters import apply, backup, maintenance
from tests.starters.backups import store_backups
from tests.starters.changes import MODERN, cluster, publish
from tests.starters.recoveries import answer
from tests.wdrip.backup_entries import entry
from tests.wdrip.planning.change.clusters import edit
from wdrip.planning.change.differences import with_value

__all__ = ["cluster"]


def set_policy(cluster, capsys, *changes, yes=False):
    """Return the policy that the command prints, and its stderr."""
    options = [word for change in changes for word in ("--set", change)]
    assert backup.main(["policy", cluster, *options, "-o", "json", *["--yes"] * yes]) == 0
    printed = capsys.readouterr()
    return json.loads(printed.out), printed.err


def test_shorter_retention_names_the_backups_that_go_and_needs_a_yes(user, cluster, capsys, monkeypatch):
    uid = user.world.index[cluster].uid
    entries = [entry(f"2021100{day}-1000", name=cluster, cluster_uid=uid) for day in range(1, 7)]
    store_backups(user, cluster, *entries)
    command = ["policy", cluster, "--set", "tiers.hourly=0", "--set", "tiers.daily=0"]

    assert backup.main(command) == 2
    refused = capsys.readouterr().err
    assert "deletes 2 of the 6 backups: 20211002-1000, 20211001-1000\n" in refused
    assert "add --yes" in refused
    answer(monkeypatch, "n\n")
    assert backup.main(command) == 0
    assert "nothing was changed" in capsys.readouterr().err
    assert set_policy(cluster, capsys, "keep=5")[0]["tiers"]["daily"] == 30

    answer(monkeypatch, "y\n")
    assert backup.main(command) == 0
    capsys.readouterr()
    assert set_policy(cluster, capsys, "keep=6")[0]["tiers"] == {"hourly": 0, "daily": 0, "weekly": 0}


def test_null_restores_the_defaults(cluster, capsys):
    set_policy(cluster, capsys, "keep=9", "tiers.weekly=4", "cron=0 * * * *", "copyTo.bucket=wdrip-copies")
    _, err = set_policy(cluster, capsys, "keep=null", "tiers=null", "cron=null", "copyTo=null", yes=True)
    assert "warning: the second copy is turned off" in err

    policy, _ = set_policy(cluster, capsys, "encrypt=true")
    assert (policy["keep"], policy["tiers"]["weekly"], policy["cron"]) == (4, 0, None)
    assert "copyTo" not in policy


def test_the_original_file_leaves_the_policy_and_the_windows(user, cluster, capsys):
    set_policy(cluster, capsys, "keep=9", "copyTo.bucket=wdrip-copies")
    assert maintenance.main([cluster, "--schedule", "0 2 * * 6"]) == 0
    path = user.cluster_file(cluster, lambda document: edit(document, MODERN | {"namespace": "other"}))

    assert apply.main(["-f", path, "--yes"]) == 0

    config = user.world.index[cluster].config
    assert (config.namespace, config.backup.keep, config.backup.copy_to.bucket) == (
        "other",
        9,
        "wdrip-copies",
    )
    assert [window.schedule for window in config.maintenance_windows] == ["0 2 * * 6"]


def test_apply_shows_the_plans_warnings(user, cluster, capsys):
    record = user.world.index[cluster]
    user.world.index[cluster] = with_value(record, "config.apiEndpoint.allowedSources", ["203.0.113.0/24"])
    publish(user, cluster)
    assert (
        apply.main(["-f", user.cluster_file(cluster, lambda document: edit(document, MODERN)), "--plan"]) == 0
    )
    assert "warning: the API server is no longer limited" in capsys.readouterr().out
