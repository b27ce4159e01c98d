"""The commands that messages advise before and during a recovery are run word for word, and help."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from activities.sandbox.drills import FullDrillStages
from activities.support.clients import ConfiguredClients
from starters.cli import main
from tests.advice.follow import find_arguments, follow
from tests.starters.backups import store_backups
from tests.starters.changes import publish
from tests.starters.errors import error_line
from tests.starters.recoveries import NEWEST, OLDER, answer, restored
from tests.wdrip.backup_entries import entry
from tests.workflows.recovery.helpers import LATER, lose_masters, make_offer, until_waiting_for
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.backup.index import Quality
from wdrip.models.reconcile.members import Health
from wdrip.models.recovery.plan import RECOVERED_FROM, RecoverRequest

pytestmark = pytest.mark.long


@pytest.fixture
def name(name):
    """The longest name, with which a truncated message is most likely to lose its command."""
    return name.ljust(54, "x")


@pytest.fixture
def stage(user, name):
    user.world.store = [entry(date, Quality.SOUND, name=name) for date in (NEWEST, OLDER)]
    return Stage(user.backend._client, user.world, name)


@pytest.fixture
def cluster(user, stage):
    return user.start_cluster(stage.name).name


def await_message(user, stage, command):
    """Return what the cluster's workflow waits for, once that advises the command."""
    return user.backend._await(until_waiting_for(stage, f"`wdrip {command} ")).waiting_for


def lose_quorum(user, stage):
    """Return the advice, and a function that brings the quorum back."""
    with user.world.cluster.changed:
        user.world.cluster.fast_forward(600)
        bring_back = lose_masters(stage)
    return await_message(user, stage, "approve"), bring_back


def list_reasons(capsys, cluster):
    capsys.readouterr()
    main(["status", cluster, "-o", "json"])
    return "\n".join(json.loads(capsys.readouterr().out)["reasons"])


def assert_recovered(user, cluster, date):
    assert restored(user, cluster) == [f"{RECOVERED_FROM} {date} of {cluster}"]
    assert user.world.cluster.serves()
    assert user.world.cluster.broken_rules == []


# --- wdrip approve --------------------------------------------------------------------------------


@pytest.mark.parametrize("shown_by", ["the wait", "the wait during a pause", "status"])
def test_the_recovery_from_a_lost_quorum_is_approved(user, stage, cluster, capsys, shown_by):
    if "pause" in shown_by:
        assert main(["pause", cluster, "--wait"]) == 0
    message, _ = lose_quorum(user, stage)
    assert ("paused" in message) == ("pause" in shown_by)
    if shown_by == "status":
        message = list_reasons(capsys, cluster)

    assert main([*find_arguments(message, "wdrip approve"), "--yes"]) == 0

    assert "what is lost: every change after 2021-10-02 10:24 UTC" in capsys.readouterr().out
    assert_recovered(user, cluster, NEWEST)


def test_the_next_backup_is_approved_after_one_that_does_not_restore(user, cluster, capsys):
    user.world.bad_backups = {NEWEST}
    assert main(["recover", cluster, "--backup", NEWEST, "--yes"]) == 1

    error = error_line(capsys)
    assert main([*find_arguments(error, "wdrip approve"), "--yes"]) == 0

    assert f"backup {OLDER} is offered instead" in error
    assert "what is lost: every change after 2021-10-02 10:14 UTC" in capsys.readouterr().out
    assert_recovered(user, cluster, OLDER)


def test_an_older_state_that_yes_does_not_cover_is_approved(user, cluster, capsys, monkeypatch):
    user.world.store[0] = entry(NEWEST, Quality.BAD, name=cluster)
    assert main(["recover", cluster, "--yes"]) == 1
    assert not restored(user, cluster)
    answer(monkeypatch, "y\n")

    follow(capsys, "approve")

    assert_recovered(user, cluster, OLDER)


