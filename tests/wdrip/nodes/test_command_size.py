"""A launcher of any length reaches the machine, in commands that Cloud Assistant accepts."""

import base64
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from tests.wdrip.nodes.sandbox import Sandbox
from tests.world.commands import read_launcher
from wdrip import names
from wdrip.nodes.launcher import MAX_COMMAND_BYTES, ExitCode, NodeOperation, launch
from wdrip.nodes.machine_logs import log_scripts
from wdrip.nodes.operations import init_control_plane

TEXT = base64.b64encode(random.Random(1).randbytes(45_000)).decode()
"""Random, so that compression cannot shrink it."""
LONG = NodeOperation("test", f"#!/bin/bash\ntext={TEXT}\necho length ${{#text}}\n", caches_success=False)
PIECES = "/run/wdrip-pieces"


def send_pieces(sandbox: Sandbox, operation: NodeOperation, wait_seconds: int = 30) -> str:
    """Run the commands that carry pieces, and return the launcher."""
    *pieces, launcher = launch(operation, wait_seconds)
    assert {sandbox.run(piece).code for piece in pieces} == {0}
    return launcher


@pytest.mark.parametrize("characters", [0, 5_000, 10_000, 20_000, 50_000, 1_000_000])
def test_no_command_exceeds_the_limit_whatever_the_configuration(characters):
    text = random.Random(1).randbytes(characters // 2).hex()
    operation = replace(init_control_plane(text, "node"), name="n" * 128, milestone="m" * 128)
    commands = launch(operation, 3600)
    assert max(len(base64.b64encode(command.encode())) for command in commands) <= 24 * 1024
    assert operation.script in read_launcher(commands)


def test_a_short_launcher_is_one_readable_command():
    (command,) = launch(NodeOperation("test", "#!/bin/bash\necho hello\n"), 10)
    assert "\necho hello\n" in command


def test_the_scripts_that_read_logs_need_no_pieces():
    """They run without a launcher, so that they work on a machine that takes no files."""
    assert (
        max(len(script.encode()) for script in log_scripts(names.ROLE_MASTER).values()) <= MAX_COMMAND_BYTES
    )


def test_long_private_files_arrive_and_do_not_stay(sandbox: Sandbox):
    operation = NodeOperation("test", '#!/bin/bash\nwc -c <"$PRIVATE/url"\nexit 3\n', {"url": TEXT})
    launcher = send_pieces(sandbox, operation)
    assert {path.stat().st_mode & 0o777 for path in sandbox.path(PIECES).iterdir()} == {0o600}
    assert not sandbox.written().keys() - {"/usr/local/sbin/systemd-run", "/usr/local/sbin/systemctl"}
    result = sandbox.run(launcher)
    assert (result.code, result.output.split()[-1]) == (3, str(len(TEXT) + 1))
    assert not list(sandbox.path(PIECES).iterdir())


def test_the_launcher_waits_for_pieces_that_arrive_late_and_in_any_order(sandbox: Sandbox):
    *pieces, launcher = launch(LONG, 30)
    with ThreadPoolExecutor() as pool:
        launched = pool.submit(sandbox.run, launcher)
        time.sleep(0.5)
        for piece in reversed(pieces):
            sandbox.run(piece)
    assert f"length {len(TEXT)}" in launched.result().output


def test_two_launches_do_not_take_each_others_pieces(sandbox: Sandbox):
    cached = replace(LONG, caches_success=True)
    launchers = [send_pieces(sandbox, cached) for _ in range(2)]
    assert [sandbox.run(launcher).code for launcher in launchers] == [0, 0]
    assert sandbox.starts(cached) == 1


@pytest.mark.parametrize("harm", ["rm", "truncate -s 100", "truncate -s 0", "sed -i y/ab/ba/"])
@pytest.mark.parametrize("number", [0, 1])
def test_nothing_runs_with_a_missing_or_damaged_piece_until_it_is_sent_again(sandbox: Sandbox, harm, number):
    launcher = send_pieces(sandbox, LONG, wait_seconds=1)
    assert sandbox.run(f"{harm} {PIECES}/*.{number}").code == 0
    result = sandbox.run(launcher)
    assert (result.code, sandbox.starts(LONG)) == (ExitCode.SCRIPT_DAMAGED, 0)
    assert "arrived incomplete or damaged" in result.output
    assert not list(sandbox.path(PIECES).iterdir())
    assert f"length {len(TEXT)}" in sandbox.launch(LONG).output


@pytest.mark.parametrize("harm", ["rm", "echo exit 1 >"])
def test_a_script_that_was_removed_or_damaged_on_the_machine_is_written_again(sandbox: Sandbox, harm):
    assert sandbox.launch(LONG).code == 0
    assert sandbox.run(f"{harm} /var/lib/wdrip/operations/test/script").code == 0
    assert f"length {len(TEXT)}" in sandbox.launch(LONG).output
    assert sandbox.starts(LONG) == 2


def test_the_pieces_of_a_launch_that_never_arrived_are_deleted_later(sandbox: Sandbox):
    send_pieces(sandbox, LONG)
    for path in sandbox.path(PIECES).iterdir():
        os.utime(path, (0, 0))
    assert sandbox.launch(LONG).code == 0
    assert not list(sandbox.path(PIECES).iterdir())


def test_an_image_without_gzip_is_a_failure_that_is_not_sent_again(sandbox: Sandbox):
    sandbox.program("gzip", "#!/bin/bash\nexit 127\n")
    assert sandbox.launch(LONG).code == 127
