"""Output and exit codes of `wdrip backup`, `wdrip backup verify` and `wdrip get -r backup`."""

import asyncio
import hashlib
import json
import re
from datetime import UTC, datetime

import pytest
from temporalio.client import Client

from starters import backup, get
from tests.starters.backups import NEWEST, OLDER, cluster, store_backups, user, worker
from tests.starters.completions import completed
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.wdrip.backup_entries import entry
from tests.world.world import Fault
from wdrip import names
from wdrip.clients.oss import Bucket, BucketSettings
from wdrip.models.backup.index import (
    DATE_FORMAT,
    Quality,
    SecondCopy,
    Verification,
    VerificationKind,
)
from wdrip.models.cluster.record import Phase
from wdrip.store.backups import BackupStore
from wdrip.store.second_copies import second_bucket

__all__ = ["cluster", "user", "worker"]

Output = pytest.CaptureFixture[str]


def rows(capsys: Output) -> tuple[list[list[str]], str]:
    """The table's rows as lists of cells, and stderr."""
    captured = capsys.readouterr()
    head, *body = [line.split() for line in captured.out.splitlines()]
    assert head == ["NAME", "PREFIX", "DATE", "PATH", "SIZE", "REVISION", "VERIFIED"]
    return body, captured.err


@pytest.mark.usefixtures("worker")
def test_new_backup_is_shown_as_a_table_row(cluster: str, capsys: Output) -> None:
    assert backup.main(["-n", cluster]) == 0
    (row,), _ = rows(capsys)
    assert row[0] == cluster
    assert row[3] == f"wdrip/backup/{cluster}/{row[2]}/snapshot.db"


@pytest.mark.usefixtures("worker")
def test_verify_reports_a_backup_that_restores(cluster: str, capsys: Output) -> None:
    assert backup.main(["verify", "-n", cluster]) == 0
    (row,), err = rows(capsys)
    assert (row[2], row[-1]) == (NEWEST, "restored")
    assert f"{NEWEST} restores" in err
    assert "revision 100, 40 keys" in err


@pytest.mark.usefixtures("worker")
def test_verify_exits_1_for_a_backup_that_does_not_restore(user: User, cluster: str, capsys: Output) -> None:
    store_backups(user, cluster, entry(OLDER, Quality.SOUND, name=cluster))
    user.world.bad_backups.add(OLDER)
    assert backup.main(["verify", "-n", cluster, "--backup", OLDER]) == 1
    (row,), err = rows(capsys)
    assert (row[2], row[-1]) == (OLDER, "bad")
    assert err.splitlines()[-1].startswith(f"wdrip: backup {OLDER} ")
    assert err.endswith("it does not restore\n")


@pytest.mark.usefixtures("worker")
def test_drill_that_could_not_run_gives_no_result(user: User, cluster: str, capsys: Output) -> None:
    user.world.fail("verify_backup", Fault.REFUSED)
    assert backup.main(["verify", "-n", cluster]) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.splitlines()[-1].startswith("wdrip: verify_backup was refused")


@pytest.mark.usefixtures("worker")
def test_unknown_date_starts_no_workflow(user: User, cluster: str, capsys: Output) -> None:
    store_backups(user, cluster, entry(OLDER, Quality.SOUND, name=cluster))
    assert backup.main(["verify", cluster, "--backup", "2021100-1014"]) == 2
    assert_invalid(
        error_line(capsys), "--backup", "`2021100-1014`", f"`wdrip get -r backup {cluster}`", OLDER
    )
    assert asyncio.run(_workflows(user, cluster)) == 0


@pytest.mark.usefixtures("worker")
def test_cluster_that_does_not_run_is_not_backed_up(user: User, cluster: str, capsys: Output) -> None:
    record = user.world.index[cluster].model_copy(update={"phase": Phase.CREATING})
    user.bucket.put(names.cluster_key(cluster), record.model_dump_json(by_alias=True).encode())
    assert backup.main([cluster]) == 2
    assert_invalid(error_line(capsys), "--name", Phase.CREATING)
    assert asyncio.run(_workflows(user, cluster)) == 0