@pytest.mark.parametrize(("date", "problem"), [(OLDER, "is offered now, not"), (NEWEST, "another recovery")])
def test_an_offer_that_replaced_the_shown_one_is_reviewed(
    user, stage, cluster, capsys, monkeypatch, date, problem
):
    answer(monkeypatch, "")
    monkeypatch.setattr("click.confirm", lambda *_, **__: bool(user.backend._await(stage.recover(date=date))))
    assert main(["recover", cluster]) == 2
    assert not restored(user, cluster)

    assert problem in follow(capsys, "approve", "--yes")

    assert f"recovered from backup {date}" in capsys.readouterr().out
    assert_recovered(user, cluster, date)


@pytest.fixture
def stale_offer(user, stage):
    state = user._add(stage.name, None)
    state.offer = make_offer(stage, RecoverRequest(), age=timedelta(days=5))
    user.backend.start_workflow(state, user.world)


@pytest.mark.usefixtures("stale_offer")
def test_the_new_plan_of_a_stale_offer_is_reviewed(user, name, capsys):
    user.world.store.append(entry(LATER, Quality.SOUND, name=name))
    assert main(["approve", name, "--yes"]) == 2

    assert "the plan has changed" in follow(capsys, "approve", "--yes")

    assert_recovered(user, name, LATER)


@pytest.mark.usefixtures("stale_offer")
def test_an_offer_that_was_made_during_an_approval_is_reviewed(user, stage, name, capsys):
    world = user.world
    world.looks.clear()
    world.fail("offer_recovery", Fault.HANGS, when=lambda: world.looks.count("offer_recovery") == 1)

    def offer_another():
        try:
            assert world.await_call("offer_recovery", 60)
            user.backend._await(stage.recover(date=OLDER))
        finally:
            world.lift_faults()

    with ThreadPoolExecutor() as colleague:
        offered = colleague.submit(offer_another)
        assert main(["approve", name, "--yes"]) == 2
    offered.result()

    assert "withdrawn or replaced" in follow(capsys, "approve", "--yes")

    assert_recovered(user, name, OLDER)


# --- wdrip recover --------------------------------------------------------------------------------


@pytest.mark.parametrize("outage", ["API server is still down", "may still be working", "CORRUPT"])
def test_an_outage_that_no_restart_ends_is_ended_by_a_recovery(
    user, stage, name, capsys, monkeypatch, outage
):
    is_silent = outage == "may still be working"
    # A single silent master is rebooted, and then wdrip offers the recovery itself.
    config = example_config(name)
    state = add_running_cluster(user.world, config, user.provider.key, masters=3 if is_silent else 1)
    state.bucket = user.provider.bucket
    publish(user, name)
    user.backend.start_workflow(state, user.world)
    simulated = user.world.cluster
    list_members, start_new_master = simulated.seen_members, simulated.reborn
    alarm = {"corrupt": True, "corrupt_ids": ("0",), "health": Health.UNHEALTHY}

    def leave_the_cause_behind(instance_id):
        simulated.seen_members = list_members
        simulated.set_unreachable(False)
        # The workflow dates the backup before a join. By a clock that is ahead, it would never be recent.
        simulated.reset_clock()
        start_new_master(instance_id)

    with simulated.changed:
        simulated.assistant_up = not is_silent
        if outage == "CORRUPT":
            simulated.seen_members = lambda: tuple(one.model_copy(update=alarm) for one in list_members())
        monkeypatch.setattr(simulated, "reborn", leave_the_cause_behind)
        simulated.api_up = False
        simulated.fast_forward(600)
        simulated.tick()
    message = await_message(user, stage, "recover")
    assert outage in message

    assert main([*find_arguments(message, "wdrip recover"), "--yes"]) == 0

    assert "what is lost: " in capsys.readouterr().out
    assert_recovered(user, name, NEWEST)


def test_a_backup_is_restored_although_the_quorum_has_returned(user, stage, cluster, capsys, monkeypatch):
    _, bring_back = lose_quorum(user, stage)
    answer(monkeypatch, "n\n")
    assert main(["approve", cluster]) == 0
    with user.world.cluster.changed:
        bring_back()

    assert "to restore the backup anyway" in follow(capsys, "recover", "--yes")

    assert_recovered(user, cluster, NEWEST)


