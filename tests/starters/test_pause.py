"""`wdrip pause`, `resume` and `maintenance`, and how other commands show a pause."""

import json
import time

import pytest

from starters import get, maintenance, pause, recover, resume, scale, status, watch
from starters.cli import main
from starters.runtime.terminal import wrap_for_terminal
from tests.advice.follow import follow
from tests.starters.errors import assert_invalid, error_line
from tests.starters.recoveries import NEWEST, Terminal
from tests.wdrip.backup_entries import entry
from wdrip import names
from wdrip.models.backup.index import Quality

REASON = "disk [red]swap[/red] \x1b[2J"


def copy_record(user, name):
    """The simulated worker has an index of its own."""
    user.bucket.put(names.cluster_key(name), user.world.index[name].model_dump_json(by_alias=True).encode())


def test_pause_is_shown_by_every_command_until_resume(user, cluster, capsys):
    assert resume.main([cluster]) == 2
    assert "is not paused" in error_line(capsys)
    assert pause.main([cluster, "--for", "30m", "--reason", REASON, "--wait"]) == 0
    assert f"wdrip resume {cluster}" in capsys.readouterr().err
    copy_record(user, cluster)

    for arguments in (["status", cluster], ["status"], ["get"], ["watch", cluster]):
        main(arguments)
        shown = "".join(capsys.readouterr())
        assert "paused until" in shown
        assert r"disk [red]swap[/red] \x1b[2J" in shown
    assert get.main([]) == 0
    assert "Running, paused" in capsys.readouterr().out
    status.main([cluster, "-o", "json"])
    assert json.loads(capsys.readouterr().out)["pause"]["reason"] == REASON

    assert scale.main([cluster, "--target-count", "3", "--wait"]) == 1
    assert f"`wdrip resume {cluster}`" in error_line(capsys)
    assert resume.main([cluster]) == 0
    capsys.readouterr()
    assert watch.main([cluster]) == 0
    assert "paused" not in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        (["pause", "--for", "8d"], "--for"),
        (["pause", "--reason", "x" * 201], "--reason"),
        (["maintenance", "--schedule", "0 2 31 4 *"], "--schedule"),
        (["maintenance", "--schedule", "0 2 * * 6", "--duration", "0m"], "--duration"),
        (["maintenance", "--schedule", "0 2 * * 6", "--time-zone", "Beijing"], "--time-zone"),
        (["maintenance", "--schedule", "0 2 * * 6", "--off"], "--off"),
        (["maintenance", "--duration", "2h"], "--schedule"),
    ],
)
def test_invalid_input_is_rejected_before_anything_is_read(arguments, field, capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("WDRIP_CONFIG", str(tmp_path / "missing"))
    assert main([*arguments, "prod"]) == 2
    assert_invalid(error_line(capsys), field)


@pytest.mark.long
def test_recovery_of_a_paused_cluster_succeeds_and_warns_of_the_pause(user, cluster, capsys):
    user.world.store = [entry(NEWEST, Quality.SOUND, name=cluster)]
    assert pause.main([cluster]) == 0
    copy_record(user, cluster)
    user.world.cluster.scale(3)
    capsys.readouterr()
    assert recover.main([cluster, "--yes", "--wait"]) == 0
    assert "launch_master" not in user.world.calls
    assert "leaves one master" in follow(capsys, "resume")
    assert main(["watch", cluster]) == 0
    assert user.world.cluster.voting() == 3


def test_next_command_is_not_broken_across_lines(monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    wrapped = wrap_for_terminal(
        "end the pause with command:  [ wdrip resume prod ] or see `wdrip get prod`", Terminal()
    )
    assert wrapped.splitlines() == [
        "end the pause with command:",
        "  [ wdrip resume prod ] or see",
        "  `wdrip get prod`",
    ]


def test_windows_are_set_shown_and_removed(user, cluster, capsys):
    assert maintenance.main([cluster, "--schedule", "0 2 * * 6", "--time-zone", "Asia/Shanghai"]) == 0
    assert " Sat " in capsys.readouterr().out
    while not user.world.index[cluster].config.maintenance_windows:
        time.sleep(0.02)
    copy_record(user, cluster)
    assert maintenance.main([cluster]) == 0
    assert "Asia/Shanghai" in capsys.readouterr().out
    status.main([cluster])
    assert "maintenance window: open" in capsys.readouterr().out
    assert maintenance.main([cluster, "--schedule", "0 2 * * SAT", "--time-zone", "Etc/GMT+8"]) == 2
    assert "wdrip: --time-zone: is UTC-8" in capsys.readouterr().err
    assert maintenance.main([cluster, "--schedule", "0 2 * * SAT", "--time-zone", "Etc/GMT-8"]) == 0
    printed = capsys.readouterr()
    assert printed.out.split()[:4] == ["SCHEDULE", "DURATION", "TIME-ZONE", "STATE"]
    assert maintenance.main([cluster, "--off"]) == 0
    assert "no maintenance window" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["get", "status"])
def test_inner_steps_are_logged_only_with_verbose(user, cluster, command, capsys):
    for arguments in (["-v", command, cluster], [command, cluster, "--verbose"]):
        main(arguments)
        logged = capsys.readouterr().err
        assert "load context config" in logged
        assert f"oss get object from [oss://{user.bucket.name}/{names.cluster_key(cluster)}]" in logged
    main([command, cluster])
    printed = capsys.readouterr()
    assert cluster in printed.out
    assert printed.err == ""