async def _workflows(user: User, cluster: str) -> int:
    """How many there are of the cluster's backups and drills."""
    client = await Client.connect(user.temporal_address)
    return (await client.count_workflows(f"WorkflowId STARTS_WITH '{cluster}/'")).count


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        ([], "wdrip: the cluster's name is missing: write it last, or with -n; see `wdrip backup -h`"),
        (
            ["verify"],
            "wdrip: the cluster's name is missing: write it last, or with -n; see `wdrip backup verify -h`",
        ),
        (["-n", "c", "verify", "-n", "c"], "wdrip: write `-n c` after `verify`; see `wdrip backup -h`"),
        (
            ["verfy", "-n", "c"],
            "wdrip: two names are given, verfy and c: name one cluster; see `wdrip backup -h`",
        ),
        (["c", "verify"], "wdrip: write `-n c` after `verify`; see `wdrip backup -h`"),
    ],
)
def test_wrong_usage(arguments: list[str], line: str, capsys: Output) -> None:
    assert backup.main(arguments) == 2
    assert capsys.readouterr().err.splitlines() == [line]


def test_output_format_before_a_subcommand_is_not_ignored_silently(capsys: Output) -> None:
    assert backup.main(["-o", "json", "verify"]) == 2
    assert "write `-o json` after `verify`" in capsys.readouterr().err