def test_an_unverified_backup_is_restored_without_a_running_master(user, stage, cluster):
    with user.world.cluster.changed:
        user.world.store = [entry(NEWEST, Quality.BAD, name=cluster)]
        user.world.store.append(entry(OLDER, Quality.UNVERIFIED, name=cluster))
        user.world.cluster.fast_forward(600)
        lose_masters(stage)

    assert main([*find_arguments(await_message(user, stage, "recover"), "wdrip recover"), "--yes"]) == 0

    assert_recovered(user, cluster, OLDER)


def test_a_backup_of_an_earlier_cluster_replaces_the_current_one(user, cluster, capsys):
    earlier = entry(OLDER, Quality.SOUND, name=cluster, cluster_uid="former")
    own = entry(NEWEST, Quality.SOUND, name=cluster, cluster_uid=user.world.index[cluster].uid)
    user.world.store = [own, earlier]
    store_backups(user, cluster, earlier)
    assert main(["get", "backups", cluster]) == 0

    assert "to replace the current cluster" in follow(capsys, "recover", "--yes")

    assert f"becomes a copy of the earlier {cluster}" in capsys.readouterr().out
    assert len(user.world.replaced) == 1, "the current state is backed up"
    assert_recovered(user, cluster, OLDER)


@pytest.mark.parametrize("options", [(), ("--backup", OLDER)])
def test_the_whole_cluster_is_rolled_back_instead_of_restoring_nothing(user, cluster, capsys, options):
    assert main(["restore", cluster, *options, "--yes"]) == 2

    follow(capsys, "recover", "--yes", **({} if options else {"DATE": OLDER}))

    assert_recovered(user, cluster, OLDER)


def test_the_masters_of_a_source_that_is_paused_as_advised_stay_stopped(user, stage, cluster):
    plan = make_offer(stage, RecoverRequest()).plan.model_copy(update={"source_answers": True})
    refusal = str(plan.check_sharing(allowed=False))

    assert main([*find_arguments(refusal, "wdrip pause"), "--wait"]) == 0

    simulated = user.world.cluster
    with simulated.changed:
        (master,) = simulated.masters()
        master.status, passes = "Stopped", user.world.looks.count("observe")
    for _ in range(3):
        simulated.advance(timedelta(minutes=10))
        simulated.tick()
        user.backend._await(stage.until_idle())
    assert user.world.looks.count("observe") >= passes + 3
    assert (master.status, simulated.masters()) == ("Stopped", [master])


# --- wdrip backup ---------------------------------------------------------------------------------


def test_a_failed_full_drill_is_repeated(user, cluster, capsys):
    clients, key = ConfiguredClients(os.environ), names.cluster_key(cluster)
    # A worker ignores a record that is not signed.
    clients.bucket(user.provider.key).put(key, user.bucket.get(key))

    def store_reports():
        while user.world.sandboxes.reports:
            FullDrillStages(clients).report_full_drill(user.world.sandboxes.reports.pop(0))

    machines, user.world.bad_backups = set(user.world.machines), {NEWEST}
    assert main(["backup", "verify", cluster, "--full"]) == 1
    store_reports()
    user.world.bad_backups = set()

    assert main(find_arguments(list_reasons(capsys, cluster), "wdrip backup")) == 0

    store_reports()
    assert "full drill" not in list_reasons(capsys, cluster)
    assert (user.world.machines.keys(), user.world.sandboxes.machines) == (machines, set())


def test_continuous_backup_is_turned_on_for_the_log(user, stage, cluster, capsys):
    policy = user.world.index[cluster].config.backup
    assert main(["backup", "log", cluster]) == 2

    follow(capsys, "backup policy")

    wanted = policy.model_copy(update={"continuous": True})
    user.backend._await(stage.until_seen("scheduled", lambda: user.world.schedules[cluster] == wanted))
    publish(user, cluster)
    assert main(["backup", "log", cluster]) == 2
    assert "recording begins with the next backup" in error_line(capsys)
