"""`wdrip recover` and `wdrip approve`: the plan, the confirmation and the outcome."""

import io
import json
from datetime import UTC, datetime
from typing import Any

import pytest

from starters import approve, recover
from starters.view.offers import describe_plan, describe_sizes
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import NEWEST, OLDER, Output, answer, cluster, restored
from tests.wdrip.backup_entries import entry
from tests.workflows.recovery.retirement import read_retirement
from tests.world import recovery_activities
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.backup.index import Quality
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.models.recovery.plan import RECOVERED_FROM, RecoveryPlan, Size, Sizes, SizesChoice
from wdrip.models.recovery.stages import list_stages
from wdrip.planning.recovery.local_data import with_local_volumes

__all__ = ["cluster"]

OPTION = "--delete-local-volumes"


# --- refused --------------------------------------------------------------------------------------


def test_invalid_arguments_give_one_error_line(
    user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for arguments, field, named in (
        (["--backup", "yesterday", "--yes"], "--backup", "`yesterday`"),
        ([], "--yes", "no terminal"),
        (["--sizes", "small", "--yes"], "Invalid value for '--sizes'", "'now', 'backup'"),
        (["--yes"], "--name", "no cluster `x`"),
    ):
        assert recover.main(["-n", "x", *arguments]) == 2, arguments
        assert_invalid(error_line(capsys), field, named)


BACKUP_ONLY = ["take_backup"]
"""The current state is backed up before anything is planned."""


def test_backup_that_is_not_there_is_refused_and_nothing_begins(
    cluster: str, user: User, capsys: Output
) -> None:
    before = len(user.world.calls)
    assert recover.main(["-n", cluster, "--backup", "20200101-0000", "--yes"]) == 2
    assert "--backup: 20200101-0000: " in error_line(capsys)
    assert user.world.calls[before:] == BACKUP_ONLY


def test_cluster_without_backups_is_reported(cluster: str, user: User, capsys: Output) -> None:
    user.world.store = []
    user.world.fail("take_backup", Fault.REFUSED)
    assert recover.main(["-n", cluster, "--yes"]) == 1
    assert f"{cluster} has no backups" in error_line(capsys)


def test_source_without_backups_is_bad_input(cluster: str, capsys: Output) -> None:
    assert recover.main(["-n", cluster, "-f", "nosuch", "--yes"]) == 2
    assert_invalid(error_line(capsys), "--from", "nosuch has no backups")


def test_own_name_as_the_source_needs_an_earlier_cluster(cluster: str, user: User, capsys: Output) -> None:
    user.world.store = [entry(NEWEST, name=cluster, cluster_uid=user.world.index[cluster].uid)]
    assert recover.main(["-n", cluster, "-f", cluster, "--yes"]) == 2
    assert_invalid(error_line(capsys), "--from", "no earlier cluster of that name")


def test_nothing_to_approve(cluster: str, capsys: Output) -> None:
    assert approve.main(["-n", cluster, "--yes"]) == 2
    assert_invalid(error_line(capsys), "--name", "no recovery")


def test_no_such_cluster_to_approve(user: User, name: str, capsys: Output) -> None:
    assert approve.main(["-n", name, "--yes"]) == 2
    assert_invalid(error_line(capsys), "--name", f"no cluster `{name}`")


# --- asked ----------------------------------------------------------------------------------------


def test_answering_no_shows_the_plan_and_changes_nothing(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    before = len(user.world.calls)
    answer(monkeypatch, "n\n")
    assert recover.main(["-n", cluster, "--backup", OLDER]) == 0

    shown = capsys.readouterr()
    assert f"backup {OLDER} of {cluster} (20512 bytes, revision 100" in shown.out
    assert "after 2021-10-02 10:14 UTC" in shown.out
    assert "masters: not recorded" in shown.out
    uid = user.world.index[cluster].uid
    place = "provider alibaba.local, region cn-hangzhou, bucket wdrip-index"
    assert f"Recover {cluster} ({place}, uid {uid})?" in shown.err
    assert "nothing was changed" in shown.err
    assert user.world.calls[before:] == BACKUP_ONLY
    assert approve.main(["-n", cluster, "--yes"]) == 2, "the offer is withdrawn"


def test_plan_is_printed_as_json(cluster: str, monkeypatch: pytest.MonkeyPatch, capsys: Output) -> None:
    for command, arguments, typed, code in ((recover, ["--backup", OLDER], "", 130), (approve, [], "n\n", 0)):
        answer(monkeypatch, typed)
        assert command.main(["-n", cluster, *arguments, "-o", "json"]) == code, command
        plan = json.loads(capsys.readouterr().out)
        assert (plan["kind"], plan["target"], plan["backup"]["date"]) == ("RecoveryPlan", cluster, OLDER)


def test_answering_yes_recovers_the_chosen_backup_with_its_sizes(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    user.world.restored = (1, {"p": 0})
    answer(monkeypatch, "y\n")
    assert recover.main(["-n", cluster, "--backup", OLDER, "--sizes", "backup"]) == 0
    shown = capsys.readouterr()
    assert "recover done, Running" in shown.err
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {OLDER} of {cluster}"]
    assert "default-nodepool" in shown.out
    assert "(--sizes backup)" in shown.out
    assert "write_sizes" not in user.world.calls, "the sizes stay as the backup has them"


def test_unanswered_offer_waits_for_approval(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output
) -> None:
    answer(monkeypatch, "")
    assert recover.main(["-n", cluster, "--backup", OLDER]) == 130
    plan = capsys.readouterr().out

    answer(monkeypatch, "n\n")
    assert approve.main(["-n", cluster]) == 0
    shown = capsys.readouterr()
    assert shown.out == plan
    assert plan.startswith(f"{cluster} would be recovered from backup {OLDER}")
    assert "still waits for approval" in shown.err
    assert "pause_backups" not in user.world.calls

    assert approve.main(["-n", cluster, "--yes"]) == 0
    assert "recover done, Running" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("first", "second", "typed", "consents"),
    [
        (["--yes"], None, "", False),
        ([], None, "y\n", False),
        (["--yes", OPTION], None, "", True),
        ([OPTION], None, "y\n", True),
        ([OPTION], ["--yes"], "", False),
        ([], ["--yes", OPTION], "", True),
    ],
)
def test_only_the_option_of_the_approving_command_consents_to_the_loss_of_local_data(
    cluster, user, monkeypatch, capsys, first, second, typed, consents
):
    data = {"i-old": NodeData(volumes=(LocalVolume(name="pv-1", claim="shop/data"),))}
    plan_recovery = recovery_activities.plan_recovery
    monkeypatch.setattr(
        recovery_activities, "plan_recovery", lambda *a, **k: with_local_volumes(plan_recovery(*a, **k), data)
    )
    answer(monkeypatch, typed)
    assert recover.main(["-n", cluster, *first]) == (130 if second else 0)
    if second:
        capsys.readouterr()
        assert approve.main(["-n", cluster, *second]) == 0

    shown = capsys.readouterr().out
    assert "local data: claim shop/data on i-old" in shown
    assert ("these machines are held" in shown, "deleted with their machines" in shown) == (
        not consents,
        consents,
    )
    task = user.backend._await(read_retirement(Stage(user.backend._client, user.world, cluster)))
    assert task.consented == ({"i-old": ("shop/data",)} if consents else {})


# --- followed -------------------------------------------------------------------------------------


def test_recovery_that_fails_says_why_and_exits_1(cluster: str, user: User, capsys: Output) -> None:
    user.world.fail("build_recovery_master", Fault.REFUSED)
    assert recover.main(["-n", cluster, "--yes"]) == 1
    line = error_line(capsys)
    assert line.startswith(f"wdrip: recover of {cluster} failed: ")
    assert line.endswith("everything is unchanged")


@pytest.mark.parametrize("known", [True, False], ids=["known to be bad", "found to be bad"])
def test_yes_does_not_cover_an_older_backup_and_the_doubt_precedes_the_question(
    cluster: str, user: User, monkeypatch: pytest.MonkeyPatch, capsys: Output, known: bool
) -> None:
    user.world.bad_backups = {NEWEST}
    if known:
        user.world.store[0] = entry(NEWEST, Quality.BAD, name=cluster)
    assert recover.main(["-n", cluster, "--yes"]) == 1
    assert f"`wdrip approve -n {cluster}`" in error_line(capsys)
    assert "stop_old_machines" not in user.world.calls

    answer(monkeypatch, "n\n")
    assert approve.main(["-n", cluster]) == 0
    doubt, question = capsys.readouterr().err.split(f"Recover {cluster} (")
    assert f"warning: backup {NEWEST} has a newer state" in doubt
    assert ") anyway?" in question
    assert not restored(user, cluster)


def test_with_json_the_progress_is_reported_on_stderr(cluster: str, user: User, capsys: Output) -> None:
    user.world.addon_health = AddonHealth(
        ok=False, reason="AdmissionBlocks", message="free it: kubectl patch"
    )

    assert recover.main(["-n", cluster, "--yes", "-o", "json"]) == 0

    shown = capsys.readouterr()
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {NEWEST} of {cluster}"]
    assert json.loads(shown.out)["kind"] == "RecoveryPlan", "stdout has nothing but the plan"
    assert "Restore" in shown.err, "the progress goes to stderr"
    assert "recover done, Running" in shown.err
    last = shown.err.splitlines()[-1]
    assert last.endswith("AdmissionBlocks: free it: kubectl patch"), "a webhook that blocks comes last"


def test_without_waiting_the_watch_command_is_named(cluster: str, capsys: Output) -> None:
    assert recover.main(["-n", cluster, "--yes", "--no-wait"]) == 0
    shown = capsys.readouterr()
    assert f"wdrip watch --name {cluster}" in shown.err
    assert shown.out.startswith(f"{cluster} is recovered from backup"), "--yes has approved it"


# --- messages -------------------------------------------------------------------------------------


def test_plan_for_another_cluster_says_what_is_replaced() -> None:
    plan = RecoveryPlan(
        target="new",
        source="old",
        backup=entry(OLDER, Quality.VERIFIED, name="old"),
        fallbacks=("20211002-1004",),
        refused=(f"backup {NEWEST} is not used: it is bad",),
        loss="every change after 10:14",
        wanted_masters=3,
        steps=list_stages(in_place=False),
    )
    assert describe_plan(plan).splitlines() == [
        f"new would become a copy of old, and would be recovered from backup {OLDER} of old (20512 bytes, "
        "revision 100, verified: drill)",
        "what is lost: every change after 10:14",
        f"backup {NEWEST} is not used: it is bad",
        "the current state of new is backed up first, and then replaced",
        "if old runs again, both clusters will act on any LoadBalancer Services (not recorded), any cloud "
        "volumes (not recorded), any CronJobs (not recorded)",
        "older good backups: 20211002-1004",
        "a new master is built and verified first; old machines without local data are deleted after the "
        "recovered cluster is running and has been backed up",
    ]


@pytest.mark.parametrize("only_while_lost", [True, False])
def test_plan_says_when_it_applies_only_while_quorum_is_lost(only_while_lost: bool) -> None:
    plan = RecoveryPlan(
        target="x",
        source="x",
        backup=entry(OLDER, Quality.VERIFIED, name="x"),
        loss="every change after 10:14",
        wanted_masters=3,
        only_while_lost=only_while_lost,
        steps=(),
    )
    output = (
        "the recovery is cancelled if etcd regains quorum before the old machines are stopped; to restore "
        f"the backup anyway: wdrip recover -n x --backup {OLDER}"
    )
    assert (output in describe_plan(plan).splitlines()) is only_while_lost


def size_lines(source: str = "x", **changes: Any) -> list[str]:
    """What an offer says of sizes."""
    pools = {"gone": Size(at_backup=2, now=None), "since": Size(at_backup=None, now=1)}
    seen = datetime(2026, 1, 1, tzinfo=UTC)
    sizes = Sizes(recorded=True, seen=seen, masters=Size(at_backup=1, now=3), pools=pools)
    plan = RecoveryPlan(
        target="x",
        source=source,
        backup=entry(OLDER, Quality.VERIFIED, name=source),
        loss="every change after 10:14",
        wanted_masters=3,
        sizes=sizes.model_copy(update=changes),
        steps=(),
    )
    return describe_sizes(plan)


def test_offer_shows_the_sizes_at_the_backup_and_now() -> None:
    assert size_lines() == [
        "masters: 1 at the backup, 3 now",
        "node pool gone: 2 at the backup, deleted since",
        "node pool since: none at the backup, 1 now",
        "the current sizes are preserved; --sizes backup restores those of the backup "
        "and deletes surplus machines",
    ]
    assert size_lines(choice=SizesChoice.BACKUP)[-2:] == [
        "the backup's sizes apply: surplus machines without local data are deleted (--sizes backup)",
        "machines of node pools that the backup lacks (since) stay until you decide: see `wdrip watch`",
    ]


def test_offer_says_what_is_not_known() -> None:
    unrecorded = Size(at_backup=None, now=3)
    assert size_lines(recorded=False, masters=unrecorded)[0] == "masters: not recorded at the backup, 3 now"
    assert size_lines(seen=None)[1:] == [
        "node pool gone: 2 at the backup, not known now",
        "node pool since: none at the backup, 1 now",
        "the current sizes are not known: nothing is scaled down",
    ]


def test_offer_onto_another_cluster_says_whose_sizes_they_are() -> None:
    assert size_lines("old") == [
        "masters: 1 of old at the backup, 3 of x now",
        "node pool gone: 2 of old at the backup, none of x now",
        "node pool since: none of old at the backup, 1 of x now",
        "each size is the larger of the current one and the backup's, "
        "so that x does not shrink; --sizes backup restores those of old and deletes surplus machines",
    ]


def test_offer_of_many_pools_stays_readable() -> None:
    lines = size_lines(pools={f"p{number:03}": Size(at_backup=1, now=1) for number in range(100)})
    assert len(lines) == 23
    assert lines[21] == "and 80 more node pools"