@pytest.mark.parametrize("command", [[], ["verify"]])
@pytest.mark.usefixtures("worker")
def test_no_such_cluster(command: list[str], user: User, name: str, capsys: Output) -> None:
    assert backup.main([*command, "-n", name]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


def test_list_shows_path_size_revision_and_verification(user: User, cluster: str, capsys: Output) -> None:
    store_backups(
        user,
        cluster,
        entry(NEWEST, Quality.SOUND, name=cluster),
        entry(OLDER, Quality.VERIFIED, name=cluster),
    )
    assert get.main(["-r", "backup", "-n", cluster]) == 0
    found, err = rows(capsys)
    path = f"wdrip/backup/{cluster}/{NEWEST}/snapshot.db"
    assert found[0] == [cluster, "wdrip/backup", NEWEST, path, "20.0KiB", "100", "structure"]
    assert (found[1][2], found[1][-1]) == (OLDER, "restored")
    assert "is bad" not in err
    assert re.search(
        rf"warning: BackupTooOld: \d+ missed; .*{NEWEST}, \d+ d( \d+ h)? old$",
        err,
        re.MULTILINE,
    )


def test_list_says_how_to_restore_an_earlier_cluster_of_the_name(
    user: User, cluster: str, capsys: Output
) -> None:
    earlier = [entry(date, name=cluster, cluster_uid="former") for date in (OLDER, "20211002-1004")]
    store_backups(user, cluster, entry(NEWEST, name=cluster), *earlier)
    assert get.main(["-r", "backup", "-n", cluster]) == 0
    found, err = rows(capsys)
    assert len(found) == 3
    assert f"up to {OLDER}" in err
    assert f"wdrip recover -n {cluster} -f {cluster} ]" in err
    assert re.search(f"BackupTooOld: .*{NEWEST}", err)


def test_list_has_no_warning_while_backups_are_recent(user: User, cluster: str, capsys: Output) -> None:
    now = datetime.now(UTC)
    restored = Verification(verified_at=now, kind=VerificationKind.DRILL, ok=True)
    store_backups(
        user,
        cluster,
        entry(now.strftime(DATE_FORMAT), Quality.VERIFIED, name=cluster, taken_at=now, verdicts=[restored]),
    )
    assert get.main(["-r", "backup", "-n", cluster]) == 0
    assert "warning:" not in rows(capsys)[1]


def test_list_warns_of_bad_backups_and_a_damaged_index(user: User, cluster: str, capsys: Output) -> None:
    three = [entry(date, name=cluster) for date in (NEWEST, OLDER, "20211002-1004")]
    store_backups(user, cluster, *three, entry("20211002-0954", Quality.BAD, name=cluster))
    user.bucket.delete(three[0].path)
    user.bucket.put(three[1].path, b"")
    user.bucket.put(names.backup_index_key(cluster), b"{")

    assert get.main(["-r", "backup", "-n", cluster]) == 0

    found, err = rows(capsys)
    assert [row[-1] for row in found] == ["bad", "bad", "structure", "bad"]
    assert re.search(f"warning: {names.backup_index_key(cluster)} .*`wdrip backup verify -n {cluster}`", err)
    for date, why in ((NEWEST, "missing"), (OLDER, " 0 bytes"), ("20211002-0954", "does not restore")):
        assert re.search(f"warning: backup {date} is bad.*{why}", err)


def test_list_warns_of_a_public_or_versioned_bucket(
    user: User, cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    store_backups(user, cluster, entry(OLDER, Quality.SOUND, name=cluster))
    monkeypatch.setattr(Bucket, "settings", lambda _bucket: BucketSettings("public-read", "Enabled"))
    monkeypatch.setattr(Bucket, "blocks_public_access", lambda _bucket: False)

    assert get.main(["-r", "backup", "-n", cluster]) == 0

    _, err = rows(capsys)
    assert re.search(f"warning: .*{user.bucket.name}.*public-read", err)
    assert re.search(f"warning: .*{user.bucket.name}.*versioning", err)


def test_backup_details_include_the_drill_log(user: User, cluster: str, capsys: Output) -> None:
    store_backups(user, cluster, *(entry(date, Quality.SOUND, name=cluster) for date in (NEWEST, OLDER)))
    BackupStore(user.bucket, cluster).store_drill_log(OLDER, "fetching 18 bytes\nrestored\n")

    assert get.main(["backups", cluster, "--backup", OLDER, "-o", "json"]) == 0

    page = json.loads(capsys.readouterr().out)
    assert (page["kind"], page["date"]) == ("Backup", OLDER)
    assert page["drillLog"].splitlines() == ["fetching 18 bytes", "restored"]
    assert get.main(["backups", cluster, "--backup", "20211002-0000"]) == 2
    assert f"the latest: {NEWEST}" in capsys.readouterr().err
    assert get.main([cluster, "--backup", OLDER]) == 2


def test_no_backups_yet(user: User, cluster: str, capsys: Output) -> None:
    assert get.main(["backups", cluster]) == 0
    assert "`wdrip backup" in capsys.readouterr().err
    assert get.main(["backups", cluster, "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["items"] == []
    assert get.main(["backups", cluster, "--backup", NEWEST]) == 2


@pytest.mark.parametrize("index", ["damaged", "of today"])
def test_unreadable_backup_is_listed_as_not_understood(
    user: User, cluster: str, index: str, capsys: Output
) -> None:
    store_backups(user, cluster, entry(NEWEST, name=cluster), entry(OLDER, name=cluster))
    key = names.backup_entry_key(cluster, NEWEST)
    user.bucket.put(key, b'{"shape": "of a newer version"}')
    BackupStore(user.bucket, cluster).rewrite_index()
    if index == "damaged":
        user.bucket.put(names.backup_index_key(cluster), b"{")
    # The cluster's own entry is unreadable too; its backups are still listed.
    user.bucket.put(names.cluster_key(cluster), b'{"shape": "of a newer version"}')

    assert get.main(["-r", "backup", "-n", cluster]) == 0

    found, err = rows(capsys)
    path = names.backup_key(cluster, NEWEST)
    assert found[0] == [cluster, "wdrip/backup", NEWEST, path, "-", "-", "not-understood"]
    assert (found[1][2], found[1][-1]) == (OLDER, "structure")
    assert re.search(f"warning: {key} .*sha256", err)
    assert f"{NEWEST} is left unchanged" in err
    assert re.search(rf"warning: {names.cluster_key(cluster)} .*\(name: ", err)
    assert get.main(["-r", "backup", "-n", cluster, "-o", "json"]) == 0
    last = json.loads(capsys.readouterr().out)["items"][-1]
    kind = {"apiVersion": "alibabacloud.com/v1", "kind": "Backup"}
    assert last == {**kind, "name": cluster, "date": NEWEST, "notUnderstood": True}


def test_dates_of_backups_are_completed(cluster: str, user: User) -> None:
    store_backups(user, cluster, *(entry(date, Quality.SOUND, name=cluster) for date in (NEWEST, OLDER)))
    assert completed("backup", "verify", cluster, "--backup", "2021") == [NEWEST, OLDER]
    assert completed("recover", "-n", cluster, "--backup", OLDER[:-1]) == [OLDER]


@pytest.mark.usefixtures("worker")
def test_policy_is_shown_and_changed(cluster: str, capsys: Output) -> None:
    assert backup.main(["policy", cluster]) == 0
    assert ["keep", "4"] in [line.split() for line in capsys.readouterr().out.splitlines()]
    assert backup.main(["policy", cluster, "--set", "keep=8", "--set", "cron=*/5 * * * *", "-o", "json"]) == 0
    policy = json.loads(capsys.readouterr().out)
    assert (policy["kind"], policy["keep"], policy["cron"]) == ("BackupPolicy", 8, "*/5 * * * *")
    assert get.main(["-r", "operations", cluster, "-o", "json"]) == 0
    _, done = json.loads(capsys.readouterr().out)["items"]
    assert (done["what"], done["subject"]) == ("configure", "backup")


@pytest.mark.usefixtures("worker")
def test_bad_policy_changes_nothing(cluster: str, capsys: Output) -> None:
    for change, field, *named in (
        ("keep=0", "keep", "no backup"),
        ("kep=3", "kep", "`keep`"),
        ("intervalSeconds=59", "intervalSeconds", "a minute"),
        ("tiers=3", "tiers"),
        ("copyTo.region=cn-beijing", "copyTo.bucket", "missing"),
        ("copyTo.bucket=wdrip-index", "backup.copyTo.bucket", "wdrip-index"),
        ("keep", "--set", "`keep`", "KEY=VALUE"),
        ("keep.a=3", "--set", "`keep.a=3`", "KEY=VALUE"),
    ):
        assert backup.main(["policy", cluster, "--set", change]) == 2, change
        assert_invalid(error_line(capsys), field, *named)


def test_backup_that_was_lost_is_downloaded_from_its_second_copy(
    cluster: str, user: User, capsys: Output
) -> None:
    second, content = second_bucket(user.provider, "wdrip-copies", ""), b"a snapshot"
    now = datetime.now(UTC)
    second.ensure()
    copy = SecondCopy(bucket=second.name, region="", due_since=now, copied_at=now)
    facts = {"size": len(content), "sha256": hashlib.sha256(content).hexdigest()}
    copied = entry(NEWEST, name=cluster).model_copy(update={**facts, "second_copy": copy})
    BackupStore(user.bucket, cluster).write_entry(copied)
    second.put(copied.path, content)
    target = user.home / "snapshot.db"

    assert backup.main(["download", cluster, "-w", str(target)]) == 0

    assert target.read_bytes() == content
    assert f"{copied.path} is lost" in capsys.readouterr().err


def test_backup_is_downloaded_whole_or_not_at_all(cluster: str, user: User, capsys: Output) -> None:
    content = b"a snapshot"
    digest = hashlib.sha256(content).hexdigest()
    good = entry(NEWEST, name=cluster).model_copy(update={"size": len(content), "sha256": digest})
    BackupStore(user.bucket, cluster).write_entry(good)
    user.bucket.put(good.path, content)
    target = user.home / "snapshot.db"
    assert backup.main(["download", cluster, "-w", str(target)]) == 0
    assert (target.read_bytes(), target.stat().st_mode & 0o777) == (content, 0o600)
    assert backup.main(["download", cluster, "-w", str(target)]) == 2

    user.bucket.put(good.path, b"a snapshoT")
    other = user.home / "other.db"
    assert backup.main(["download", cluster, "--backup", NEWEST, "-w", str(other)]) == 1
    assert "is damaged" in capsys.readouterr().err
    assert [path for path in user.home.iterdir() if "other.db" in path.name] == []


@pytest.mark.usefixtures("worker")
def test_policy_change_preserves_one_that_has_not_reached_the_index(cluster: str, capsys: Output) -> None:
    """The index follows only after the running step; here the bucket's never does."""
    assert backup.main(["policy", cluster, "--set", "keep=100"]) == 0
    capsys.readouterr()
    assert backup.main(["policy", cluster, "--set", "tiers.daily=60", "-o", "json"]) == 0
    policy = json.loads(capsys.readouterr().out)
    assert (policy["keep"], policy["tiers"]["daily"]) == (100, 60)


@pytest.mark.usefixtures("worker")
def test_public_second_bucket_is_rejected(
    cluster: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Bucket, "settings", lambda _bucket: BucketSettings("public-read", ""))
    monkeypatch.setattr(Bucket, "has_public_policy", lambda _bucket: False)
    monkeypatch.setattr(Bucket, "blocks_public_access", lambda _bucket: False)
    assert backup.main(["policy", cluster, "--set", "copyTo.bucket=wdrip-copies"]) == 2
    assert re.search("backup.copyTo.bucket: .*wdrip-copies.*public-read", capsys.readouterr().err)
